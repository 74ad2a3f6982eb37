//! Applies random histories through 1 to 8 lanes, with crashes, takeovers and lost target commits at random
//! points. The target must finally equal the source, and must never show a partial transaction.
//!
//! `RAFT_DM_RANDOM_FAULTS` sets the number of faults in each history, and `RAFT_DM_RANDOM_SEED` changes the
//! writes and the faults. A seed does not reproduce their interleaving.
use std::time::Duration;

use anyhow::{Context, Result, bail};
use dm_proto::worker::{MetaStage, Stage};
use dm_tests::{DatabaseOptions, Flavor, Flush};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use crate::harness::{
    atomicity_checker::AtomicityChecker,
    fixture::WorkerFixture,
    history::History,
    history_tables::{UNMERGED_TABLES, create_tables},
    random_faults::{Owners, inject_random_fault, set_lanes},
};

const FAULTS: u64 = 8;
/// The number of transactions in the history of a negative control.
const BACKLOG: u64 = 2000;
const HISTORIES: u64 = 15;

struct Case {
    source: Flavor,
    target: Flavor,
    gtid: bool,
    collations: (&'static str, &'static str),
    /// The value of `binlog_row_image`. Shards are merged only if it is FULL.
    image: &'static str,
}

impl Case {
    fn merges_shards(&self) -> bool {
        self.image == "FULL"
    }
}

fn env_number(name: &str) -> Result<Option<u64>> {
    std::env::var(name).ok().map(|text| text.parse()).transpose().context(name.to_owned())
}

async fn start_fixture(case: &Case) -> Result<WorkerFixture> {
    let source = DatabaseOptions { gtid: case.gtid, ..DatabaseOptions::default() };
    let source = source.line(format!("binlog-row-image={}", case.image));
    let target = DatabaseOptions { flush: Flush::Lossy, ..DatabaseOptions::default() };
    let mut fixture = WorkerFixture::start_between((case.source, source), (case.target, target)).await?;
    create_tables(&fixture.source, case.collations.0, false).await?;
    create_tables(&fixture.target, case.collations.1, case.merges_shards()).await?;
    fixture.mark_start().await?;
    Ok(fixture)
}

/// Compares the source and target tables, and returns the first difference as an error.
async fn compare_tables(fixture: &WorkerFixture, merges: bool) -> Result<()> {
    let select_all = |table: &str| format!("SELECT * FROM d.{table}");
    let mut pairs: Vec<_> =
        UNMERGED_TABLES.iter().map(|table| (select_all(table), select_all(table))).collect();
    let both = format!("{} UNION ALL {}", select_all("s1"), select_all("s2"));
    pairs.push((both.clone(), if merges { select_all("m") } else { both }));
    for (source, target) in pairs {
        let (left, right) = (fixture.source.rows(&source).await?, fixture.target.rows(&target).await?);
        if left != right {
            let missing = left.iter().find(|row| !right.contains(row));
            let extra = right.iter().find(|row| !left.contains(row));
            bail!(
                "{target}: {} rows instead of {}; first missing: {missing:?}, first extra: {extra:?}",
                right.len(),
                left.len()
            );
        }
    }
    Ok(())
}

async fn run_history_with_faults(seed: u64, case: Case) -> Result<()> {
    let seed = env_number("RAFT_DM_RANDOM_SEED")?.unwrap_or(seed);
    let faults = env_number("RAFT_DM_RANDOM_FAULTS")?.unwrap_or(FAULTS);
    println!("repeat with: RAFT_DM_RANDOM_SEED={seed} cargo test --test sync random::");
    let mut random = StdRng::seed_from_u64(seed);
    let mut fixture = start_fixture(&case).await?;
    let lanes = random.random_range(1..=8);
    set_lanes(&mut fixture, case.merges_shards(), lanes);
    let first = fixture.start_sync(1, 1, MetaStage::MetaNone).await?;
    // Restart the target cleanly, so that a later crash cannot lose the tables themselves.
    drop(first);
    fixture.target.stop().await?;
    fixture.target.restart().await?;
    let mut owners = Owners { term: 1, leader: None };
    owners.bind(&fixture).await?;
    let checker = AtomicityChecker::start(fixture.target.opts());
    let mut history = History::start(&fixture.source, seed);
    let mut injected = Vec::new();
    for _ in 0..faults {
        history.write(random.random_range(20..200)).await?;
        injected
            .push(inject_random_fault(&mut fixture, case.merges_shards(), &mut owners, &mut random).await?);
    }
    let count = history.finish().await?;
    fixture.wait_caught_up().await?;
    let states = checker.finish().await?;
    println!("seed {seed}: {lanes} lanes, {count} transactions, {states} states seen, {injected:?}");
    compare_tables(&fixture, case.merges_shards())
        .await
        .with_context(|| std::fs::read_to_string(fixture.log_path()).unwrap_or_default())?;
    assert!(count > 50 && states > 5, "{count} transactions, {states} states seen");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn mysql_gtid_to_mysql() -> Result<()> {
    let collations = ("utf8mb4_0900_ai_ci", "utf8mb4_0900_ai_ci");
    run_history_with_faults(
        1,
        Case { source: Flavor::MySql, target: Flavor::MySql, gtid: true, collations, image: "FULL" },
    )
    .await
}

/// Applies backlogs with the test switch `broken` until one of them reveals the defect.
async fn assert_defect_detected(broken: &'static str) -> Result<()> {
    for seed in 1..=HISTORIES {
        if let Some(what) = apply_backlog(broken, seed).await? {
            println!("history {seed}: {what}");
            // The defect causes a duplicate key or a difference.
            assert!(what.contains("Error 1062") || what.contains("rows instead of"), "{what}");
            return Ok(());
        }
    }
    bail!("{broken} was not detected in {HISTORIES} histories")
}

/// Applies a random backlog with the test switch `broken`, which may be empty. Returns the task's error or
/// the difference between the servers, if any.
async fn apply_backlog(broken: &'static str, seed: u64) -> Result<Option<String>> {
    let collations = ("utf8mb4_unicode_ci", "utf8mb4_unicode_ci");
    let case =
        Case { source: Flavor::MariaDb, target: Flavor::MariaDb, gtid: true, collations, image: "FULL" };
    let mut fixture = start_fixture(&case).await?;
    set_lanes(&mut fixture, case.merges_shards(), 8);
    let mut history = History::start(&fixture.source, seed);
    history.write(BACKLOG).await?;
    history.finish().await?;
    fixture.worker().kill9()?;
    fixture.broken = broken;
    fixture.start_worker()?;
    let leader = fixture.leader(1).await?;
    leader.assign(fixture.bound_sources(1, MetaStage::MetaNone)).await?;
    let mut reports = leader.reports.clone();
    let failed =
        reports.wait_for(|r| r.sources.iter().flat_map(|s| &s.subtasks).any(|s| !s.errors.is_empty()));
    tokio::select! {
        report = failed => {
            let report = report?;
            let errors = report.sources.iter().flat_map(|s| &s.subtasks).flat_map(|s| &s.errors);
            let text: Vec<String> = errors.map(|e| format!("{}: {}", e.message, e.raw_cause)).collect();
            return Ok(Some(text.join("\n")));
        }
        done = fixture.wait_caught_up() => done?,
    }
    let running = |s: &dm_proto::worker::SubtaskReport| s.stage() == Stage::Running;
    leader.wait_for_subtask("the task runs", Duration::from_secs(10), running).await?;
    Ok(compare_tables(&fixture, case.merges_shards()).await.err().map(|e| e.to_string()))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_backlog_is_applied_with_correct_conflict_tokens() -> Result<()> {
    assert_eq!(apply_backlog("", 1).await?, None);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_that_ignore_secondary_keys_are_detected() -> Result<()> {
    assert_defect_detected("tokens_primary_only").await
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_that_ignore_collations_are_detected() -> Result<()> {
    assert_defect_detected("tokens_bytes").await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_gtid_to_mariadb() -> Result<()> {
        let collations = ("utf8mb4_0900_ai_ci", "utf8mb4_uca1400_nopad_ai_ci");
        run_history_with_faults(
            4,
            Case { source: Flavor::MySql, target: Flavor::MariaDb, gtid: true, collations, image: "FULL" },
        )
        .await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mysql_gtid_with_minimal_images() -> Result<()> {
        let collations = ("utf8mb4_general_ci", "utf8mb4_general_ci");
        let (source, target) = (Flavor::MySql, Flavor::MariaDb);
        run_history_with_faults(3, Case { source, target, gtid: true, collations, image: "MINIMAL" }).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn mariadb_position_to_mariadb() -> Result<()> {
        let collations = ("utf8mb4_unicode_ci", "utf8mb4_unicode_ci");
        let (source, target) = (Flavor::MariaDb, Flavor::MariaDb);
        run_history_with_faults(2, Case { source, target, gtid: false, collations, image: "FULL" }).await
    }
}
