//! Values and definitions that servers print or parse with a loss.
use anyhow::Result;
use dm_proto::worker::{MetaStage, Stage, Validation};
use dm_tests::{Server, StandIn, Switch, TARGET_USER, pairs, wait_until};

use crate::{
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture, assert_same_rows},
        leader::Leader,
    },
    stream::start_time::query_at_next_second,
    validator::validation::{
        configure_validator, validation_report, wait_for_row_errors, wait_until_validated,
    },
};

/// Starts a source, and MySQL behind the stand-in for TiDB as the target.
pub(crate) async fn tidb_fixture(source: Server, more: &[Switch]) -> Result<(WorkerFixture, StandIn)> {
    let mut fixture = WorkerFixture::start(source, Server::MySql80, true).await?;
    fixture.target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
    let tidb = StandIn::start(fixture.target.port(), &[&Switch::tidb_8()[..], more].concat()).await?;
    fixture.target_port = Some(tidb.port());
    Ok((fixture, tidb))
}

pub(crate) async fn assert_same(fixture: &WorkerFixture, query: &str) -> Result<()> {
    assert_same_rows(fixture, query, query).await
}

/// The stand-in has no `@@datadir` either.
#[tokio::test(flavor = "multi_thread")]
async fn a_task_waits_for_a_tiproxy_without_a_backend() -> Result<()> {
    let (fixture, tidb) = tidb_fixture(Server::MariaDb, &[]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.p (id INT PRIMARY KEY)",
            "CREATE TABLE d.c (p INT, FOREIGN KEY (p) REFERENCES d.p (id) ON UPDATE CASCADE)",
            "INSERT INTO d.p VALUES (1)",
            "INSERT INTO d.c VALUES (1)",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    tidb.refuse_logins(true);
    tidb.kill_all();
    fixture.source.run(&["UPDATE d.p SET id = 2"]).await?;
    // One attempt opens two connections at first, so these are several attempts.
    wait_until(CATCH_UP_TIMEOUT, "repeated logins", || async { Ok(tidb.refused_logins() > 6) }).await?;
    tidb.refuse_logins(false);
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM d.c").await
}

/// Runs statements in one session that can send supplementary characters.
pub(crate) async fn run_as_utf8mb4(database: &dm_tests::Database, statements: &[&str]) -> Result<()> {
    database.run(&[&["SET NAMES utf8mb4"], statements].concat()).await
}

/// Waits until the task has paused, and returns the code and the text of its error.
pub(crate) async fn wait_for_code_and_error(leader: &Leader) -> Result<(i32, String)> {
    let report = leader
        .wait_for_subtask("an error", CATCH_UP_TIMEOUT, |s| {
            s.stage() == Stage::Paused && !s.errors.is_empty()
        })
        .await?;
    Ok((report.errors[0].code, format!("{:?}", report.errors[0])))
}

pub(crate) async fn start_task(fixture: &WorkerFixture) -> Result<Leader> {
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    Ok(leader)
}

const EMOJI_COLUMNS: &str = "(id INT PRIMARY KEY, e ENUM('👍','👎','?') COLLATE utf8mb4_bin NOT NULL DEFAULT '👎', \
     s SET('a😀','a😁') COLLATE utf8mb4_bin DEFAULT 'a😁', v VARCHAR(9) NOT NULL DEFAULT 'it''s 😀?', \
     f FLOAT DEFAULT -16777216, g FLOAT DEFAULT 0.1) CHARSET utf8mb4";
const EMOJI_ROWS: &str =
    "INSERT INTO d.t (id, e, s) VALUES (1, '👍', 'a😀'), (2, '👎', 'a😀,a😁'), (3, '?', '')";

#[tokio::test(flavor = "multi_thread")]
async fn members_and_defaults_that_servers_print_as_question_marks_arrive() -> Result<()> {
    for (source, target) in
        [pairs::MYSQL_57_TO_80, pairs::MYSQL_80_TO_57, pairs::MARIADB_TO_80, pairs::MYSQL_84_TO_80]
    {
        let mut fixture = WorkerFixture::start(source, target, true).await?;
        run_as_utf8mb4(
            &fixture.source,
            &["CREATE DATABASE d", &format!("CREATE TABLE d.t {EMOJI_COLUMNS}"), EMOJI_ROWS],
        )
        .await?;
        if source != Server::MySql57 {
            run_as_utf8mb4(&fixture.source, &[&format!("CREATE TABLE d.unused {EMOJI_COLUMNS}")]).await?;
        }
        fixture.load_first();
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        run_as_utf8mb4(
            &fixture.source,
            &[
                &format!("CREATE TABLE IF NOT EXISTS d.unused {EMOJI_COLUMNS}"),
                "INSERT INTO d.unused SELECT * FROM d.t",
                "UPDATE d.t SET e = '👎', s = 'a😁' WHERE id <> 2",
                "CREATE TABLE d.keyless (e ENUM('👍','👎') CHARSET utf8mb4 COLLATE utf8mb4_bin)",
                "INSERT INTO d.keyless VALUES ('👍'), ('👎'), ('👎')",
                "DELETE FROM d.keyless WHERE e = '👎' LIMIT 1",
            ],
        )
        .await?;
        fixture.wait_caught_up().await?;
        for database in [&fixture.source, &fixture.target] {
            database.run(&["SET sql_log_bin = 0", "INSERT INTO d.t (id) VALUES (9)"]).await?;
        }
        for table in ["t", "unused"] {
            assert_same(
                &fixture,
                &format!("SELECT id, HEX(e), HEX(s), HEX(v), f * 1e0, g * 1e0 FROM d.{table}"),
            )
            .await?;
        }
        assert_same(&fixture, "SELECT HEX(e) FROM d.keyless").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_mysql_57_does_not_reveal_needs_a_table_created_by_hand() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MariaDb, true).await?;
    let create = format!("CREATE TABLE d.t {EMOJI_COLUMNS}");
    run_as_utf8mb4(&fixture.source, &["CREATE DATABASE d", &create, "INSERT INTO d.t (id) VALUES (0)"])
        .await?;
    fixture.load_first();
    let leader = start_task(&fixture).await?;
    let (code, error) = wait_for_code_and_error(&leader).await?;
    assert!(code == 51107 && error.contains("`d`.`t`") && error.contains("in e, s,"), "{error}");
    // This fails if the load has created anything.
    run_as_utf8mb4(&fixture.target, &["CREATE DATABASE d", &create]).await?;
    fixture.resume(&leader).await?;
    leader.wait_for_subtask("the sync unit", CATCH_UP_TIMEOUT, |s| s.unit == "Sync").await?;
    run_as_utf8mb4(&fixture.source, &[EMOJI_ROWS]).await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT id, HEX(e), HEX(s) FROM d.t").await
}

/// `mysqldump --no-data` creates such a table.
#[tokio::test(flavor = "multi_thread")]
async fn a_target_column_that_really_has_question_marks_stops_the_load() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    let create = "CREATE TABLE d.t (id INT PRIMARY KEY, e ENUM('ok','👍')) CHARSET utf8mb4";
    run_as_utf8mb4(&fixture.source, &["CREATE DATABASE d", create, "INSERT INTO d.t VALUES (1, '👍')"])
        .await?;
    run_as_utf8mb4(&fixture.target, &["CREATE DATABASE d", &create.replace('👍', "?")]).await?;
    fixture.load_first();
    let (_, error) = wait_for_code_and_error(&start_task(&fixture).await?).await?;
    assert!(error.contains("1265"), "{error}");
    assert!(fixture.target.rows("SELECT * FROM d.t").await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn binary_defaults_and_members_that_are_not_utf8_arrive() -> Result<()> {
    for (source, target) in [pairs::MYSQL_57_TO_80, pairs::MARIADB_TO_MARIADB, pairs::MYSQL_80_TO_MARIADB] {
        let mut fixture = WorkerFixture::start(source, target, true).await?;
        fixture
            .source
            .run(&[
                "CREATE DATABASE d",
                "CREATE TABLE d.t (id INT PRIMARY KEY, b BINARY(1) DEFAULT 0xFF, v VARBINARY(9) DEFAULT 0xFE27005C0A, \
                 e ENUM(0xFF, 0xFE) CHARSET binary)",
                "INSERT INTO d.t (id, e) VALUES (1, 1), (2, 2)",
            ])
            .await?;
        fixture.load_first();
        let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(&["ALTER TABLE d.t ADD n INT", "INSERT INTO d.t (id, e) VALUES (3, 2)"]).await?;
        fixture.wait_caught_up().await?;
        for database in [&fixture.source, &fixture.target] {
            database.run(&["SET sql_log_bin = 0", "INSERT INTO d.t (id) VALUES (9)"]).await?;
        }
        assert_same(&fixture, "SELECT id, HEX(b), HEX(v), HEX(e) FROM d.t").await?;
    }
    Ok(())
}

/// Returns rows with ids from `first`: short documents alternate with doubles from a seeded generator.
fn json_rows(first: u32) -> String {
    let row = |id: u32| match id % 4 {
        0 => format!("({id}, '[1.5]')"),
        1 => format!("({id}, CAST(RAND({id}) * 100 AS JSON))"),
        2 => format!(
            "({id}, JSON_ARRAY(25.529404008730594e0, RAND({id}) * 1e-40, 12345678901234567890.123, TRUE, NULL))"
        ),
        _ => format!(
            "({id}, JSON_OBJECT('k\"é\\\\', JSON_ARRAY(RAND({id}) * 100, 'x\\ny'), 'o', JSON_OBJECT('a', 1)))"
        ),
    };
    (first..first + 400).map(row).collect::<Vec<_>>().join(", ")
}

#[tokio::test(flavor = "multi_thread")]
async fn numbers_in_json_arrive_exactly_and_the_validator_compares_them_exactly() -> Result<()> {
    for (source, target) in [pairs::MYSQL_80_TO_84, pairs::MYSQL_80_TO_57] {
        let mut fixture = WorkerFixture::start(source, target, true).await?;
        fixture.target.run(&["SET GLOBAL local_infile = 1"]).await?;
        let insert = |first| format!("INSERT INTO d.t VALUES {}", json_rows(first));
        let keyless = "CREATE TABLE d.keyless (j JSON)";
        run_as_utf8mb4(
            &fixture.source,
            &["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, j JSON)", keyless, &insert(0)],
        )
        .await?;
        fixture.load_first();
        configure_validator(&mut fixture, "full");
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        assert_same(&fixture, "SELECT * FROM d.t").await?;
        run_as_utf8mb4(
            &fixture.source,
            &[
                &insert(400),
                "UPDATE d.t SET j = IF(id % 2, JSON_ARRAY(RAND(id) * 100), JSON_ARRAY(1)) WHERE id < 200",
                "INSERT INTO d.keyless SELECT j FROM d.t WHERE id BETWEEN 400 AND 440",
                "DELETE FROM d.keyless LIMIT 20",
            ],
        )
        .await?;
        assert_eq!(wait_until_validated(&fixture, &leader).await?.errors_new, 0);
        assert_same(&fixture, "SELECT * FROM d.t").await?;
        assert_same(&fixture, "SELECT * FROM d.keyless").await?;

        // The row is wrong on the target by one bit, and a change of its other column makes the validator read it.
        fixture
            .source
            .run(&[
                "ALTER TABLE d.t ADD n INT",
                "INSERT INTO d.t VALUES (-1, JSON_ARRAY(25.529404008730594e0), 0)",
            ])
            .await?;
        wait_until_validated(&fixture, &leader).await?;
        fixture.target.run(&["UPDATE d.t SET j = JSON_ARRAY(25.52940400873059e0) WHERE id = -1"]).await?;
        fixture.source.run(&["SET binlog_row_image = MINIMAL", "UPDATE d.t SET n = 1 WHERE id = -1"]).await?;
        wait_for_row_errors(&leader, 1).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_without_a_key_is_found_although_mysql_57_prints_a_json_double_as_an_integer() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MySql80, true).await?;
    fixture
        .source
        .run(&["CREATE DATABASE d", "CREATE TABLE d.t (j JSON)", "INSERT INTO d.t VALUES ('[1.0]')"])
        .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture
        .source
        .run(&[
            "DELETE FROM d.t",
            "INSERT INTO d.t VALUES ('[2]'), ('[2.0]')",
            "DELETE FROM d.t WHERE JSON_TYPE(JSON_EXTRACT(j, '$[0]')) = 'DOUBLE'",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT j, JSON_TYPE(JSON_EXTRACT(j, '$[0]')) FROM d.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn json_that_mysql_57_prints_with_an_unescaped_control_character_is_migrated() -> Result<()> {
    let insert = |id| format!(r#"INSERT INTO d.t VALUES ({id}, '["a\\u001fb"]')"#);
    for (source, target) in [pairs::MYSQL_57_TO_84, pairs::MYSQL_80_TO_57] {
        let mut fixture = WorkerFixture::start(source, target, true).await?;
        fixture.target.run(&["SET GLOBAL local_infile = 1"]).await?;
        let create = "CREATE TABLE d.t (id INT PRIMARY KEY, j JSON)";
        fixture.source.run(&["CREATE DATABASE d", create, &insert(1)]).await?;
        for bit in 0..14 {
            fixture.source.run(&[&format!("INSERT INTO d.t SELECT id + (1 << {bit}), j FROM d.t")]).await?;
        }
        fixture.load_first();
        configure_validator(&mut fixture, "full");
        let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
        fixture.source.run(&[&insert(0)]).await?;
        assert_eq!(wait_until_validated(&fixture, &leader).await?.errors_new, 0);
        assert_same(&fixture, "SELECT id, HEX(j->>'$[0]') FROM d.t").await?;
    }
    Ok(())
}

/// On MySQL 8.0 it inherits utf8mb4_0900_ai_ci.
const NO_PAD_TABLE: &str = "CREATE TABLE d.t (k VARCHAR(9) PRIMARY KEY, u INT UNIQUE, v INT)";

#[tokio::test(flavor = "multi_thread")]
async fn safe_mode_does_not_merge_keys_that_only_the_target_treats_as_equal() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql80, Server::MySql57, true).await?;
    fixture.set_rules("    syncer-config-name: s\n", "syncers:\n  s:\n    safe-mode: true\n");
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE d", NO_PAD_TABLE]).await?;
    fixture.wait_caught_up().await?;
    // Rows that the source treats as duplicates too are still replaced.
    fixture.target.run(&["INSERT INTO d.t VALUES ('A', 7, 0), ('old', 2, 0)"]).await?;
    fixture
        .source
        .run(&["INSERT INTO d.t VALUES ('a', 1, 1), ('b', 2, 1), ('c', NULL, 1)", "UPDATE d.t SET v = 2"])
        .await?;
    // The deletion of a row that the target no longer has must not remove its neighbour.
    fixture.source.run(&["SET sql_log_bin = 0", "INSERT INTO d.t VALUES ('b ', 8, 0)"]).await?;
    fixture.source.run(&["DELETE FROM d.t WHERE u = 8"]).await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM d.t").await?;
    let before = fixture.target.rows("SELECT * FROM d.t").await?;
    fixture.source.run(&["INSERT INTO d.t VALUES ('a ', 3, 3)"]).await?;
    let (_, error) = wait_for_code_and_error(&leader).await?;
    assert!(error.contains("1062"), "{error}");
    assert_eq!(fixture.target.rows("SELECT * FROM d.t").await?, before);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_that_replaces_rows_does_not_merge_such_keys_either() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql80, Server::MySql57, true).await?;
    fixture
        .source
        .run(&["CREATE DATABASE d", NO_PAD_TABLE, "INSERT INTO d.t VALUES ('a', 1, 1), ('a ', 2, 2)"])
        .await?;
    let padding = format!("{NO_PAD_TABLE} CHARSET utf8mb4 COLLATE utf8mb4_unicode_520_ci");
    fixture.target.run(&["CREATE DATABASE d", &padding, "INSERT INTO d.t VALUES ('a', 7, 0)"]).await?;
    fixture.load_first();
    fixture.add_rules("    loader: {on-duplicate-logical: replace}\n", "");
    let leader = start_task(&fixture).await?;
    let (_, error) = wait_for_code_and_error(&leader).await?;
    assert!(error.contains("1062") && error.contains("'a '"), "{error}");
    fixture.source.run(&["UPDATE d.t SET k = 'b' WHERE u = 2"]).await?;
    fixture.resume(&leader).await?;
    leader.wait_for_subtask("the sync unit", CATCH_UP_TIMEOUT, |s| s.unit == "Sync").await?;
    fixture.wait_caught_up().await?;
    assert_same(&fixture, "SELECT * FROM d.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_byte_that_is_not_ascii_is_reported_with_its_row_and_a_remedy() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MySql57, Server::MySql80, true).await?;
    let create = |table| format!("CREATE TABLE d.{table} (id INT PRIMARY KEY, a VARCHAR(9) CHARSET ascii)");
    let insert = |table| format!("INSERT INTO d.{table} VALUES (1, 'x'), (42, X'E9')");
    fixture
        .source
        .run(&["CREATE DATABASE d", &create("loaded"), &create("streamed"), &insert("loaded")])
        .await?;
    fixture.load_first();
    let leader = start_task(&fixture).await?;
    for (table, row) in [("loaded", "id = 42"), ("streamed", "`id`=42")] {
        let (code, error) = wait_for_code_and_error(&leader).await?;
        assert!(code == 51107 && error.contains(&format!("`d`.`{table}`")) && error.contains(row), "{error}");
        fixture
            .target
            .run(&[&format!("ALTER TABLE d.{table} MODIFY a VARCHAR(9) CHARACTER SET latin1")])
            .await?;
        fixture.resume(&leader).await?;
        leader
            .wait_for_subtask("the sync unit", CATCH_UP_TIMEOUT, |s| {
                s.unit == "Sync" && s.stage() == Stage::Running
            })
            .await?;
        fixture.wait_caught_up().await?;
        assert_same(&fixture, &format!("SELECT id, HEX(a) FROM d.{table}")).await?;
        if table == "loaded" {
            fixture.source.run(&[&insert("streamed")]).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tidb_gets_the_labels_of_members() -> Result<()> {
    let (mut fixture, _tidb) = tidb_fixture(Server::MariaDb, &[]).await?;
    fixture
        .source
        .run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.t (id INT PRIMARY KEY, e ENUM('0','1','2'), s SET('2','1','4'))",
            "CREATE TABLE d.keyless SELECT e, s FROM d.t",
            "INSERT INTO d.t VALUES (1, '0', '2'), (2, '1', '1'), (3, '2', '2,4'), (4, NULL, ''), (5, '1', '1')",
        ])
        .await?;
    fixture.load_first();
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    for statements in [
        &["UPDATE d.t SET e = '0', s = '2' WHERE id = 3"][..],
        &["UPDATE d.t SET e = IF(id = 1, '1', '0'), s = IF(id = 1, '1', '2,1') WHERE id <> 3"],
        &["SET sql_mode = ''", "UPDATE d.t SET e = 'invalid', s = '' WHERE id = 5"],
        &["SET sql_mode = ''", "INSERT INTO d.keyless SELECT e, s FROM d.t", "UPDATE d.keyless SET e = '1'"],
    ] {
        fixture.source.run(statements).await?;
        fixture.wait_caught_up().await?;
        assert_same(&fixture, "SELECT id, e + 0, s + 0 FROM d.t").await?;
    }
    assert_same(&fixture, "SELECT e + 0, s + 0 FROM d.keyless").await
}

#[tokio::test(flavor = "multi_thread")]
async fn cascades_on_tidb_keep_the_timestamps_of_child_rows() -> Result<()> {
    let (fixture, tidb) = tidb_fixture(Server::MariaDb, &[]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let at = "at DATETIME DEFAULT '2001-02-03' ON UPDATE CURRENT_TIMESTAMP";
    fixture
        .source
        .run(&[
            "CREATE DATABASE d",
            "CREATE TABLE d.p (id INT PRIMARY KEY, v INT)",
            &format!(
                "CREATE TABLE d.c (p INT, n INT, {at}, PRIMARY KEY (p, n), \
                 FOREIGN KEY (p) REFERENCES d.p (id) ON UPDATE CASCADE ON DELETE CASCADE)"
            ),
            &format!(
                "CREATE TABLE d.g (id INT PRIMARY KEY, p INT, n INT, {at}, \
                 FOREIGN KEY (p, n) REFERENCES d.c (p, n) ON UPDATE CASCADE ON DELETE SET NULL)"
            ),
            "CREATE TABLE d.plain (p INT, n INT, FOREIGN KEY (p, n) REFERENCES d.c (p, n) ON UPDATE SET NULL ON DELETE CASCADE)",
            &format!(
                "CREATE TABLE d.staff (id INT PRIMARY KEY, boss INT, {at}, FOREIGN KEY (boss) REFERENCES d.staff (id) ON DELETE SET NULL)"
            ),
            "INSERT INTO d.p VALUES (1, 0), (2, 0), (3, 0), (4, 0)",
            "INSERT INTO d.c (p, n) VALUES (1, 1), (1, 2), (2, 1), (3, 1), (4, 1)",
            "INSERT INTO d.g (id, p, n) SELECT p * 10 + n, p, n FROM d.c",
            "INSERT INTO d.plain SELECT p, n FROM d.c",
            "INSERT INTO d.staff (id, boss) VALUES (1, NULL), (2, 1), (3, 2)",
            "UPDATE d.p SET v = 1",
            "UPDATE d.p SET id = 7 WHERE id = 1",
            "DELETE FROM d.p WHERE id = 2",
            "DELETE FROM d.c WHERE p = 3",
            "DELETE FROM d.staff WHERE id = 1",
            "SET foreign_key_checks = 0",
            "UPDATE d.p SET id = 8 WHERE id = 4",
        ])
        .await?;
    fixture.wait_caught_up().await?;
    assert!(tidb.hits(Switch::CascadeTimestamps) > 0);
    for table in ["p", "c", "g", "plain", "staff"] {
        assert_same(&fixture, &format!("SELECT * FROM d.{table}")).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statistics_timeout_on_tidb_is_not_taken_for_a_truncated_value() -> Result<()> {
    let (fixture, _tidb) = tidb_fixture(Server::MariaDb, &[Switch::StatisticsTimeouts]).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.source.run(&["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, v INT)"]).await?;
    fixture.wait_caught_up().await?;
    // Warnings are counted only where a column differs.
    fixture.target.run(&["ALTER TABLE d.t MODIFY v BIGINT"]).await?;
    for statement in ["INSERT INTO d.t VALUES (1, 1)", "UPDATE d.t SET v = 2"] {
        fixture.source.run(&[statement]).await?;
        fixture.wait_caught_up().await?;
    }
    assert_same(&fixture, "SELECT * FROM d.t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_gtid_is_reached_after_a_validation_with_a_start_time() -> Result<()> {
    for source in [Server::MySql80, Server::MariaDb] {
        let mut fixture = WorkerFixture::start(source, Server::MariaDb, true).await?;
        configure_validator(&mut fixture, "none");
        let leader = fixture.replicate_keyless_table().await?;
        // The worker rejects a start time in the second in which the first binlog file was created.
        let start_time =
            query_at_next_second(&fixture, "SELECT DATE_FORMAT(UTC_TIMESTAMP(), '%Y-%m-%d %H:%i:%sZ')")
                .await?;
        fixture.wait_caught_up().await?;
        let validation = Validation {
            stage: Stage::Running.into(),
            mode: "full".to_owned(),
            start_time,
            revision: 1,
            cutover_gtid: fixture.gtids().await?,
            ..Validation::default()
        };
        leader.update_subtask(|s| s.validation = Some(validation)).await?;
        wait_until_validated(&fixture, &leader).await?;
        leader
            .wait_for_subtask("the cutover is reached", CATCH_UP_TIMEOUT, |s| {
                validation_report(s).cutover_gtid.is_empty()
            })
            .await?;
    }
    Ok(())
}
