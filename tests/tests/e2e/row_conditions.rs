//! The target has exactly the rows that match a condition, while rows keep entering and leaving the selection.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use dm_tests::{FixtureOptions, Migration, pairs, wait_until};
use mysql_async::{Conn, prelude::Queryable as _};

const TIMEOUT: Duration = Duration::from_secs(180);
const ROWS: u64 = 6000;
/// Only the source can decide whether `ä` precedes `n`.
const CONDITION: &str = "tenant = 1 AND name < 'n'";

/// Changes rows all over both tables, and a few rows again and again, until `stop` is set.
async fn write(mut conn: Conn, stop: Arc<AtomicBool>) -> Result<()> {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut step = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        ticks.tick().await;
        step += 1;
        let id = step * 7919 % ROWS;
        let name = ["a", "ä", "z", "é", "ö"][(step % 5) as usize];
        let sql = match step % 7 {
            0 => format!("UPDATE shop.t SET tenant = 3 - tenant WHERE id BETWEEN {id} AND {id} + 20"),
            1 => format!("UPDATE shop.t SET name = '{name}', n = n + 1 WHERE id BETWEEN {id} AND {id} + 5"),
            2 => format!("REPLACE INTO shop.t VALUES ({id}, NULLIF({step} % 3, 0), '{name}', 0, '')"),
            3 => format!("DELETE FROM shop.t WHERE id = {id}"),
            4 => format!("UPDATE IGNORE shop.t SET id = {ROWS} - id, tenant = 3 - tenant WHERE id = {id}"),
            5 => format!("UPDATE shop.t SET tenant = 3 - tenant WHERE id = {step} % 10"),
            _ => format!(
                "UPDATE shop.heap SET tenant = 3 - tenant, name = '{name}' WHERE n = {step} % 50 LIMIT 1"
            ),
        };
        conn.query_drop(sql).await?;
    }
    Ok(())
}

async fn create_tables(m: &Migration) -> Result<()> {
    m.source
        .run(&[
            "CREATE DATABASE shop CHARACTER SET latin1",
            "CREATE TABLE shop.t (id INT PRIMARY KEY, tenant INT, name VARCHAR(9), n INT, filler TEXT, KEY (tenant))",
            &format!(
                "INSERT INTO shop.t SELECT seq, NULLIF(seq % 3, 0), 'a', 0, REPEAT('x', 1000) FROM shop.seq_1_to_{ROWS}"
            ),
            "CREATE TABLE shop.heap (tenant INT, name VARCHAR(9), n INT)",
            "INSERT INTO shop.heap SELECT 1 + seq % 2, 'a', seq % 50 FROM shop.seq_1_to_200",
        ])
        .await
}

/// Runs the task, and compares the tables, while the source is being changed.
async fn migrate_under_writes(m: &mut Migration) -> Result<()> {
    m.cluster.start_task(&m.task).await?;
    let has_rows = async || Ok(m.target.value::<u64>("SELECT COUNT(*) FROM shop.t").await? > 0);
    wait_until(TIMEOUT, "the first copied rows", has_rows).await?;
    m.kill_worker().await?;
    m.cluster.wait_subtask(TIMEOUT, ("shop", "s1"), ("Running", "Sync")).await?;
    m.kill_worker().await?;
    m.cluster.wait_subtask(TIMEOUT, ("shop", "s1"), ("Running", "Sync")).await?;

    for _ in 0..3 {
        // A row that changes all the time may remain uncompared, so the exit code is not checked.
        let report = m.cluster.dmctl(&["diff", "shop", "--tables", "shop.t"]).await?.stdout;
        for kind in ["missing", "extra", "different"] {
            let counts = Vec::from_iter(report.split(&format!("\"{kind}\": ")).skip(1));
            ensure!(!counts.is_empty() && counts.iter().all(|count| count.starts_with('0')), "{report}");
        }
    }
    Ok(())
}

async fn assert_matching_rows(m: &Migration) -> Result<()> {
    for (table, columns) in [("t", "id, tenant, name, n, MD5(filler)"), ("heap", "tenant, name, n")] {
        let query = format!("SELECT {columns} FROM shop.{table}");
        let expected = m.source.rows(&format!("{query} WHERE {CONDITION}")).await?;
        ensure!(!expected.is_empty() && expected.len() < m.source.rows(&query).await?.len());
        ensure!(
            m.target.rows(&query).await? == expected,
            "shop.{table} has other rows than those that match"
        );
    }
    Ok(())
}

/// Checks that the validator has found nothing so far, and that it finds a row which does not match.
async fn check_validation(m: &Migration) -> Result<()> {
    m.target.run(&["INSERT INTO shop.t VALUES (9000, 2, 'stray', 0, '')"]).await?;
    m.source.run(&["INSERT INTO shop.t VALUES (9000, 2, 'stray', 0, '')"]).await?;
    wait_until(TIMEOUT, "the only validation error", async || {
        let status = m.cluster.dmctl(&["validation", "status", "shop"]).await?.stdout;
        ensure!(status.contains("\"pendingRowsStatus\": \"insert/update/delete: 0/0/0"), "{status}");
        let errors = m.cluster.dmctl(&["validation", "show-error", "shop"]).await?.success()?["error"].take();
        ensure!(errors[0].to_string().contains("stray") && errors[1].is_null(), "{errors:#}");
        Ok(true)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn load_replication_diff_and_validation_agree_under_writes_and_kills() -> Result<()> {
    let options = FixtureOptions::between(pairs::MARIADB_TO_80, 2);
    let migration = Migration::prepare(options, "shop", &["s1"], &["shop"]).await?;
    migration
        .run(async |m| {
            create_tables(m).await?;
            m.task.instance = vec![
                "validator-config-name: quick".to_owned(),
                "loader: {max-rows-per-second: 150}".to_owned(),
            ];
            m.task.extra = vec![
                "validators: {quick: {mode: full, validate-interval: 200ms, row-error-delay: 1s}}".to_owned(),
                format!(
                    "transform: {{tables: [{{schema: shop, table: t, where: \"{CONDITION}\"}}, \
                     {{schema: shop, table: heap, where: \"{CONDITION}\"}}]}}"
                ),
            ];

            let stop = Arc::new(AtomicBool::new(false));
            let writer = tokio::spawn(write(m.source.conn().await?, Arc::clone(&stop)));
            let migrated = migrate_under_writes(m).await;
            stop.store(true, Ordering::Relaxed);
            writer.await?.context("the writer has failed")?;
            migrated?;

            m.wait_replicated().await?;
            assert_matching_rows(m).await?;
            m.command(&["diff", "shop"]).await?;
            check_validation(m).await
        })
        .await
}
