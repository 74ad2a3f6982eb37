//! Definitions that the target's version or family spells differently or rejects, in the pre-check, the load and the stream.
use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{CheckItem, MetaStage, OperatorKind, Stage};
use dm_tests::{Database, DatabaseOptions, Pair, Server, StandIn, Switch, TARGET_USER, pairs};

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows, run_pre_check},
        leader::Leader,
    },
    repair::operators::{binlog_operator, set_operator, wait_for_stop_point},
};

const CHECK_ITEM: &str = "target_definitions";
const COLUMNS: &str = "SELECT table_name, column_name, ordinal_position, data_type FROM information_schema.columns \
                       WHERE table_schema = 'shop'";
const KEYS: &str = "SELECT table_name, index_name, seq_in_index, column_name, non_unique FROM information_schema.statistics \
                    WHERE table_schema = 'shop'";

async fn run(database: &Database, statements: &[impl AsRef<str>]) -> Result<()> {
    database.run(&statements.iter().map(AsRef::as_ref).collect::<Vec<_>>()).await
}

/// Returns the statements with `{t}` replaced by `table` in the database `shop`.
fn for_table(table: &str, statements: &[&str]) -> Vec<String> {
    statements.iter().map(|sql| sql.replace("{t}", &format!("shop.{table}"))).collect()
}

/// Runs the pre-check and returns its `target_definitions` items that have this state.
async fn definition_check_items(fixture: &WorkerFixture, state: &str) -> Result<Vec<CheckItem>> {
    let items = run_pre_check(fixture).await?.items;
    Ok(items.into_iter().filter(|item| item.name == CHECK_ITEM && item.state == state).collect())
}

/// Waits until the target has caught up, and fails at once if the task stops.
async fn caught_up(fixture: &WorkerFixture, leader: &Leader) -> Result<()> {
    tokio::select! {
        done = fixture.wait_caught_up() => done,
        Ok(report) = leader.wait_for_subtask("an error", 2 * CATCH_UP_TIMEOUT, |s| s.stage() == Stage::Paused && !s.errors.is_empty()) => {
            anyhow::bail!("the task has stopped: {:?}", report.errors)
        }
    }
}

async fn assert_same(fixture: &WorkerFixture, query: &str) -> Result<()> {
    assert_same_rows(fixture, query, query).await
}

/// Returns the table's `SHOW CREATE TABLE` output, with `{t}` in place of its name.
async fn definition(database: &Database, table: &str) -> Result<String> {
    let shown = database.rows(&format!("SHOW CREATE TABLE shop.{table}")).await?.concat();
    Ok(shown.replace(table, "{t}"))
}

/// Runs `create` for the table `loaded` before the load and for `streamed` after it, and then `changes` for both. The
/// pre-check has to pass, and both servers have to end with the same columns, indexes and rows.
async fn migrate(
    mut fixture: WorkerFixture,
    create: &[&str],
    changes: &[&str],
) -> Result<(WorkerFixture, Leader)> {
    fixture.source.run(&["CREATE DATABASE IF NOT EXISTS shop"]).await?;
    run(&fixture.source, &for_table("loaded", create)).await?;
    fixture.load_first();
    let failures: Vec<_> =
        run_pre_check(&fixture).await?.items.into_iter().filter(|item| item.state == "failure").collect();
    assert!(failures.is_empty(), "{failures:?}");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run(
        &fixture.source,
        &[for_table("streamed", create), for_table("loaded", changes), for_table("streamed", changes)]
            .concat(),
    )
    .await?;
    caught_up(&fixture, &leader).await?;
    assert_same(&fixture, KEYS).await?;
    assert_same(&fixture, COLUMNS).await?;
    for table in ["loaded", "streamed"] {
        let query = format!(
            "SELECT GROUP_CONCAT(column_name) FROM information_schema.columns WHERE table_schema = 'shop' AND table_name = '{table}'"
        );
        // List the columns, because `*` omits invisible ones.
        let columns = fixture.source.rows(&query).await?.concat().replace('\'', "");
        assert_same(&fixture, &format!("SELECT {columns} FROM shop.{table}")).await?;
    }
    Ok((fixture, leader))
}

async fn start_fixture((source, target): Pair) -> Result<WorkerFixture> {
    WorkerFixture::start(source, target, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn options_of_mariadb_are_translated_for_mysql() -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, a TEXT COMPRESSED, b INT AS (id + 1) PERSISTENT, h INT INVISIBLE, \
         p POINT REF_SYSTEM_ID=4326, KEY k (h) IGNORED) PAGE_COMPRESSED=1 ENCRYPTED=NO",
        "INSERT INTO {t} (id, a, h) VALUES (1, 'a', 2)",
    ];
    let changes = [
        "ALTER TABLE {t} ALTER INDEX k NOT IGNORED",
        "CREATE INDEX i ON {t} (b) ALGORITHM=NOCOPY",
        "ALTER TABLE {t} PAGE_COMPRESSED=0",
        "ALTER IGNORE TABLE {t} ADD UNIQUE KEY u (h)",
        "ALTER TABLE {t} RENAME COLUMN a TO z",
        "ALTER DATABASE shop COMMENT 'a shop'",
        "INSERT INTO {t} (id, z) VALUES (2, 'z')",
    ];
    for target in [Server::MySql80, Server::MySql57] {
        migrate(start_fixture((Server::MariaDb, target)).await?, &create, &changes).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn json_of_mariadb_keeps_its_text_in_load_and_stream() -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, j JSON, k JSON NOT NULL DEFAULT '{ }')",
        r#"INSERT INTO {t} (id, j) VALUES (1, '{"b":1.50,  "a":1e2, "b":"\\u00e9"}')"#,
    ];
    let changes = [
        "SET STATEMENT foreign_key_checks = 0 FOR ALTER TABLE {t} ADD m JSON DEFAULT '[1,2]' AFTER id",
        "ALTER TABLE {t} RENAME COLUMN j TO doc",
        "SET STATEMENT foreign_key_checks = 0 FOR ALTER TABLE {t} MODIFY k LONGTEXT, CHANGE m n JSON",
        "ALTER TABLE {t} CONVERT TO CHARACTER SET latin1",
        "INSERT INTO {t} VALUES (2, '[ 1.0 ]', '{\"z\":\"\u{e9}\",\"a\":2}', 'not JSON')",
    ];
    let (fixture, _leader) = migrate(start_fixture(pairs::MARIADB_TO_80).await?, &create, &changes).await?;
    let loaded = definition(&fixture.target, "loaded").await?;
    assert_eq!(loaded, definition(&fixture.target, "streamed").await?);
    assert_eq!(loaded.matches("json_valid").count(), 2, "{loaded}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_of_mariadb_follow_their_columns_on_mysql() -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, a INT CHECK (a > id), b INT CHECK (b > 0), c INT, CHECK (c < 100), CHECK (c > 0))",
        "INSERT INTO {t} VALUES (1, 2, 3, 4)",
    ];
    let changes = [
        "ALTER TABLE {t} DROP CONSTRAINT CONSTRAINT_1",
        "ALTER TABLE {t} MODIFY b BIGINT, ADD d INT CHECK (d <> id)",
        "ALTER TABLE {t} CHANGE c e INT",
        "INSERT INTO {t} VALUES (2, 3, -1, 200, 5)",
    ];
    let (fixture, _leader) = migrate(start_fixture(pairs::MARIADB_TO_80).await?, &create, &changes).await?;
    for table in ["loaded", "streamed"] {
        for violation in ["a = 0", "e = 0", "d = id"] {
            let update = fixture.target.run(&[&format!("UPDATE shop.{table} SET {violation}")]).await;
            assert!(format!("{update:?}").contains("3819"), "{violation}: {update:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_mysql_57_ignores_has_no_effect_on_mysql_8() -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, v INT CHECK (v > 0), CONSTRAINT c CHECK (id > 5), KEY k (v DESC))",
        "INSERT INTO {t} VALUES (1, -1)",
    ];
    let changes = [
        "ALTER TABLE {t} ADD CHECK (v > 10)",
        "ALTER TABLE {t} ADD w INT DEFAULT 0 CHECK (w > v + 9), ADD CONSTRAINT d CHECK (w > 0)",
        "INSERT INTO {t} VALUES (2, -2, -2)",
    ];
    let (fixture, _leader) = migrate(start_fixture(pairs::MYSQL_57_TO_84).await?, &create, &changes).await?;
    let order = "SELECT collation FROM information_schema.statistics WHERE table_schema = 'shop' AND index_name = 'k'";
    assert_eq!(fixture.target.rows(order).await?, ["'A'", "'A'"]);
    Ok(())
}

/// Migrates DDL of MySQL 8.0 to a target that lacks most of its syntax.
async fn syntax_of_mysql_80(pair: Pair) -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, a INT CHECK (a > 0) NOT NULL, b VARCHAR(9) DEFAULT ('b') COMMENT 'b', \
         h INT NOT NULL INVISIBLE, v INT VISIBLE COLUMN_FORMAT FIXED, n INT DEFAULT (-5), g INT AS (id + 1) STORED NOT NULL, \
         p POINT SRID 0, at DATETIME DEFAULT (NOW()), x TEXT, CHECK (id > 100) NOT ENFORCED, CHECK (x REGEXP '^x'), \
         KEY k (a) INVISIBLE) AUTOEXTEND_SIZE=4M ENCRYPTION='N'",
        "INSERT INTO {t} (id, a, h) VALUES (1, 1, 1)",
    ];
    let changes = [
        "ALTER TABLE {t} ADD c INT DEFAULT 7, ALGORITHM=INSTANT",
        "ALTER TABLE {t} RENAME COLUMN b TO z",
        "ALTER TABLE {t} ALTER INDEX k VISIBLE, ALTER COLUMN h SET VISIBLE",
        "ALTER TABLE {t} ADD d INT CONSTRAINT positive CHECK (d > 0) ENFORCED",
        "ALTER TABLE {t} ALTER CHECK positive NOT ENFORCED",
        "ALTER TABLE {t} DROP CHECK positive",
        "ALTER TABLE {t} ALTER x DROP DEFAULT, ALTER n SET DEFAULT (6)",
        "CREATE INDEX i ON {t} (c) INVISIBLE ALGORITHM=INPLACE",
        "DROP INDEX k ON {t} ALGORITHM=INPLACE LOCK=NONE",
        "ALTER DATABASE shop DEFAULT ENCRYPTION='N'",
        "INSERT INTO {t} (id, a, h, d, x) VALUES (2, 2, 2, -2, 'x')",
    ];
    let (fixture, _leader) = migrate(start_fixture(pair).await?, &create, &changes).await?;
    // Drop a constraint by the name that the source has generated.
    fixture
        .source
        .run(&["ALTER TABLE shop.streamed DROP CHECK streamed_chk_1", "UPDATE shop.streamed SET a = -a"])
        .await?;
    fixture.wait_caught_up().await?;
    fixture.target.run(&["UPDATE shop.streamed SET a = 0"]).await?;
    assert_same(
        &fixture,
        "SELECT table_name, column_comment FROM information_schema.columns WHERE column_name = 'z'",
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn syntax_of_mysql_80_is_translated_for_mysql_57() -> Result<()> {
    syntax_of_mysql_80(pairs::MYSQL_80_TO_57).await
}

#[tokio::test(flavor = "multi_thread")]
async fn syntax_of_mysql_80_is_translated_for_mariadb() -> Result<()> {
    syntax_of_mysql_80(pairs::MYSQL_80_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn literals_in_expressions_keep_their_characters_on_mariadb() -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, g VARCHAR(20) AS (CONCAT(id, '\u{e9}\u{1F600}', 'it''s', 'a\\\\b')) STORED, \
         w CHAR(3) CHARSET latin1 DEFAULT 'w', x VARCHAR(9) CHARSET latin1 AS (CONCAT(w, '\u{e9}')))",
        "INSERT INTO {t} (id) VALUES (1)",
    ];
    let changes = [
        "ALTER TABLE {t} ADD d TEXT DEFAULT (_utf8mb4'\u{fc}'), ADD l VARCHAR(9) AS (CONCAT(id, _latin1 X'E9'))",
        "INSERT INTO {t} (id) VALUES (2)",
    ];
    migrate(start_fixture(pairs::MYSQL_80_TO_MARIADB).await?, &create, &changes).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn literals_in_generated_columns_stay_text_on_mysql_57() -> Result<()> {
    let create = [
        "CREATE TABLE {t} (id INT PRIMARY KEY, j JSON, u VARCHAR(9) AS (UPPER(CONCAT('a', id))) STORED, \
         p VARCHAR(9) AS (j->>'$.a') STORED)",
        r#"INSERT INTO {t} (id, j) VALUES (1, '{"a": "x"}')"#,
    ];
    let changes = [r#"INSERT INTO {t} (id, j) VALUES (2, '{"a": "y"}')"#];
    migrate(start_fixture(pairs::MYSQL_80_TO_57).await?, &create, &changes).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn set_statement_does_not_hide_the_default_collation() -> Result<()> {
    let create = ["CREATE TABLE {t} (id INT PRIMARY KEY) CHARSET latin1", "INSERT INTO {t} VALUES (1)"];
    let changes = ["SET STATEMENT foreign_key_checks = 0 FOR ALTER TABLE {t} DEFAULT CHARACTER SET utf8mb4"];
    let (fixture, _leader) = migrate(start_fixture(pairs::MARIADB_TO_80).await?, &create, &changes).await?;
    assert_same(
        &fixture,
        "SELECT table_name, table_collation FROM information_schema.tables WHERE table_schema = 'shop'",
    )
    .await
}

/// Outside strict mode, MariaDB would replace the emoji with a question mark.
#[tokio::test(flavor = "multi_thread")]
async fn json_of_mysql_is_not_converted_to_another_character_set_on_mariadb() -> Result<()> {
    let create =
        ["CREATE TABLE {t} (id INT PRIMARY KEY, j JSON)", "INSERT INTO {t} VALUES (1, '[\"\u{1F600}\"]')"];
    let fixture = start_fixture(pairs::MYSQL_80_TO_MARIADB).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    let changes = [
        "ALTER TABLE {t} CONVERT TO CHARSET utf8mb4",
        "SET sql_mode = ''",
        "ALTER TABLE {t} CONVERT TO CHARACTER SET latin1",
    ];
    run(&fixture.source, &[for_table("t", &create), for_table("t", &changes)].concat()).await?;
    wait_for_stop_point(&leader, 51106).await?;
    assert_same(&fixture, "SELECT * FROM shop.t").await
}

const TIMESTAMP_CREATE: [&str; 2] = [
    "CREATE TABLE {t} (id INT PRIMARY KEY, ts TIMESTAMP NOT NULL, other TIMESTAMP(3) NOT NULL, v INT)",
    "INSERT INTO {t} VALUES (1, '2020-01-01', '2020-01-02', 1)",
];
const TIMESTAMP_CHANGES: [&str; 4] = [
    "ALTER TABLE {t} ADD added TIMESTAMP NOT NULL FIRST",
    "ALTER TABLE {t} ADD w INT",
    "ALTER TABLE {t} ALTER added DROP DEFAULT",
    "INSERT INTO {t} VALUES ('2021-01-01', 2, '2021-01-02', '2021-01-03', 2, 2)",
];

/// On MySQL 5.7 the account may not set `explicit_defaults_for_timestamp`.
#[tokio::test(flavor = "multi_thread")]
async fn a_timestamp_gains_no_automatic_update_on_mysql_57() -> Result<()> {
    let (fixture, leader) =
        migrate(start_fixture(pairs::MYSQL_80_TO_57).await?, &TIMESTAMP_CREATE, &TIMESTAMP_CHANGES).await?;
    let automatic = "SELECT table_name, column_name FROM information_schema.columns WHERE table_schema = 'shop' AND \
                     (extra <> '' OR column_default LIKE 'CURRENT%')";
    assert_eq!(fixture.target.rows(automatic).await?, Vec::<String>::new());
    // The target would store the current time instead of NULL.
    fixture.source.run(&["CREATE TABLE shop.g (a TIMESTAMP NULL, g TIMESTAMP AS (a) STORED)"]).await?;
    wait_for_stop_point(&leader, 51106).await?;
    assert!(fixture.target.rows("SHOW TABLES FROM shop LIKE 'g'").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timestamp_keeps_its_definition_if_the_session_can_set_explicit_defaults() -> Result<()> {
    let implicit = DatabaseOptions::default().line("explicit-defaults-for-timestamp=0");
    let fixture = WorkerFixture::start_between(
        (Server::MySql80, DatabaseOptions::default()),
        (Server::MySql84, implicit),
    )
    .await?;
    let (fixture, _leader) = migrate(fixture, &TIMESTAMP_CREATE, &TIMESTAMP_CHANGES).await?;
    let attributes = "SELECT table_name, column_name, column_default, extra FROM information_schema.columns WHERE table_schema = 'shop'";
    assert_same(&fixture, attributes).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tablespace_is_used_only_if_the_target_has_it() -> Result<()> {
    let mut fixture = start_fixture(pairs::MYSQL_57_TO_80).await?;
    let shared = "CREATE TABLESPACE shared ADD DATAFILE 'shared.ibd'";
    fixture.target.run(&[shared]).await?;
    fixture
        .source
        .run(&[
            shared,
            "CREATE TABLESPACE own ADD DATAFILE 'own.ibd'",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.kept (id INT PRIMARY KEY) TABLESPACE shared",
            "CREATE TABLE shop.moved (id INT PRIMARY KEY) TABLESPACE own",
            "CREATE TABLE shop.parts (id INT PRIMARY KEY) PARTITION BY HASH (id) (PARTITION p TABLESPACE shared)",
        ])
        .await?;
    fixture.load_first();
    let warnings = format!("{:?}", definition_check_items(&fixture, "warning").await?);
    assert!(
        warnings.contains("tablespace `own` (`shop`.`moved`)") && !warnings.contains("kept"),
        "{warnings}"
    );
    let create = ["CREATE TABLE {t} (id INT PRIMARY KEY) TABLESPACE own", "INSERT INTO {t} VALUES (1)"];
    let changes = ["ALTER TABLE {t} TABLESPACE shared", "ALTER TABLE {t} TABLESPACE = own"];
    let (fixture, _leader) = migrate(fixture, &create, &changes).await?;
    assert!(definition(&fixture.target, "kept").await?.contains("TABLESPACE `shared`"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fulltext_index_does_not_stop_a_task_into_tidb() -> Result<()> {
    let mut fixture = start_fixture((Server::MariaDb, Server::MySql80)).await?;
    fixture.target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
    let tidb = StandIn::start(fixture.target.port(), &Switch::tidb_8()).await?;
    fixture.target_port = Some(tidb.port());
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, a TEXT)",
            "CREATE FULLTEXT INDEX words ON shop.t (a) COMMENT 'words' ALGORITHM=INPLACE",
            "INSERT INTO shop.t VALUES (1, 'a')",
            "DROP INDEX words ON shop.t",
        ])
        .await?;
    caught_up(&fixture, &leader).await?;
    assert_same(&fixture, "SELECT * FROM shop.t").await
}

/// The account has privileges on `shop` and `dm_meta` only, and neither database exists yet.
#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_reports_every_rejected_definition_and_leaves_no_table() -> Result<()> {
    let mut fixture = start_fixture(pairs::MARIADB_TO_80).await?;
    let mut account = vec![format!("CREATE USER narrow IDENTIFIED BY '{}'", fixture.target.password())];
    account.extend(
        ["shop", "dm_meta"].map(|db| format!("GRANT {} ON {db}.* TO narrow", dm_tests::TARGET_PRIVILEGES)),
    );
    run(&fixture.target, &account).await?;
    fixture.target_user = "narrow";
    fixture
        .source
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.fine (id INT PRIMARY KEY, CONSTRAINT positive CHECK (id > 0))",
            "CREATE TABLE shop.child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES fine (id))",
            "CREATE TABLE shop.long_key (a TEXT, UNIQUE KEY (a))",
            "CREATE TABLE shop.long_key_too (b TEXT, UNIQUE KEY (b))",
            "CREATE TABLE shop.periods (a DATE, b DATE, PERIOD FOR p (a, b))",
            "CREATE TABLE shop.same_name (v INT, CONSTRAINT positive CHECK (v > 0))",
        ])
        .await?;
    fixture.load_first();
    let failures = definition_check_items(&fixture, "failure").await?;
    let [failure] = failures.as_slice() else { anyhow::bail!("{:?}", run_pre_check(&fixture).await?.items) };
    assert_eq!(failure.error.as_ref().context("no error")?.code, 51106);
    for part in [
        "`shop`.`long_key`, `shop`.`long_key_too`: Error 1170",
        "`shop`.`periods`: Error 1064",
        "`shop`.`same_name`: ",
    ] {
        assert!(failure.message.contains(part), "{part}: {failure:?}");
    }
    assert!(!failure.message.contains("child"), "{failure:?}");
    let left = "SELECT schema_name FROM information_schema.schemata WHERE schema_name IN ('shop', 'dm_meta')";
    assert_eq!(fixture.target.rows(left).await?, Vec::<String>::new());
    // Follow the advice of the pre-check.
    fixture
        .target
        .run(&[
            "CREATE DATABASE shop",
            "CREATE TABLE shop.long_key (a TEXT)",
            "CREATE TABLE shop.long_key_too (b TEXT)",
            "CREATE TABLE shop.periods (a DATE NOT NULL, b DATE NOT NULL)",
            "CREATE TABLE shop.same_name (v INT)",
        ])
        .await?;
    let states: Vec<_> = run_pre_check(&fixture)
        .await?
        .items
        .into_iter()
        .filter(|i| i.name == CHECK_ITEM)
        .map(|i| i.state)
        .collect();
    assert_eq!(states, ["success"]);
    fixture.start_sync(1, 1, MetaStage::MetaNone).await.map(drop)
}

/// Every definition is different, and the rejected one is listed last.
#[tokio::test(flavor = "multi_thread")]
async fn the_pre_check_finds_one_rejected_definition_among_many() -> Result<()> {
    let count = std::env::var("RAFT_DM_TABLES").map_or(Ok(1000), |count| count.parse::<u32>())?;
    let mut fixture = start_fixture(pairs::MARIADB_TO_80).await?;
    let create = format!(
        "FOR n IN 1..{count} DO EXECUTE IMMEDIATE CONCAT('CREATE TABLE shop.t', n, ' (id INT PRIMARY KEY, v VARCHAR(', n, '))'); END FOR"
    );
    fixture
        .source
        .run(&["CREATE DATABASE shop", &create, "CREATE TABLE shop.z (a TEXT, UNIQUE KEY (a))"])
        .await?;
    fixture.load_first();
    let started = std::time::Instant::now();
    let failures: Vec<_> =
        run_pre_check(&fixture).await?.items.into_iter().filter(|item| item.state == "failure").collect();
    println!("the pre-check of {count} tables took {:.1?}", started.elapsed());
    assert!(
        matches!(failures.as_slice(), [only] if only.message.contains("`shop`.`z`: Error 1170")),
        "{failures:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_created_by_hand_takes_uuid_and_inet_as_text() -> Result<()> {
    let create = ["CREATE TABLE {t} (id UUID PRIMARY KEY, a INET6, b INET4)"];
    let by_hand = ["CREATE TABLE {t} (id CHAR(36) PRIMARY KEY, a VARCHAR(39), b CHAR(15))"];
    let insert = [
        "INSERT INTO {t} VALUES ('123e4567-e89b-12d3-a456-426614174000', '2001:db8::1', '10.0.0.0'), \
         ('00000000-0000-4000-8000-000000000000', '::1.2.3.4', '0.0.0.0'), \
         ('ffffffff-ffff-ffff-ffff-ffffffffffff', '1:0:2:3:4:5:6:7', '255.255.255.255'), (UUID(), '::ffff:1.2.3.4', NULL)",
    ];
    let mut fixture = start_fixture(pairs::MARIADB_TO_80).await?;
    fixture.source.run(&["CREATE DATABASE shop"]).await?;
    run(
        &fixture.source,
        &[
            for_table("before", &create),
            for_table("before", &insert),
            for_table("after", &create),
            for_table("after", &insert),
        ]
        .concat(),
    )
    .await?;
    fixture.target.run(&["CREATE DATABASE shop"]).await?;
    run(&fixture.target, &for_table("before", &by_hand)).await?;
    fixture.load_first();
    // Without a pre-check, the load stops at the other table and says what to do.
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let report = leader
        .wait_for_subtask("a stop", CATCH_UP_TIMEOUT, |s| s.stage() == Stage::Paused && !s.errors.is_empty())
        .await?;
    assert!(report.errors[0].workaround.contains("Create `shop`.`after` on the target"), "{report:?}");
    run(&fixture.target, &for_table("after", &by_hand)).await?;
    fixture.resume(&leader).await?;
    leader
        .wait_for_subtask("the sync unit", CATCH_UP_TIMEOUT, |s| {
            s.unit == "Sync" && s.stage() == Stage::Running
        })
        .await?;
    run(&fixture.source, &[for_table("streamed", &create), for_table("streamed", &insert)].concat()).await?;
    let at = wait_for_stop_point(&leader, 10006).await?;
    run(&fixture.target, &for_table("streamed", &by_hand)).await?;
    set_operator(&leader, binlog_operator(1, OperatorKind::OperatorSkip, &at, &[])).await?;
    leader
        .wait_for_subtask("no error", Duration::from_secs(60), |s| {
            s.stage() == Stage::Running && s.errors.is_empty()
        })
        .await?;
    for table in ["before", "after", "streamed"] {
        let changes = [
            "UPDATE {t} SET b = '1.2.3.4' WHERE a <> '2001:db8::1'",
            "DELETE FROM {t} WHERE a = '::ffff:1.2.3.4'",
        ];
        run(&fixture.source, &for_table(table, &changes)).await?;
        caught_up(&fixture, &leader).await?;
        assert_same(&fixture, &format!("SELECT * FROM shop.{table}")).await?;
    }
    Ok(())
}

mod smoke {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn defaults_of_mariadb_work_on_mysql() -> Result<()> {
        let create = [
            "CREATE TABLE {t} (id INT PRIMARY KEY, a TEXT DEFAULT 'x''y', b BLOB DEFAULT 'b', e TEXT NOT NULL DEFAULT '', \
             d DATE DEFAULT CURDATE(), n INT DEFAULT (id + 1), at DATETIME(3) DEFAULT NOW() ON UPDATE NOW())",
            "INSERT INTO {t} (id) VALUES (1)",
        ];
        let changes = [
            "ALTER TABLE {t} ADD f MEDIUMTEXT DEFAULT 'filled' NOT NULL, ADD g DATETIME(6) DEFAULT NOW(), ADD h INT DEFAULT ABS(-3)",
            "ALTER TABLE {t} ALTER b SET DEFAULT 'c', ALTER COLUMN h SET DEFAULT ABS(-4)",
            "INSERT INTO {t} (id) VALUES (2)",
        ];
        let (fixture, _leader) =
            migrate(start_fixture(pairs::MARIADB_TO_80).await?, &create, &changes).await?;
        for table in ["loaded", "streamed"] {
            for server in [&fixture.source, &fixture.target] {
                run(server, &for_table(table, &["SET sql_log_bin = 0", "INSERT INTO {t} (id) VALUES (3)"]))
                    .await?;
            }
            assert_same(&fixture, &format!("SELECT a, b, e, n, f, h FROM shop.{table} WHERE id = 3")).await?;
        }
        Ok(())
    }
}
