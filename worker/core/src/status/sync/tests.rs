use std::time::{SystemTime, UNIX_EPOCH};

use dm_binlog::GtidSet;

use super::*;
use crate::status::Unsynced;

fn txn(pos: u64) -> TxnId {
    TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", pos) }
}

fn now() -> u32 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as u32
}

/// Submits a single-row transaction that is `age` seconds old as its own batch.
fn submit_row(stats: &SyncStats, pos: u64, age: u32) {
    stats.begin_transaction(now() - age);
    stats.add_to_batch(1);
    stats.record_batch_submitted(&txn(pos));
    stats.end_transaction();
}

fn lag_is_about(stats: &SyncStats, age: u64) -> bool {
    (age..age + 500).contains(&stats.lag_seconds())
}

#[test]
fn lag_is_measured_by_the_oldest_unapplied_transaction() {
    let stats = SyncStats::default();
    let mut executed = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", 4));
    stats.begin_transaction(now() - 9000);
    assert!(lag_is_about(&stats, 9000));
    stats.add_to_batch(1);
    stats.end_transaction();
    stats.begin_transaction(now() - 8000);
    stats.add_to_batch(1);
    stats.record_batch_submitted(&txn(10));
    stats.end_transaction();
    submit_row(&stats, 30, 5000);
    stats.set_drained(true);
    assert!(lag_is_about(&stats, 9000) && !stats.is_idle());
    executed.insert(&txn(10)).unwrap();
    stats.record_acknowledged(&executed, 2, 0);
    assert!(lag_is_about(&stats, 5000) && !stats.is_idle());
    executed.insert(&txn(30)).unwrap();
    stats.record_acknowledged(&executed, 3, 0);
    assert!(stats.lag_seconds() == 0 && stats.is_idle());
    assert_eq!(stats.progress().total_rows, 3);
}

/// Lanes are not equally fast, and a DDL may take hours.
#[test]
fn out_of_order_commits_do_not_hide_older_lag() {
    let stats = SyncStats::default();
    let mut executed = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", 4));
    // The DDL arrives while a batch is being built, and that batch is submitted first.
    stats.begin_transaction(now() - 9000);
    stats.add_to_batch(1);
    stats.end_transaction();
    stats.begin_transaction(now() - 8000);
    stats.record_batch_submitted(&txn(10));
    stats.record_concurrent_ddl(&txn(20));
    stats.end_transaction();
    for pos in 30..40 {
        submit_row(&stats, pos, 1000);
        executed.insert(&txn(pos)).unwrap();
    }
    stats.set_drained(true);
    stats.record_acknowledged(&executed, 10, 0);
    assert!(lag_is_about(&stats, 9000));
    executed.insert(&txn(10)).unwrap();
    stats.record_acknowledged(&executed, 11, 0);
    assert!(lag_is_about(&stats, 8000) && !stats.is_idle());
    executed.insert(&txn(20)).unwrap();
    stats.record_acknowledged(&executed, 12, 0);
    assert!(stats.lag_seconds() == 0 && stats.is_idle());
}

/// A read position counts as applied once the unit is idle, unless an earlier attempt read it.
#[test]
fn position_is_applied_when_nothing_before_it_is_pending() {
    let position = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
    let stats = SyncStats::default();
    stats.record_event(now(), &position(100));
    stats.set_drained(true);
    assert!(stats.has_applied(&position(100)) && !stats.has_applied(&position(101)));
    stats.restart("s".to_owned());
    stats.set_drained(true);
    assert!(!stats.has_applied(&position(4)), "nothing was read yet");
    stats.set_applied_position(position(50));
    assert!(stats.has_applied(&position(50)) && !stats.has_applied(&position(51)));
    submit_row(&stats, 120, 0);
    stats.record_event(now(), &position(120));
    assert!(!stats.has_applied(&position(120)), "the transaction is in flight");
}

fn end(server: &str, pos: u64, gtids: &str) -> Arc<SourceEnd> {
    Arc::new(SourceEnd {
        server: server.to_owned(),
        position: BinlogPosition { file: "b.000001".to_owned(), pos },
        gtids: GtidSet::parse(dm_binlog::Flavor::MariaDb, gtids).unwrap(),
        read_at: Instant::now(),
    })
}

/// An idle or stopped stream does not know about newer transactions.
#[test]
fn synced_requires_reaching_the_polled_binlog_end() {
    let position = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
    let stats = SyncStats::default();
    stats.restart("s".to_owned());
    stats.record_event(now(), &position(100));
    stats.set_drained(true);
    stats.set_end(end("s", 100, "0-1-5"));
    let progress = stats.progress();
    assert!(stats.unsynced_reasons(None).is_empty() && progress.source_binlog_gtid == "0-1-5");
    assert_eq!(progress.applied_binlog, progress.source_binlog);
    stats.set_end(end("s", 300, "0-1-9"));
    let progress = stats.progress();
    assert_eq!(stats.unsynced_reasons(None), [Unsynced::Behind]);
    assert_eq!(
        (progress.source_binlog.as_str(), progress.source_binlog_gtid.as_str()),
        ("(b.000001, 300)", "0-1-9")
    );
    // Another server's position is not comparable, but its GTIDs are.
    stats.set_end(end("other", 50, "0-1-9"));
    assert!(!stats.has_reached_end());
    stats.set_low(ExecutedSet::parse("mariadb=0-1-9").unwrap());
    assert!(stats.has_reached_end());
    stats.set_end(end("other", 50, "0-1-9,1-1-1"));
    assert!(!stats.has_reached_end(), "a domain that is not applied");
    for (server, gtids) in [("s", "0-1-8"), ("s", "0-1-9"), ("other", "0-1-8")] {
        stats.set_end(end(server, 300, gtids));
        assert!(!stats.has_reached_end(), "{gtids} on {server} may be a new transaction");
    }
}

#[test]
fn unread_transactions_lag_since_the_last_catch_up() {
    let stats = SyncStats::default();
    stats.restart("s".to_owned());
    stats.record_event(now() - 900, &BinlogPosition { file: "b.000001".to_owned(), pos: 100 });
    stats.set_drained(true);
    stats.lock().caught_up_at = Instant::now().checked_sub(std::time::Duration::from_secs(50));
    assert_eq!(stats.lag_seconds(), 0);
    stats.set_end(end("s", 300, ""));
    assert!((50..60).contains(&stats.lag_seconds()));
    stats.set_end(end("s", 100, ""));
    assert_eq!(stats.lag_seconds(), 0);
}

#[test]
fn a_stream_that_is_never_idle_does_not_lag_since_the_last_poll() {
    let stats = SyncStats::default();
    stats.restart("s".to_owned());
    stats.lock().caught_up_at = Instant::now().checked_sub(std::time::Duration::from_secs(26));
    stats.record_event(now(), &BinlogPosition::new("b.000001", 100));
    submit_row(&stats, 100, 0);
    stats.set_end(end("s", 300, ""));
    assert!(stats.lag_seconds() < 26);
    // A clock that is ahead must not hide the lag.
    stats.restart("s".to_owned());
    stats.record_event(now() + 3600, &BinlogPosition::new("b.000001", 110));
    assert!(stats.lag_seconds() >= 26);
}

#[test]
fn skipped_transaction_leaves_no_lag() {
    let stats = SyncStats::default();
    stats.begin_transaction(now() - 9000);
    stats.end_transaction();
    stats.set_drained(true);
    assert!(stats.lag_seconds() == 0 && stats.is_idle());
}

#[test]
fn lag_does_not_grow_while_the_subtask_keeps_up_with_a_busy_source() {
    let stats = SyncStats::default();
    let at = |pos| BinlogPosition::new("b.000001", pos);
    let read_at = Instant::now();
    let end = |pos| {
        Arc::new(SourceEnd {
            server: String::new(),
            position: at(pos),
            gtids: GtidSet::new(dm_binlog::Flavor::MySql),
            read_at,
        })
    };
    stats.set_end(end(10));
    stats.set_end(end(20));
    assert_eq!(stats.lock().caught_up_at, None);
    stats.set_applied_position(at(25));
    stats.set_end(end(30));
    assert_eq!(stats.lock().caught_up_at, Some(read_at));
}
