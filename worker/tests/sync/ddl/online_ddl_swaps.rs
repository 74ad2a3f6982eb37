//! After an online schema change, the target table has the shadow table's constraints, indexes and rows.
use anyhow::{Context, Result, bail, ensure};
use dm_proto::worker::{MetaStage, ProcessError, Stage};
use dm_tests::{Database, Flavor, Server, pairs};

use self::Action::{DropSwap, Ghost, Sql, SqlWithChecks, Tool};
use crate::{
    ddl::online_ddl_tool::run_tool,
    full_copy::load_resume::{assign_task, interrupt_load, load_fixture, wait_for_sync_unit},
    harness::{
        fixture::{CATCH_UP_TIMEOUT, WorkerFixture},
        leader::Leader,
    },
    repair::healing::AUTO_REPAIR,
};

/// A change on the source, after which the servers are compared.
enum Action {
    /// Statements, separated by semicolons.
    Sql(&'static str),
    /// Statements for a source that keeps CHECK constraints.
    SqlWithChecks(&'static str),
    /// A run of pt-online-schema-change on `t`, with its `--alter` and further flags.
    Tool(&'static str, &'static [&'static str]),
    /// A `drop_swap` with this `--alter`, which keeps the columns. Debian's version of the tool supports the method only
    /// on MySQL 5.7, so its statements are imitated on other servers.
    DropSwap(&'static str),
    /// gh-ost's statements for adding a column to `t`, followed by these statements.
    Ghost(&'static str),
}

/// The name of a case's database, and its actions.
type Case = (&'static str, &'static [Action]);

const CHILD: &str = "CREATE TABLE p (id INT PRIMARY KEY); INSERT INTO p VALUES (1), (2), (3);
    CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, CONSTRAINT fk FOREIGN KEY (a) REFERENCES p (id) ON DELETE CASCADE,
        FOREIGN KEY (b) REFERENCES p (id) ON DELETE SET NULL);
    INSERT INTO t VALUES (1, 1, 2), (2, 2, 3), (3, 3, 1), (4, 3, 1)";
const PARENT: &str =
    "CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t VALUES (1, 5), (2, 5), (3, 6);
    CREATE TABLE c (id INT PRIMARY KEY, CONSTRAINT fk FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE);
    INSERT INTO c VALUES (1), (2), (3)";
const CHECKED: &str =
    "CREATE TABLE t (id INT PRIMARY KEY, v INT, j JSON, CONSTRAINT small CHECK (v < 9), CHECK (id != 0),
        CONSTRAINT large CHECK (v > 1));
    INSERT INTO t VALUES (1, 5, NULL)";
const PLAIN: &str = "CREATE TABLE t (id INT PRIMARY KEY, v INT); INSERT INTO t VALUES (1, 5), (2, 5)";
const GHOST_COPY: &str = "CREATE TABLE _t_gho LIKE t; ALTER TABLE _t_gho ADD added INT; INSERT INTO _t_gho SELECT t.*, NULL FROM t";
const GHOST_SWAP: &str = "RENAME TABLE t TO _t_del, _t_gho TO t; DROP TABLE _t_del";
const ALLOW_UNIQUE: &str = "--no-check-unique-key-change";
const DROP_SWAP: &str = "--alter-foreign-keys-method=drop_swap";

const CASES: &[Case] = &[
    ("lost_foreign_keys", &[Sql(CHILD), Ghost(GHOST_SWAP), Sql("DELETE FROM p WHERE id = 1")]),
    ("renamed_foreign_keys", &[
        Sql(CHILD),
        Tool("ADD x INT", &[]),
        Sql("DELETE FROM p WHERE id = 1; ALTER TABLE t DROP FOREIGN KEY _fk; DELETE FROM p WHERE id = 2"),
        Tool("DROP x", &[]),
    ]),
    ("dropped_foreign_key", &[Sql(CHILD), Tool("DROP FOREIGN KEY _fk", &[]), Sql("DELETE FROM p WHERE id = 1")]),
    ("renamed_checks", &[
        Sql(CHECKED),
        Tool("ADD x INT", &[]),
        SqlWithChecks("ALTER TABLE t DROP CONSTRAINT _small; UPDATE t SET v = 10"),
        Tool("DROP x", &[]),
    ]),
    ("copied_checks", &[Sql(CHECKED), Ghost(GHOST_SWAP)]),
    ("rebuilt_constraints", &[
        Sql(PARENT),
        Tool("ADD x INT", &["--alter-foreign-keys-method=rebuild_constraints"]),
        Sql("DELETE FROM t WHERE id = 1"),
    ]),
    // The child of the skipped duplicate stays.
    ("drop_swap", &[Sql(PARENT), DropSwap("ADD UNIQUE (v)"), Sql("DELETE FROM t WHERE id = 1")]),
    ("two_steps", &[
        Sql(PLAIN),
        Ghost("ALTER TABLE t RENAME _t_del; ALTER TABLE _t_gho RENAME t; DROP TABLE _t_del; UPDATE t SET added = id"),
    ]),
    ("null_to_not_null", &[
        Sql("CREATE TABLE t (id INT PRIMARY KEY, n INT DEFAULT 3, s VARCHAR(9)); INSERT INTO t VALUES (1, NULL, 'a'), (2, 2, NULL)"),
        Tool("MODIFY n INT NOT NULL DEFAULT 7, MODIFY s VARCHAR(9) NOT NULL", &["--null-to-not-null"]),
    ]),
    ("duplicates", &[
        Sql("CREATE TABLE t (a INT, b INT, s VARCHAR(9), n INT, PRIMARY KEY (a, b));
            INSERT INTO t VALUES (2, 1, 'abc', 1), (1, 9, 'ABd', 1), (1, 8, 'abe', 1), (3, 1, 'ab', 2), (4, 1, 'x', NULL),
                (4, 2, 'x', NULL), (5, 2, 'y', 1), (6, 1, 'y', 1)"),
        Tool("ADD UNIQUE (s(2), n)", &[ALLOW_UNIQUE]),
    ]),
    // The tool creates the shadow table from the server's spelling of this definition.
    ("spellings", &[
        Sql("CREATE TABLE t (id SERIAL PRIMARY KEY, a BOOL DEFAULT TRUE, b DECIMAL(5,2) DEFAULT 1.5, c BIT(2) DEFAULT 1,
                d DATETIME DEFAULT NOW() ON UPDATE NOW(), e ENUM('x') NOT NULL, f CHAR(5) BINARY DEFAULT 'it''s', g JSON,
                h TIMESTAMP, i TEXT, k INT AS (a + 1), l VARCHAR(5) CHARSET utf8 DEFAULT 5, KEY (f(5)), KEY (b DESC), KEY (i(3)))"),
        Tool("ADD x INT", &[]),
    ]),
];

/// The cases in which only the source's rows can give the target the same values.
const CASES_WITH_NEW_VALUES: &[Case] = &[(
    "clock_default",
    &[
        Sql(PLAIN),
        Tool(
            "ADD created DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP, ADD exact DATETIME(6) DEFAULT NOW(6)",
            &[],
        ),
    ],
)];

async fn run_sql(server: &Database, schema: &str, sql: &str) -> Result<()> {
    let script = format!("CREATE DATABASE IF NOT EXISTS {schema}; USE {schema}; {sql}");
    server.run(&Vec::from_iter(script.split(';'))).await
}

async fn run_action(source: &Database, schema: &str, action: &Action) -> Result<()> {
    match action {
        SqlWithChecks(_) if source.server() == Server::MySql57 => Ok(()),
        Sql(sql) | SqlWithChecks(sql) => run_sql(source, schema, sql).await,
        Tool(alter, flags) => run_tool(source, schema, alter, flags).await,
        DropSwap(alter) if source.server() == Server::MySql57 => {
            run_tool(source, schema, alter, &[DROP_SWAP, ALLOW_UNIQUE]).await
        }
        DropSwap(alter) => {
            let statements = format!(
                "CREATE TABLE _t_new LIKE t; ALTER TABLE _t_new {alter}; INSERT IGNORE INTO _t_new SELECT * FROM t;
                 SET foreign_key_checks = 0; DROP TABLE IF EXISTS t; RENAME TABLE _t_new TO t"
            );
            run_sql(source, schema, &statements).await
        }
        Ghost(swap) => run_sql(source, schema, &format!("{GHOST_COPY}; {swap}")).await,
    }
}

async fn wait_for_stop(leader: &Leader) -> Result<ProcessError> {
    let report = leader
        .wait_for_subtask("a stop", CATCH_UP_TIMEOUT * 2, |s| {
            s.stage() == Stage::Paused && !s.errors.is_empty()
        })
        .await?;
    Ok(report.errors[0].clone())
}

/// Waits for the target to catch up, and compares the rows, indexes and constraints of a database.
async fn ensure_equal(fixture: &WorkerFixture, schema: &str) -> Result<()> {
    fixture.wait_caught_up().await?;
    // The families name unnamed CHECK constraints differently, and only MariaDB has one for a JSON column.
    let is_same_family = fixture.source.flavor() == fixture.target.flavor();
    let names = if is_same_family { "." } else { "fk|small|large" };
    // Only MySQL creates a second index for `id SERIAL PRIMARY KEY`.
    let indexes = if is_same_family { "TRUE" } else { "INDEX_NAME <> 'id'" };
    let mut queries = vec![
        format!(
            "SELECT TABLE_NAME, INDEX_NAME, COLUMN_NAME, NON_UNIQUE FROM information_schema.STATISTICS \
             WHERE TABLE_SCHEMA = '{schema}' AND {indexes}"
        ),
        format!(
            "SELECT TABLE_NAME, CONSTRAINT_NAME FROM information_schema.TABLE_CONSTRAINTS \
             WHERE TABLE_SCHEMA = '{schema}' AND CONSTRAINT_NAME REGEXP '{names}'"
        ),
        format!(
            "SELECT CONSTRAINT_NAME, REFERENCED_TABLE_NAME, DELETE_RULE FROM information_schema.REFERENTIAL_CONSTRAINTS \
             WHERE CONSTRAINT_SCHEMA = '{schema}'"
        ),
    ];
    if is_same_family && fixture.source.server() != Server::MySql57 {
        queries.push(format!(
            "SELECT CONSTRAINT_NAME, CHECK_CLAUSE FROM information_schema.CHECK_CONSTRAINTS \
             WHERE CONSTRAINT_SCHEMA = '{schema}'"
        ));
    }
    for table in fixture.source.rows(&format!("SHOW TABLES FROM {schema}")).await? {
        queries.push(format!("SELECT * FROM {schema}.{}", table.trim_matches('\'')));
    }
    for query in queries {
        let source = fixture.source.rows(&query).await?;
        let target = fixture.target.rows(&query).await?;
        ensure!(source == target, "{query}\nsource: {source:?}\ntarget: {target:?}");
    }
    Ok(())
}

async fn start_task((source, target): (Server, Server), task_lines: &str) -> Result<(WorkerFixture, Leader)> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.set_rules("", task_lines);
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    Ok((fixture, leader))
}

/// Runs the cases under one task, whose file has the additional `task_lines`.
async fn run_cases(servers: (Server, Server), task_lines: &str, cases: &[Case]) -> Result<()> {
    let (fixture, leader) = start_task(servers, task_lines).await?;
    let mut failures = Vec::new();
    for (schema, actions) in cases {
        for (index, action) in actions.iter().enumerate() {
            let context = format!("action {index} of {schema}");
            run_action(&fixture.source, schema, action).await.context(context.clone())?;
            let comparing = async {
                if task_lines.contains(AUTO_REPAIR) {
                    fixture.wait_caught_up().await?;
                    leader.wait_until_healed().await?;
                }
                ensure_equal(&fixture, schema).await
            };
            tokio::select! {
                result = comparing => {
                    failures.extend(result.err().map(|error| format!("{context}: {error:#}")));
                }
                error = wait_for_stop(&leader) => bail!("{context}: {error:?}\n{}", failures.join("\n")),
            }
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

async fn run_with_shadow_tables(servers: (Server, Server)) -> Result<()> {
    let mut cases = [CASES_WITH_NEW_VALUES, CASES].concat();
    if servers.0.flavor() != servers.1.flavor() {
        // The target executes CREATE TABLE ... LIKE itself, and only MySQL renames the CHECK constraints in it.
        cases.retain(|(name, _)| *name != "copied_checks");
    }
    run_cases(servers, "online-ddl: false\n", &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replayed_from_mysql_80_to_84() -> Result<()> {
    run_cases(pairs::MYSQL_80_TO_84, "", CASES).await
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_tables_from_mariadb_to_mariadb() -> Result<()> {
    run_with_shadow_tables(pairs::MARIADB_TO_MARIADB).await
}

#[tokio::test(flavor = "multi_thread")]
async fn replayed_and_healed_from_mysql_57_to_80() -> Result<()> {
    run_cases(pairs::MYSQL_57_TO_80, &format!("{AUTO_REPAIR}\n"), &[CASES_WITH_NEW_VALUES, CASES].concat())
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replayed_swap_outdates_its_table() -> Result<()> {
    let (fixture, leader) = start_task(pairs::MARIADB_TO_MARIADB, "").await?;
    let (schema, actions) = &CASES_WITH_NEW_VALUES[0];
    for action in *actions {
        run_action(&fixture.source, schema, action).await?;
    }
    let is_outdated = |report: &dm_proto::worker::SubtaskReport| {
        report
            .findings
            .iter()
            .any(|finding| finding.code == 51113 && finding.message.contains("online schema change"))
    };
    leader
        .wait_for_subtask("the finding", crate::harness::fixture::CATCH_UP_TIMEOUT, is_outdated)
        .await
        .map(drop)
}

/// Expects a stop with this message, runs `fix` on the target as the advice asks, and resumes the task.
async fn fix_and_resume(fixture: &WorkerFixture, leader: &Leader, message: &str, fix: &str) -> Result<()> {
    let error = wait_for_stop(leader).await?;
    ensure!(error.message.contains(message) && error.workaround.contains("resume-task"), "{error:?}");
    fixture.target.run(&[fix]).await?;
    fixture.resume(leader).await?;
    leader.wait_for_subtask("the task resumes", CATCH_UP_TIMEOUT, |s| s.errors.is_empty()).await?;
    fixture.wait_caught_up().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unsafe_swaps_stop_with_advice() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    fixture.set_rules(
        "    filter-rules: [keep]\n",
        "filters:\n  keep: {schema-pattern: archive, events: [delete], action: Ignore}\n",
    );
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    let source = &fixture.source;

    let copy =
        "CREATE TABLE _t_gho (id INT PRIMARY KEY, v INT DEFAULT 3, KEY k (v)); ALTER TABLE _t_gho ADD w INT;
        INSERT INTO _t_gho SELECT id, v, NULL FROM t";
    run_sql(source, "other", &format!("{PLAIN}; {copy}; {GHOST_SWAP}")).await?;
    let fix = "ALTER TABLE other.t ALTER v SET DEFAULT 3, ADD KEY k (v)";
    fix_and_resume(&fixture, &leader, "DEFAULT 3 for column `v`; index `k` on (v)", fix).await?;
    ensure_equal(&fixture, "other").await?;

    run_sql(source, "archive", PLAIN).await?;
    run_tool(source, "archive", "ADD UNIQUE (v)", &[ALLOW_UNIQUE]).await?;
    fix_and_resume(&fixture, &leader, "the task's filters", "DELETE FROM archive.t WHERE id = 2").await?;
    ensure_equal(&fixture, "archive").await?;

    // These values become duplicates only through the conversion, so the target rejects the statement.
    run_sql(
        source,
        "folded",
        "CREATE TABLE t (id INT PRIMARY KEY, v VARBINARY(9)); INSERT INTO t VALUES (1, 'a'), (2, 'A')",
    )
    .await?;
    run_tool(source, "folded", "MODIFY v VARCHAR(9), ADD UNIQUE (v)", &[ALLOW_UNIQUE]).await?;
    fix_and_resume(&fixture, &leader, "ADD UNIQUE", "DELETE FROM folded.t WHERE id = 2").await?;
    ensure_equal(&fixture, "folded").await?;

    // The source really drops the table. The task reads the DROP only after the statements that follow it.
    for (schema, next) in [("idle", "DO 0"), ("cleaned", "DROP TABLE _t_gho"), ("restored", PLAIN)] {
        fixture.pause(&leader).await?;
        run_sql(source, schema, &format!("{PLAIN}; {GHOST_COPY}; DROP TABLE t; {next}")).await?;
        fixture.resume(&leader).await?;
        fix_and_resume(&fixture, &leader, "has not taken its name", &format!("DROP TABLE {schema}.t"))
            .await?;
        run_sql(source, schema, "DROP TABLE IF EXISTS _t_gho").await?;
        ensure_equal(&fixture, schema).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn additions_to_a_loaded_table_are_kept() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    fixture.load_first();
    run_sql(&fixture.source, "shop", &format!("{CHILD}; INSERT INTO p VALUES (4)")).await?;
    let _leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    fixture.wait_caught_up().await?;
    let add = "ALTER TABLE t ADD CONSTRAINT own FOREIGN KEY (id) REFERENCES p (id), ADD CONSTRAINT positive CHECK (id > 0),
        ADD KEY pair (id, b)";
    run_sql(&fixture.target, "shop", add).await?;
    run_tool(&fixture.source, "shop", "ADD x INT", &[]).await?;
    run_action(&fixture.source, "shop", &Ghost(GHOST_SWAP)).await?;
    fixture.wait_caught_up().await?;
    run_sql(
        &fixture.target,
        "shop",
        "ALTER TABLE t DROP FOREIGN KEY own, DROP CONSTRAINT positive, DROP KEY pair",
    )
    .await?;
    ensure_equal(&fixture, "shop").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_from_before_the_load_is_not_deleted() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    fixture.load_first();
    run_sql(&fixture.source, "shop", PLAIN).await?;
    run_sql(&fixture.target, "shop", &PLAIN.replace("(1, 5), (2, 5)", "(9, 5)")).await?;
    let leader = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    run_tool(&fixture.source, "shop", "ADD UNIQUE (v)", &[ALLOW_UNIQUE]).await?;
    fix_and_resume(&fixture, &leader, "when it was loaded", "DELETE FROM shop.t WHERE id > 1").await?;
    ensure_equal(&fixture, "shop").await
}

/// Kills the worker around each of the `statements` that the target executes for a change.
async fn kill_at_every_statement(
    (source, target): (Server, Server),
    setup: &str,
    change: Action,
    statements: usize,
) -> Result<()> {
    let mut fixture = WorkerFixture::start(source, target, true).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    let mut epoch = 1;
    let mut leader = fixture.start_sync(epoch, epoch, MetaStage::MetaNone).await?;
    for point in ["after_statement", "after_done"] {
        run_sql(&fixture.source, point, setup).await?;
        fixture.wait_caught_up().await?;
        fixture.hold(point)?;
        run_action(&fixture.source, point, &change).await?;
        for remaining in (0..statements).rev() {
            fixture.kill_at(point).await?;
            drop(leader);
            if remaining > 0 {
                fixture.hold(point)?;
            }
            epoch += 1;
            leader = fixture.start_sync(epoch, epoch, MetaStage::MetaCreated).await?;
        }
        ensure_equal(&fixture, point).await.context(point)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_at_every_preparation() -> Result<()> {
    let setup = format!("{CHILD}; ALTER TABLE t ADD CONSTRAINT small CHECK (id < 9)");
    let change =
        Tool("ADD UNIQUE pair (b, a), DROP FOREIGN KEY _fk, DROP CONSTRAINT _small", &[ALLOW_UNIQUE]);
    kill_at_every_statement(pairs::MARIADB_TO_MARIADB, &setup, change, 5).await
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_during_a_drop_swap() -> Result<()> {
    kill_at_every_statement(pairs::MYSQL_57_TO_80, PARENT, DropSwap("ADD UNIQUE (v)"), 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partly_loaded_table_survives_a_drop_swap() -> Result<()> {
    let mut fixture = load_fixture(Flavor::MariaDb, true, 33000, 10).await?;
    interrupt_load(&mut fixture).await?;
    let swap = "CREATE TABLE _k_new LIKE k; ALTER TABLE _k_new ADD UNIQUE (v(504));
        INSERT IGNORE INTO _k_new SELECT * FROM k; DROP TABLE k; RENAME TABLE _k_new TO k";
    run_sql(&fixture.source, "shop", swap).await?;
    fixture.start_worker()?;
    let leader = assign_task(&fixture, 2).await?;
    wait_for_sync_unit(&leader).await?;
    ensure_equal(&fixture, "shop").await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn replayed_from_mysql_57_to_80() -> Result<()> {
        run_cases(pairs::MYSQL_57_TO_80, "", CASES).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replayed_from_mariadb_to_mariadb() -> Result<()> {
        run_cases(pairs::MARIADB_TO_MARIADB, "", CASES).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replayed_from_mysql_to_mariadb() -> Result<()> {
        run_cases(pairs::MYSQL_80_TO_MARIADB, "", CASES).await
    }

    /// These are the settings of `dmctl migrate`.
    #[tokio::test(flavor = "multi_thread")]
    async fn shadow_tables_with_healing_from_mysql_57_to_80() -> Result<()> {
        let lines = format!("online-ddl: false\n{AUTO_REPAIR}\n");
        run_cases(pairs::MYSQL_57_TO_80, &lines, &[CASES_WITH_NEW_VALUES, CASES].concat()).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shadow_tables_from_mysql_80_to_84() -> Result<()> {
        run_with_shadow_tables(pairs::MYSQL_80_TO_84).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shadow_tables_from_mariadb_to_mysql() -> Result<()> {
        run_with_shadow_tables(pairs::MARIADB_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shadow_tables_from_mysql_to_mariadb() -> Result<()> {
        run_with_shadow_tables(pairs::MYSQL_80_TO_MARIADB).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn shadow_tables_from_mysql_57_to_80() -> Result<()> {
        run_with_shadow_tables(pairs::MYSQL_57_TO_80).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replayed_from_mariadb_to_mysql() -> Result<()> {
        run_cases(pairs::MARIADB_TO_80, "", CASES).await
    }
}
