//! Healing drops a table only if its definition is as the worker has left it, and no other task has written to it.
use anyhow::Result;
use dm_proto::worker::MetaStage;
use dm_tests::pairs;

use crate::{
    fixture::query_rows,
    healing::{HealingTask, REJECTED},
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
            let create = query_rows(&task.fixture.target, "SHOW CREATE TABLE shop.texts").await?.concat();
            assert!(create.contains(trace) && create.contains(column), "{create}");
            assert_eq!(task.remedies().await?, [0, 0]);
            task.restart_worker().await?;
        }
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
    let meta_tables = query_rows(&task.fixture.target, "SHOW TABLES FROM dm_meta").await?;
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
