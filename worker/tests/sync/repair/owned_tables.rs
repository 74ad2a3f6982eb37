//! Healing drops a table only if its definition is as the worker has left it, and no other task has written to it.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::{Server, pairs};

use crate::{
    full_copy::load_resume::assign_task,
    harness::fixture::WorkerFixture,
    repair::healing::{AUTO_REPAIR, HealingTask, REJECTED},
};

const TEXTS: [&str; 2] = [
    "CREATE TABLE shop.texts (id INT PRIMARY KEY, title VARCHAR(50), KEY title (title)) DEFAULT CHARSET utf8mb4",
    "INSERT INTO shop.texts VALUES (1, 'one')",
];

#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_the_target_survives_the_sources_ddl() -> Result<()> {
    for (change, trace) in [
        ("ADD FULLTEXT KEY search (title)", "FULLTEXT KEY `search`"),
        ("DEFAULT COLLATE utf8mb4_czech_ci", "COLLATE=utf8mb4_czech_ci"),
    ] {
        let mut task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &TEXTS, &[]).await?;
        task.fixture.target.run(&[&format!("ALTER TABLE shop.texts {change}")]).await?;
        // The mark outlasts the worker's own statement, and the worker.
        for column in ["first", "second"] {
            task.source(&[&format!("ALTER TABLE shop.texts ADD {column} INT")]).await?;
            let report = task.settle().await?;
            assert!(report.errors.is_empty(), "{report:?}");
            let create = task.fixture.target.rows("SHOW CREATE TABLE shop.texts").await?.concat();
            assert!(create.contains(trace) && create.contains(column), "{create}");
            assert_eq!(task.remedies().await?, [0, 0]);
            task.restart_worker().await?;
        }
    }
    Ok(())
}

/// A statement that waits for the user's long ALTER TABLE runs directly after it, and one result shows both.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_the_target_survives_a_concurrent_statement_of_the_worker() -> Result<()> {
    let task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &TEXTS, &[]).await?;
    for (statement, name, change, trace) in [
        ("ADD KEY (title, id)", "copy", "ADD FULLTEXT KEY (title)", "FULLTEXT KEY"),
        ("MODIFY title VARCHAR(60)", "copy", "ADD own INT", "`own`"),
        ("ADD n INT", "copy", "DEFAULT COLLATE utf8mb4_czech_ci", "COLLATE=utf8mb4_czech_ci"),
        ("RENAME shop.renamed", "renamed", "MODIFY title VARCHAR(99)", "varchar(99)"),
    ] {
        task.source(&["CREATE TABLE shop.copy LIKE shop.texts"]).await?;
        task.settle().await?;
        task.fixture.hold_task("before_ddl")?;
        task.source(&[&format!("ALTER TABLE shop.copy {statement}")]).await?;
        task.fixture.wait_until_held("before_ddl").await?;
        task.fixture.target.run(&[&format!("ALTER TABLE shop.copy {change}")]).await?;
        task.fixture.release("before_ddl")?;
        let report = task.settle().await?;
        assert!(report.errors.is_empty(), "{report:?}");
        let create = task.fixture.target.rows(&format!("SHOW CREATE TABLE shop.{name}")).await?.concat();
        assert!(create.contains(trace), "{change} during {statement}: {create}");
        task.source(&[&format!("DROP TABLE shop.{name}")]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_on_the_target_survives_the_build_of_deferred_indexes() -> Result<()> {
    let mut fixture = WorkerFixture::start(Server::MariaDb, Server::MariaDb, true).await?;
    fixture.worker().kill9()?;
    fixture.enable_failpoints = true;
    fixture.start_worker()?;
    fixture.load_first();
    fixture.add_rules("", &format!("{AUTO_REPAIR}\n"));
    let rows = "INSERT INTO shop.texts SELECT seq, MD5(seq) FROM shop.seq_1_to_50000";
    fixture.source.run(&["CREATE DATABASE shop", TEXTS[0], rows, "ANALYZE TABLE shop.texts"]).await?;
    fixture.hold_all("before_chunk")?;
    let leader = assign_task(&fixture, 1).await?;
    fixture.wait_until_held("before_chunk").await?;
    fixture.hold_task("before_ddl")?;
    fixture.release("before_chunk")?;
    fixture.wait_until_held("before_ddl").await?;
    let show_create =
        async || anyhow::Ok(fixture.target.rows("SHOW CREATE TABLE shop.texts").await?.concat());
    assert!(!show_create().await?.contains("KEY `title`"));
    fixture.target.run(&["ALTER TABLE shop.texts ADD KEY reports (id, title)"]).await?;
    fixture.release("before_ddl")?;
    leader.wait_until_healed().await?;

    fixture.source.run(&["ALTER TABLE shop.texts ADD n INT"]).await?;
    fixture.wait_caught_up().await?;
    leader.wait_until_healed().await?;
    let create = show_create().await?;
    assert!(create.contains("KEY `title`") && create.contains("KEY `reports`"), "{create}");
    Ok(())
}

/// Without a key, a repair can only delete a row and insert the source's.
#[tokio::test(flavor = "multi_thread")]
async fn a_repair_keeps_the_values_of_the_users_column() -> Result<()> {
    let task = HealingTask::start(pairs::MARIADB_TO_MARIADB, &[], &[]).await?;
    for (table, different) in [("shop.t", 0), ("shop.keyless", 1)] {
        let own = format!("ALTER TABLE {table} ADD own INT; UPDATE {table} SET own = 7");
        task.fixture.target.run(&[&own]).await?;
        task.source(&[&format!("ALTER TABLE {table} ADD token CHAR(36) DEFAULT (UUID())")]).await?;
        let report = task.settle().await?;
        assert_eq!(task.fixture.target.rows(&format!("SELECT own FROM {table}")).await?, ["'7'"; 3]);
        let named = report.findings.iter().filter(|finding| finding.message.contains("column `own`"));
        assert_eq!((named.count(), task.remedies().await?), (different, [1, 0]), "{report:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_heals_again_when_the_users_change_is_gone() -> Result<()> {
    let task = HealingTask::start(pairs::MARIADB_TO_80, &[], &[]).await?;
    task.fixture.target.run(&["ALTER TABLE shop.t ADD KEY reports (v, id)"]).await?;
    task.source(&["ALTER TABLE shop.t ADD first INT"]).await?;
    task.settle().await?;
    task.fixture.target.run(&["ALTER TABLE shop.t DROP KEY reports"]).await?;
    task.source(&["ALTER TABLE shop.t ADD note INT"]).await?;
    task.assert_healed().await?;
    task.source(&[REJECTED]).await?;
    task.assert_healed().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_were_dropped_after_a_rehearsal_heal() -> Result<()> {
    let mut task = HealingTask::start(pairs::MARIADB_TO_80, &[], &[]).await?;
    task.fixture.worker().kill9()?;
    // The first run becomes a rehearsal under another name.
    let meta_tables = task.fixture.target.rows("SHOW TABLES FROM dm_meta").await?;
    for suffix in meta_tables.iter().filter_map(|name| name.trim_matches('\'').strip_prefix("t1_")) {
        task.fixture
            .target
            .run(&[&format!("RENAME TABLE dm_meta.t1_{suffix} TO dm_meta.rehearsal_{suffix}")])
            .await?;
    }
    task.fixture.target.run(&["DROP DATABASE shop", "DROP DATABASE marker"]).await?;
    task.fixture.start_worker()?;
    task.leader = task.fixture.start_sync(2, 2, MetaStage::MetaNone).await?;
    task.settle().await?;
    task.source(&[REJECTED]).await?;
    task.assert_healed().await?;
    assert_eq!(task.remedies().await?, [0, 1]);
    Ok(())
}
