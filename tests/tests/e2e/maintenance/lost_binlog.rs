//! The source has purged changes that a paused task still needs.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{FixtureOptions, pairs};

use super::{TASK, prepare, purge_binlog, wait_for_error};

#[tokio::test(flavor = "multi_thread")]
async fn the_advised_repair_replaces_a_reload() -> Result<()> {
    let (migration, _address) = prepare(FixtureOptions::between(pairs::MYSQL_80_TO_MARIADB, 1), &[]).await?;
    migration
        .run(async |m| {
            let rows = "INSERT INTO shop.keyed VALUES (1, 1), (2, 2), (3, 3)";
            m.source.run(&["CREATE TABLE shop.keyed (id INT PRIMARY KEY, v INT)", rows]).await?;
            m.start_task().await?;
            m.command(&["pause-task", TASK]).await?;
            let lost_changes = [
                "DELETE FROM shop.keyed WHERE id = 1",
                "UPDATE shop.keyed SET v = 20 WHERE id = 2",
                "INSERT INTO shop.keyed VALUES (4, 4)",
                "INSERT INTO shop.t VALUES (1)",
            ];
            m.source.run(&lost_changes).await?;
            purge_binlog(&m.source).await?;
            // A start time must be later than the second in which the oldest file begins.
            let purged_at: u64 = m.source.value("SELECT UNIX_TIMESTAMP()").await?;
            m.source
                .wait_for_row(&format!("SELECT 1 FROM DUAL WHERE UNIX_TIMESTAMP() > {purged_at}"))
                .await?;
            m.cluster.dmctl(&["resume-task", TASK]).await?;
            let error = wait_for_error(m, 51009).await?;
            let advice = error["Workaround"].as_str().unwrap_or_default();
            let start_time = advice.split([' ', '`']).find(|word| word.starts_with("--start-time="));
            let start_time = start_time.with_context(|| format!("no repair is offered: {advice}"))?;

            m.command(&["stop-task", TASK]).await?;
            "incremental".clone_into(&mut m.task.mode);
            let file = m.cluster.write("task.yaml", &m.task.yaml())?.display().to_string();
            m.command(&["start-task", &file, "--remove-meta", start_time]).await?;
            m.source.run(&["UPDATE shop.keyed SET v = v + 1"]).await?;
            m.wait_replicated().await?;
            let repair = m.cluster.dmctl(&["diff", TASK, "--repair", "--yes"]).await?;

            ensure!(repair.code == 0, "{repair:?}");
            m.assert_same_data().await
        })
        .await
}
