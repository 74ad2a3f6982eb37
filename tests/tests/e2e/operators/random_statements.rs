//! Skips the statements in a random history that also has row events, DDL, a route and a cascade, while the worker is
//! killed. The target must get exactly the row events, and a switch must stay blocked until a repair.
//!
//! `RAFT_DM_RANDOM_SEED` selects the history. It does not reproduce the moments of the kills.

use anyhow::{Context as _, Result, ensure};
use dm_tests::{Fixture, Server, wait_until};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use super::incident::{SOURCE, TASK, TIMEOUT, start, view, wait_resolved};

const STEPS: u32 = 300;
const KILLS: usize = 3;
const TABLES: [&str; 2] = ["parent", "child"];

/// Returns a history in which the rows with even IDs change only by statements, and the others only by row events.
fn random_history(random: &mut StdRng) -> Vec<String> {
    let mut history = vec!["USE shop".to_owned()];
    for id in 1..=STEPS {
        let format = if id % 2 == 0 { "STATEMENT" } else { "ROW" };
        let earlier = id - 2 * random.random_range(0..id.div_ceil(2));
        history.extend([
            format!("SET binlog_format = {format}"),
            "BEGIN".to_owned(),
            format!("INSERT INTO parent (id, v) VALUES ({id}, 0)"),
            format!("INSERT INTO child (id, v) VALUES ({id}, 0)"),
        ]);

        let table = TABLES[random.random_range(0..TABLES.len())];
        history.push(match random.random_range(0..30) {
            0 => format!("ALTER TABLE {table} ADD c{id} INT DEFAULT {id}"),
            1 => "FLUSH BINARY LOGS".to_owned(),
            2..10 => format!("DELETE FROM {table} WHERE id = {earlier}"),
            _ => format!("UPDATE {table} SET v = v + {id} WHERE id = {earlier}"),
        });
        history.push("COMMIT".to_owned());
    }
    history
}

async fn assert_target_has(f: &Fixture, condition: &str) -> Result<()> {
    for table in TABLES {
        let expected = f.source.rows(&format!("SELECT * FROM shop.{table} WHERE {condition}")).await?;
        let found = f.target.rows(&format!("SELECT * FROM copy.{table}")).await?;
        ensure!(!expected.is_empty() && found == expected, "{table}: {found:?} instead of {expected:?}");
    }
    Ok(())
}

async fn skip_random_statements(source: Server, seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let setup = [
        "CREATE TABLE parent (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE child (id INT PRIMARY KEY, v INT, FOREIGN KEY (id) REFERENCES parent (id) ON DELETE CASCADE)",
    ];
    let mut f = start([source, Server::MariaDb], &setup, |task| {
        task.instance.push("route-rules: [renamed]".to_owned());
        task.extra.push("routes: {renamed: {schema-pattern: shop, target-schema: copy}}".to_owned());
    })
    .await?;

    f.cluster.dmctl(&["pause-task", TASK]).await?.success()?;
    let history = random_history(&mut random);
    f.source.run(&Vec::from_iter(history.iter().map(String::as_str))).await?;
    f.cluster.dmctl(&["binlog", "skip-statements", TASK, "-s", SOURCE]).await?.success()?;
    f.cluster.dmctl(&["resume-task", TASK]).await?.success()?;

    let mut kill_points = [0; KILLS].map(|_| random.random_range(1..STEPS / 2));
    kill_points.sort_unstable();
    for id in kill_points {
        f.target.wait_for_row(&format!("SELECT 1 FROM copy.parent WHERE id >= {id}")).await?;
        f.cluster.kill9("w1")?;
        f.cluster.restart("w1")?;
    }
    wait_resolved(&f).await?;
    assert_target_has(&f, "id % 2 = 1").await?;

    wait_until(TIMEOUT, "the blocker", async || {
        let checklist = view(&f, &["cutover", TASK, "--dry-run", "--stop-writes", "manual"]).await?;
        let is_blocker = |line: &str| line.starts_with("BLOCKER  diff");
        ensure!(checklist.lines().any(is_blocker), "{checklist}");
        Ok(true)
    })
    .await?;
    f.cluster.dmctl(&["diff", TASK, "--repair", "--yes"]).await?.success()?;
    assert_target_has(&f, "TRUE").await
}

async fn run_seed(source: Server, default_seed: u64) -> Result<()> {
    let seed = std::env::var("RAFT_DM_RANDOM_SEED").map_or(Ok(default_seed), |seed| seed.parse())?;
    Box::pin(skip_random_statements(source, seed)).await.with_context(|| format!("seed {seed}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_row_events_arrive_with_gtids() -> Result<()> {
    run_seed(Server::MySql80, 1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_row_events_arrive_by_position() -> Result<()> {
    run_seed(Server::MySql57, 2).await
}
