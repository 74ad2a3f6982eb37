//! Tests `dmctl diff --repair`.

use anyhow::{Result, ensure};
use dm_tests::pairs;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::commands::{DiffCommands as _, TASK, any_servers, between, with_migration};
use super::sql::{count, execute, fill, keyed, sorted_rows};
use super::writers::{commit, connect, finish_writers, start_writers};

#[tokio::test]
async fn unique_values_that_are_swapped_between_distant_rows_are_repaired() -> Result<()> {
    with_migration(any_servers(), async |m| {
        let script = "ALTER TABLE t MODIFY v INT NOT NULL, ADD UNIQUE (v);
                      CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id) ON DELETE CASCADE);
                      INSERT INTO child VALUES (1), (60000)";
        execute(&m.source, &(keyed("t", 60_000) + script)).await?;
        m.start_task().await?;
        // The extra row at the end also holds the unique value of the missing row at the start.
        let swap = "UPDATE t SET v = 0 WHERE id = 1; UPDATE t SET v = 1 WHERE id = 60000;
                    UPDATE t SET v = 60000 WHERE id = 1; UPDATE t SET id = 70000 WHERE id = 2";
        let damage = [("t", [1, 1, 2])];
        execute(&m.target, swap).await?;
        m.diff(&[]).await?.assert_damage(&damage)?;
        let report = m.repair().await?;
        report.assert_equal()?;
        report.assert_field("child", "repaired", 0)?;
        m.assert_same_data().await?;

        execute(&m.target, swap).await?;
        m.apply_script(&m.write_script("swap", &damage).await?).await?;
        m.assert_same_data().await
    })
    .await
}

#[tokio::test]
async fn a_repair_restores_the_rows_of_a_skipped_transaction() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &[keyed("t", 10), keyed("other", 10)].concat()).await?;
        m.start_task().await?;
        execute(&m.target, "INSERT INTO t VALUES (11, 0)").await?;
        let transaction = "BEGIN; INSERT INTO t VALUES (11, 11), (12, 12); DELETE FROM other WHERE id = 1;
                           UPDATE other SET v = 0 WHERE id = 2; COMMIT";
        execute(&m.source, transaction).await?;
        m.wait_task_stage("Paused").await?;
        let skipped = m.cluster.dmctl(&["binlog", "skip", TASK]).await?.success()?;
        m.wait_synced().await?;
        let status = m.cluster.dmctl(&["query-status", TASK]).await?.stdout;
        m.find_and_repair(&[("t", [1, 0, 1]), ("other", [0, 1, 1])]).await?;
        execute(&m.source, "UPDATE t SET v = v + 1").await?;
        m.wait_synced().await?;
        m.assert_same_data().await?;
        let messages = format!("{skipped}\n{status}");
        ensure!(messages.contains(&format!("diff {TASK}")), "nothing pointed to the diff: {messages}");
        Ok(())
    })
    .await
}

#[tokio::test]
async fn the_status_after_a_repair_includes_the_tables_that_are_still_not_equal() -> Result<()> {
    with_migration(any_servers(), async |m| {
        execute(&m.source, &["t", "narrow", "busy"].map(|table| keyed(table, 10)).concat()).await?;
        m.start_task().await?;
        execute(&m.target, "DELETE FROM t WHERE id = 1; ALTER TABLE narrow MODIFY v TINYINT").await?;
        let repaired = m.repair().await?;
        repaired.assert_field("t", "repaired", 1)?;
        ensure!(repaired.json["mode"] == "repair", "{repaired}");
        for report in [repaired, m.status().await?] {
            ensure!(report.code == 1 && report.names_in_state("different") == ["narrow"], "{report}");
        }

        m.command(&["pause-task", TASK]).await?;
        execute(&m.source, "DELETE FROM busy WHERE id = 1").await?;
        execute(&m.target, "DELETE FROM t WHERE id = 1; ALTER TABLE narrow MODIFY v INT").await?;
        for report in [m.repair().await?, m.status().await?] {
            ensure!(report.code == 2 && report.names_in_state("not-compared") == ["busy"], "{report}");
        }
        Ok(())
    })
    .await
}

mod heavy {
    use super::*;

    /// Rows are never inserted again and are rarely updated twice, so a stale write of a repair stays visible.
    fn update_and_delete(random: &mut StdRng, _: u64) -> String {
        let updated = random.random_range(1..10_000);
        let deleted = random.random_range(1..10_000);
        format!(
            "BEGIN; UPDATE t SET v = v + 1 WHERE id = {updated}; DELETE FROM t WHERE id = {deleted}; COMMIT"
        )
    }

    #[tokio::test]
    async fn a_repair_neither_overwrites_newer_changes_nor_revives_deleted_rows() -> Result<()> {
        with_migration(between(pairs::MYSQL_80_TO_MARIADB), async |m| {
            execute(&m.source, &keyed("t", 10_000)).await?;
            m.start_task().await?;
            let writers = start_writers(m, 1, &[update_and_delete, update_and_delete]).await?;
            let mut target = connect(&m.target).await?;
            for round in 0..3 {
                commit(&mut target, &format!("DELETE FROM t WHERE id % 3 = {round}")).await?;
                commit(&mut target, "UPDATE t SET v = -1").await?;
                let report = m.repair().await?;
                report.assert_equal()?;
                ensure!(report.json["repaired"].as_u64() > Some(0), "{report}");
                ensure!(count(&m.target, "t WHERE v = -1").await? == 0, "damaged rows remain: {report}");
                m.diff(&[]).await?.assert_equal()?;
            }
            finish_writers(m, writers).await.map(drop)
        })
        .await
    }
}

mod smoke {
    use super::*;

    #[tokio::test]
    async fn a_repair_needs_consent_and_changes_only_the_differing_rows() -> Result<()> {
        with_migration(any_servers(), async |m| {
            let child = "CREATE TABLE child (id INT PRIMARY KEY, parent INT, v INT,
                     changed TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP,
                     FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE);";
            // The source has an orphan, which a cascade from the target's extra parent would delete.
            let orphan = "SET foreign_key_checks = 0; UPDATE child SET parent = 500 WHERE id = 100";
            let rows = fill("child", 100, "n, n, n, '2020-01-01'");
            execute(&m.source, &[&keyed("parent", 100), child, &rows, orphan].concat()).await?;
            m.start_task().await?;
            let script = "UPDATE parent SET v = 0 WHERE id = 1; DELETE FROM parent WHERE id = 2;
                      INSERT INTO parent VALUES (500, 0); UPDATE child SET v = 0, changed = changed WHERE id = 3;
                      SET GLOBAL userstat = 1";
            execute(&m.target, script).await?;
            let changed_rows = "SELECT CONCAT(TABLE_NAME, ' ', ROWS_CHANGED) FROM information_schema.TABLE_STATISTICS \
                                WHERE TABLE_SCHEMA = 'shop' AND ROWS_CHANGED > 0";

            // Without a terminal, nobody can confirm the repair.
            let refused = m.cluster.dmctl(&["diff", TASK, "--repair"]).await?;
            let advises = refused.stdout.contains("--yes") || refused.stderr.contains("--yes");
            ensure!(refused.code == 1 && advises, "{refused:?}");
            m.find_and_repair(&[("parent", [1, 1, 1]), ("child", [1, 0, 1])]).await?;
            m.repair().await?.assert_repaired(&[])?;
            m.assert_same_data().await?;
            let changed = sorted_rows(&m.target, changed_rows).await?;
            ensure!(changed == ["'child 2'", "'parent 3'"], "the target counted these changed rows: {changed:?}");
            Ok(())
        })
        .await
    }
}
