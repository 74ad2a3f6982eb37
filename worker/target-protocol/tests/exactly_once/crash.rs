//! SIGKILL at every step and at random moments.

use std::time::Duration;

use dm_target::TxnIdMode;
use dm_tests::Flavor;
use rand::RngExt as _;

use crate::history::{History, NO_KEYS};
use crate::support::{Child, TEST_TIMEOUT, gtid_mode, prepare, read_tables, start_target};

const STEPS: [(&str, u64); 17] = [
    ("target::before_kill", 1),
    ("target::before_take_over", 1),
    ("target::after_take_over", 1),
    ("target::before_send", 1),
    ("target::before_send", 20),
    ("target::after_send", 1),
    ("target::after_send", 33),
    ("target::before_checkpoint", 1),
    ("target::after_checkpoint", 1),
    ("target::after_intent", 1),
    ("target::before_ddl", 1),
    ("target::after_statement", 1),
    ("target::after_done", 1),
    ("target::after_intent", 2),
    ("target::before_ddl", 2),
    ("target::after_statement", 2),
    ("target::after_statement", 3),
];

/// Kills one applier at each failpoint, lets a final applier finish, and verifies the tables.
async fn killed_at_every_step(flavor: Flavor, mode: TxnIdMode) {
    let db = start_target(flavor).await;
    prepare(&db, "steps", mode).await;
    let mut child = Child::new(&db, "steps", mode, 2500, 37);
    for (step, nth) in STEPS {
        child.epoch += 1;
        child.hold = format!("{step}:{nth}:kill");
        child.run(&db).await;
        assert!(child.output().contains(&format!("HELD {}", child.hold)), "{step} {nth}: {}", child.output());
    }
    // This applier is still running when its successor takes over and kills its connections.
    child.hold.clear();
    child.epoch += 1;
    let mut running = child.start(&db);
    dm_tests::wait_until(TEST_TIMEOUT, "the applier to begin", async || {
        Ok(child.output().contains(&format!("START epoch={}", child.epoch)))
    })
    .await
    .unwrap();
    child.finish(&db).await;
    running.wait_for_exit(TEST_TIMEOUT).await.unwrap();
    assert_eq!(read_tables(&db, "steps").await, History::new(7, 2500, 37).expected, "{}", child.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_at_every_step_on_mysql() {
    killed_at_every_step(Flavor::MySql, TxnIdMode::MySqlGtid).await;
}

async fn killed_at_random(flavor: Flavor) {
    let db = start_target(flavor).await;
    let mode = gtid_mode(flavor);
    prepare(&db, "random", mode).await;
    let mut child = Child::new(&db, "random", mode, 6000, 97);
    let mut waits = Vec::new();
    for _ in 0..12 {
        child.epoch += 1;
        let mut running = child.start(&db);
        // The moment of the kill is the input of this test, not a wait for something.
        let wait = rand::rng().random_range(5..700);
        waits.push(wait);
        tokio::time::sleep(Duration::from_millis(wait)).await;
        running.kill9().unwrap();
    }
    child.finish(&db).await;
    let expected = History::new(7, 6000, 97).expected;
    assert_eq!(read_tables(&db, "random").await, expected, "killed after {waits:?} ms: {}", child.output());
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_at_random_moments_on_mariadb() {
    killed_at_random(Flavor::MariaDb).await;
}

/// Negative control: an applier that commits rows without recording them is detected.
#[tokio::test(flavor = "multi_thread")]
async fn rows_without_record_are_caught() {
    let db = start_target(Flavor::MariaDb).await;
    prepare(&db, "unsaid", TxnIdMode::MariaDbGtid).await;
    let mut child = Child::new(&db, "unsaid", TxnIdMode::MariaDbGtid, 300, NO_KEYS);
    child.broken = "done".to_owned();
    child.hold = "target::after_send:20:kill".to_owned();
    child.run(&db).await;
    child.hold.clear();
    child.epoch += 1;
    child.run(&db).await;
    assert_ne!(read_tables(&db, "unsaid").await, History::new(7, 300, NO_KEYS).expected);
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn killed_at_every_step_on_mariadb() {
        killed_at_every_step(Flavor::MariaDb, TxnIdMode::MariaDbGtid).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn killed_at_every_step_with_positions() {
        killed_at_every_step(Flavor::MariaDb, TxnIdMode::Position).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn killed_at_random_moments_on_mysql() {
        killed_at_random(Flavor::MySql).await;
    }
}
