//! Definitions arrive exactly, with only the privileges that the checklist asks for.

use anyhow::{Result, bail, ensure};
use dm_tests::{Database, Migration, Pair, SourceFile, StandIn, Switch, TaskFile, pairs};
use dm_worker_objects::{Tolerance, Trigger, diff_objects, prepare_switch, read_event_states, read_triggers};
use mysql_async::prelude::Queryable as _;

use crate::commands::{ObjectCommands as _, SOURCES, TASK, TIMEOUT, parse_files, select, with_migration};

const ACCOUNT: [&str; 2] = ["CREATE USER 'a@pp'@'%'", "GRANT ALL ON shop.* TO 'a@pp'@'%'"];
const SCHEMA: [&[u8]; 17] = [
    b"USE shop",
    b"SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci",
    b"CREATE TABLE t (id INT PRIMARY KEY, note VARCHAR(40))",
    "CREATE DEFINER='a@pp'@'%' FUNCTION `f``;`(x INT) RETURNS TEXT DETERMINISTIC RETURN CONCAT('😀', x)".as_bytes(),
    b"CREATE DEFINER='a@pp'@'%' FUNCTION bytes() RETURNS BLOB NO SQL RETURN _binary'\xff\x80'",
    b"CREATE DEFINER='a@pp'@'%' VIEW z AS SELECT id, `f``;`(id) AS f FROM t WHERE id > 0 AND id < 9",
    b"CREATE ALGORITHM=MERGE DEFINER='a@pp'@'%' SQL SECURITY INVOKER VIEW a AS SELECT * FROM z WITH CHECK OPTION",
    b"CREATE DEFINER='a@pp'@'%' TRIGGER a_second BEFORE INSERT ON t FOR EACH ROW BEGIN SET NEW.note = CONCAT(NEW.note, '2'); END",
    b"SET NAMES latin1 COLLATE latin1_bin",
    b"SET sql_mode = 'PIPES_AS_CONCAT,ANSI_QUOTES,NO_BACKSLASH_ESCAPES', time_zone = '+03:00'",
    b"CREATE DEFINER='a@pp'@'%' TRIGGER shop.\"z_\xe9\" BEFORE INSERT ON shop.t FOR EACH ROW PRECEDES a_second \
      SET NEW.note = NEW.\"note\" || '\xe9\\' -- first",
    b"CREATE DEFINER='a@pp'@'%' PROCEDURE \"p\xe9\"() SQL SECURITY INVOKER COMMENT 'l''\xe9t\xe9\\' SELECT HEX('\xe9' || '\\')",
    b"CREATE DEFINER='a@pp'@'%' EVENT nightly ON SCHEDULE EVERY 1 DAY STARTS NOW() + INTERVAL 1 DAY COMMENT '\xe9' \
      DO DELETE FROM t WHERE note = '\xe9'",
    b"SET sql_mode = ''",
    b"CREATE DEFINER='a@pp'@'%' VIEW latin AS SELECT HEX('\xe9') AS `\xe9`",
    b"SET NAMES utf8mb4",
    b"INSERT INTO t VALUES (1, 'a')",
];
const TRIGGERS: &str = "SELECT TRIGGER_NAME, ACTION_ORDER, ACTION_STATEMENT, DEFINER, CHARACTER_SET_CLIENT, \
    COLLATION_CONNECTION, REPLACE(SQL_MODE, 'NO_AUTO_CREATE_USER,', '') FROM information_schema.TRIGGERS \
    WHERE TRIGGER_SCHEMA = 'shop' ORDER BY 1";
const EVENTS: &str = "SELECT EVENT_NAME, STATUS, DEFINER, TIME_ZONE, STARTS, SQL_MODE, EVENT_COMMENT, \
    CHARACTER_SET_CLIENT, COLLATION_CONNECTION FROM information_schema.EVENTS";
const VIEWS_AND_ROUTINES: [&str; 4] = [
    "SELECT a.*, `é`, HEX(shop.bytes()) FROM shop.a, shop.latin",
    "CALL shop.`pé`()",
    "SELECT TABLE_NAME, CHECK_OPTION, DEFINER, SECURITY_TYPE, COLLATION_CONNECTION FROM information_schema.VIEWS \
     WHERE TABLE_SCHEMA = 'shop' ORDER BY 1",
    "SELECT ROUTINE_NAME, DEFINER, SECURITY_TYPE, IS_DETERMINISTIC, SQL_DATA_ACCESS, ROUTINE_COMMENT, \
     COLLATION_CONNECTION, REPLACE(SQL_MODE, 'NO_AUTO_CREATE_USER,', '') FROM information_schema.ROUTINES \
     WHERE ROUTINE_SCHEMA = 'shop' ORDER BY 1",
];

#[tokio::test]
async fn mysql_57_to_84() -> Result<()> {
    migrate_and_reverse(pairs::MYSQL_57_TO_84).await
}

async fn migrate_and_reverse(pair: Pair) -> Result<()> {
    with_migration(pair, 1, async |m| {
        let source = &m.source;
        source.run(&ACCOUNT).await?;
        let mut conn = source.conn().await?;
        for sql in SCHEMA {
            conn.query_drop(sql).await?;
        }
        m.start_task().await?;
        m.wait_findings(&["SHOW VIEW", "mysql.proc"]).await?;
        follow_advice(m).await?;
        m.wait_findings(&[]).await?;
        for sql in VIEWS_AND_ROUTINES {
            m.assert_target(sql, &select(source, sql).await?).await?;
        }
        m.assert_target(EVENTS, "").await?;
        assert_eq!(m.diff(&[]).await?, "6");
        Box::pin(switch(m)).await?;
        Box::pin(reverse(m)).await
    })
    .await
}

/// Runs the checklist's statements until it asks for no further privilege, and then creates the definer.
async fn follow_advice(m: &Migration) -> Result<()> {
    let (source, target) = (&m.source, &m.target);
    for _ in 0..3 {
        let (privileges, others): (Vec<_>, Vec<_>) =
            m.blockers().await?.into_iter().partition(|line| line.name == "privileges");
        if privileges.is_empty() {
            ensure!(others.iter().any(|line| line.message.ends_with("objects: `a@pp`@`%`")), "{others:?}");
            return target.run(&ACCOUNT).await;
        }
        for line in privileges {
            let server = if line.advice.contains("source") { source } else { target };
            server.run(&Vec::from_iter(line.statements.iter().map(String::as_str))).await?;
        }
    }
    bail!("the advice does not work: {:?}", m.blockers().await?)
}

/// Performs the steps of a switch that concern objects.
async fn switch(m: &Migration) -> Result<()> {
    let ((config, subtask), source, target) = (m.configs()?, &m.source, &m.target);
    assert_eq!(m.blockers().await?, []);
    let triggers = prepare_switch(&config, &subtask, &[], Tolerance::Nothing).await?.triggers;
    m.change(&["INSERT INTO t VALUES (2, 'b')"]).await?;
    m.wait_findings(&[]).await?;
    m.assert_target(TRIGGERS, "").await?;
    m.assert_target(EVENTS, &select(source, EVENTS).await?.replace("ENABLED", "DISABLED")).await?;
    assert_eq!(diff_objects(&config, &subtask, true).await?.1.len(), 2);
    m.command(&["stop-task", TASK]).await?;

    create_triggers(target, &triggers).await?;
    let mut conn = target.conn().await?;
    for event in read_event_states(&mut conn, &["shop".to_owned()].into()).await? {
        for sql in event.alter_sql(true) {
            conn.query_drop(sql).await?;
        }
    }
    conn.query_drop("INSERT INTO shop.t VALUES (3, 'ü')").await?;
    m.assert_target("SELECT note FROM shop.t ORDER BY id", r"aé\2; bé\2; üé\2").await?;
    for sql in [TRIGGERS, EVENTS] {
        m.assert_target(sql, &select(source, sql).await?).await?;
    }
    assert_eq!(diff_objects(&config, &subtask, true).await?, (9, Vec::new()));
    Ok(())
}

async fn create_triggers(server: &Database, triggers: &[Trigger]) -> Result<()> {
    const SESSION: &str = "SELECT CONCAT(@@sql_mode, @@character_set_client, @@collation_connection)";
    let mut conn = server.conn().await?;
    let before: Vec<String> = conn.query(SESSION).await?;
    for trigger in triggers {
        trigger.create(&mut conn).await?;
        ensure!(trigger.create(&mut conn).await.is_err(), "the error for a duplicate trigger is lost");
    }
    assert_eq!(conn.query::<String, _>(SESSION).await?, before);
    Ok(())
}

/// The opposite direction keeps the originals until they change, and saved triggers can be restored.
async fn reverse(m: &Migration) -> Result<()> {
    const CREATED: &str = "SHOW GLOBAL STATUS WHERE Variable_name IN \
        ('Com_create_view', 'Com_create_function', 'Com_create_procedure', 'Com_create_event')";
    let (old, new) = (&m.source, &m.target);
    for server in [old, new] {
        server.run(&["GRANT ALL ON *.* TO dm_source, dm_target WITH GRANT OPTION"]).await?;
    }
    let (originals, created) = (select(old, TRIGGERS).await?, select(old, CREATED).await?);
    let saved =
        serde_json::to_string(&read_triggers(&mut old.conn().await?, &["shop".to_owned()].into()).await?)?;
    old.run(&["CREATE DATABASE dm_meta", "DROP TRIGGER shop.a_second", "DROP TRIGGER shop.`z_é`"]).await?;
    new.run(&["DROP VIEW shop.latin"]).await?;
    let task = TaskFile { extra: m.task.extra.clone(), ..TaskFile::new("back", "new", old, &["shop"]) };
    let (config, subtask) = parse_files(&SourceFile::new("new", new), &task)?;
    assert_eq!(prepare_switch(&config, &subtask, &[], Tolerance::Nothing).await?.triggers.len(), 2);
    assert_eq!(select(old, CREATED).await?, created);
    assert_eq!(select(old, "SHOW TABLES FROM shop").await?, "a; t; z");

    new.run(&["ALTER DEFINER='a@pp'@'%' VIEW shop.a AS SELECT 'x' COLLATE utf8mb4_0900_ai_ci AS c"]).await?;
    prepare_switch(&config, &subtask, &[], Tolerance::Nothing).await?;
    assert_eq!(select(old, "SELECT c FROM shop.a").await?, "x");
    create_triggers(old, &serde_json::from_str::<Vec<Trigger>>(&saved)?).await?;
    assert_eq!(select(old, TRIGGERS).await?, originals);
    Ok(())
}

#[tokio::test]
async fn a_full_load_ends_with_objects_accounts_and_statistics() -> Result<()> {
    with_migration(pairs::MYSQL_80_TO_84, 1, async |m| {
        m.grant_everything().await?;
        m.task.mode = "full".to_owned();
        m.task.extra = vec!["objects: [views, accounts]".to_owned()];
        let schema = [
            "USE shop",
            "CREATE TABLE t (id INT PRIMARY KEY, n INT) STATS_AUTO_RECALC = 0",
            "INSERT INTO t VALUES (1, 1), (2, 1), (3, 2)",
            "ANALYZE TABLE t UPDATE HISTOGRAM ON n WITH 7 BUCKETS",
            "CREATE DEFINER='a@pp'@'%' VIEW v (total) AS WITH c AS (SELECT n FROM t) SELECT SUM(n) FROM c",
            "CREATE USER reader",
            "GRANT SELECT ON shop.v TO reader",
            "CREATE PROCEDURE p() DO 1",
            "CREATE TRIGGER audit AFTER INSERT ON t FOR EACH ROW DO 1",
        ];
        m.source.run(&[&ACCOUNT[..], &schema].concat()).await?;
        m.cluster.start_task(&m.task).await?;
        m.cluster.wait_subtask(TIMEOUT, (TASK, SOURCES[0]), ("Finished", "Load")).await?;
        m.assert_target("SELECT total FROM shop.v", "4").await?;
        m.assert_target("SELECT Table_name FROM mysql.tables_priv WHERE User = 'reader'", "v").await?;
        m.assert_target("SELECT n_rows FROM mysql.innodb_table_stats WHERE database_name = 'shop'", "3")
            .await?;
        let histograms = "SELECT COLUMN_NAME, HISTOGRAM->'$.\"number-of-buckets-specified\"' \
            FROM information_schema.COLUMN_STATISTICS";
        m.assert_target(histograms, "n 7").await?;

        let blockers = Vec::from_iter(m.blockers().await?.into_iter().map(|line| line.message));
        assert_eq!(blockers, ["the target lacks these triggers: `shop`.`audit`"]);
        m.task.extra.push("ignore-checking-items: [other_objects]".to_owned());
        assert_eq!(m.blockers().await?, []);
        Ok(())
    })
    .await
}

#[tokio::test]
async fn views_are_checked_and_reach_the_tidb_stand_in() -> Result<()> {
    with_migration(pairs::MARIADB_TO_80, 1, async |m| {
        let tidb = StandIn::start(m.target.port(), &Switch::tidb_8()).await?;
        m.task.target_port = tidb.port();
        let schema = [
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE VIEW shop.v AS SELECT COUNT(*) AS n FROM shop.t",
        ];
        m.source.run(&schema).await?;
        let file = m.cluster.write("checked.yaml", &m.task.yaml())?;
        let check = m.cluster.dmctl(&["check-task", &file.display().to_string()]).await?.stdout;
        ensure!(check.contains("SHOW VIEW ON `shop`.*") && !check.contains("not migrated"), "{check}");
        m.grant_everything().await?;
        m.start_task().await?;
        m.wait_findings(&[]).await?;
        m.assert_target("SELECT n FROM shop.v", "0").await
    })
    .await
}

/// TiDB parses a whole request before it runs any of it.
#[tokio::test]
async fn a_syntax_error_on_tidb_names_its_view_and_spares_the_others() -> Result<()> {
    with_migration(pairs::MARIADB_TO_80, 1, async |m| {
        let tidb = StandIn::start(m.target.port(), &Switch::tidb_8()).await?;
        m.task.target_port = tidb.port();
        m.grant_everything().await?;
        m.source.run(&["CREATE TABLE shop.t (id INT PRIMARY KEY)"]).await?;
        let rejected = "(SELECT id FROM shop.t ORDER BY id FETCH FIRST 1 ROWS WITH TIES)";
        for (name, value) in
            [("a", "1"), ("b", "2"), ("c_bad", rejected), ("d", "3"), ("e_bad", rejected), ("f", "4")]
        {
            m.source.run(&[&format!("CREATE VIEW shop.{name} AS SELECT {value} AS n")]).await?;
        }
        let errors = ["c_bad", "e_bad"].map(|name| format!("rejects view `shop`.`{name}`: Error 1064"));

        let file = m.cluster.write("checked.yaml", &m.task.yaml())?;
        let check = m.cluster.dmctl(&["check-task", &file.display().to_string()]).await?.stdout;
        ensure!(errors.iter().all(|error| check.contains(error)), "{check}");

        m.start_task().await?;
        m.wait_findings(&[&errors[0], &errors[1]]).await?;
        m.assert_target("SELECT * FROM shop.a, shop.b, shop.d, shop.f", "1 2 3 4").await
    })
    .await
}

/// MySQL 8.0 omits the session's default database from the names in a view.
#[tokio::test]
async fn views_on_system_databases_are_equal() -> Result<()> {
    with_migration(pairs::MYSQL_57_TO_80, 1, async |m| {
        m.grant_everything().await?;
        let schema = [
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "CREATE VIEW shop.names AS SELECT table_name FROM information_schema.tables WHERE table_schema = 'shop'",
            "CREATE VIEW shop.engines AS SELECT e.engine FROM information_schema.ENGINES e JOIN shop.t",
            "CREATE VIEW shop.zones AS SELECT name FROM mysql.time_zone_name",
        ];
        m.source.run(&schema).await?;
        m.start_task().await?;
        m.wait_findings(&[]).await?;
        assert_eq!(m.diff(&[]).await?, "3");
        m.change(&["DROP VIEW zones", "ALTER VIEW names AS SELECT column_name FROM information_schema.columns"]).await?;
        assert_eq!(m.diff(&[]).await?, "2");
        m.target.run(&["ALTER VIEW shop.names AS SELECT column_name FROM information_schema.statistics"]).await?;
        assert_eq!(m.diff(&[]).await?, "2; shop.names different");
        Ok(())
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test]
    async fn mariadb_to_mysql_80() -> Result<()> {
        migrate_and_reverse(pairs::MARIADB_TO_80).await
    }
}
