use super::*;

fn txn(pos: u64) -> TxnId {
    TxnId::Position { generation: 1, end: BinlogPosition::new("b.000001", pos) }
}

fn now() -> u32 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as u32
}

/// A transaction that is a batch of its own.
fn row(stats: &SyncStats, pos: u64, age: u32) {
    stats.opened(now() - age);
    stats.added(1);
    stats.submitted(&txn(pos));
    stats.closed();
}

fn near(stats: &SyncStats, age: u64) -> bool {
    (age..age + 500).contains(&stats.lag_seconds())
}

#[test]
fn lag_is_measured_by_the_oldest_unapplied_transaction() {
    let stats = SyncStats::default();
    let mut executed = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", 4));
    stats.opened(now() - 9000);
    assert!(near(&stats, 9000));
    stats.added(1);
    stats.closed();
    stats.opened(now() - 8000);
    stats.added(1);
    stats.submitted(&txn(10));
    stats.closed();
    row(&stats, 30, 5000);
    stats.set_drained(true);
    assert!(near(&stats, 9000) && !stats.progress().synced);
    executed.insert(&txn(10)).unwrap();
    stats.acknowledged(&executed, 2, 0);
    assert!(near(&stats, 5000) && !stats.progress().synced);
    executed.insert(&txn(30)).unwrap();
    stats.acknowledged(&executed, 3, 0);
    assert!(stats.lag_seconds() == 0 && stats.progress().synced);
    assert_eq!(stats.progress().total_rows, 3);
}

/// Lanes are not equally fast, and a DDL may take hours.
#[test]
fn what_is_applied_out_of_order_hides_nothing_older() {
    let stats = SyncStats::default();
    let mut executed = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000001", 4));
    // A batch grows when the DDL comes, and leaves before it.
    stats.opened(now() - 9000);
    stats.added(1);
    stats.closed();
    stats.opened(now() - 8000);
    stats.submitted(&txn(10));
    stats.begun(&txn(20));
    stats.closed();
    for pos in 30..40 {
        row(&stats, pos, 1000);
        executed.insert(&txn(pos)).unwrap();
    }
    stats.set_drained(true);
    stats.acknowledged(&executed, 10, 0);
    assert!(near(&stats, 9000));
    executed.insert(&txn(10)).unwrap();
    stats.acknowledged(&executed, 11, 0);
    assert!(near(&stats, 8000) && !stats.progress().synced);
    executed.insert(&txn(20)).unwrap();
    stats.acknowledged(&executed, 12, 0);
    assert!(stats.lag_seconds() == 0 && stats.progress().synced);
}

/// What was read is applied once nothing of it is left; what an earlier attempt has read says nothing.
#[test]
fn a_place_is_applied_when_nothing_before_it_is_left() {
    let place = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
    let stats = SyncStats::default();
    stats.event(now(), &place(100));
    stats.set_drained(true);
    assert!(stats.has_applied(&place(100)) && !stats.has_applied(&place(101)));
    stats.restart("s".to_owned());
    stats.set_drained(true);
    assert!(!stats.has_applied(&place(4)), "nothing was read yet");
    stats.applied(place(50));
    assert!(stats.has_applied(&place(50)) && !stats.has_applied(&place(51)));
    row(&stats, 120, 0);
    stats.event(now(), &place(120));
    assert!(!stats.has_applied(&place(120)), "it is on its way");
}

fn end(server: &str, pos: u64, gtids: &str) -> Arc<SourceEnd> {
    Arc::new(SourceEnd {
        server: server.to_owned(),
        position: BinlogPosition { file: "b.000001".to_owned(), pos },
        gtids: GtidSet::parse(dm_binlog::Flavor::MariaDb, gtids).unwrap(),
        read_at: Instant::now(),
    })
}

/// A stream that is idle, or was stopped, knows nothing of what came later.
#[test]
fn synced_holds_against_the_end_that_the_source_has_told() {
    let place = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
    let stats = SyncStats::default();
    stats.restart("s".to_owned());
    stats.event(now(), &place(100));
    stats.set_drained(true);
    stats.set_end(end("s", 100, "0-1-5"));
    let progress = stats.progress();
    assert!(progress.synced && progress.reached_end && progress.source_binlog_gtid == "0-1-5");
    assert_eq!(progress.applied_binlog, progress.source_binlog);
    stats.set_end(end("s", 300, "0-1-9"));
    let progress = stats.progress();
    assert!(!progress.synced && !progress.reached_end);
    assert_eq!(
        (progress.source_binlog.as_str(), progress.source_binlog_gtid.as_str()),
        ("(b.000001, 300)", "0-1-9")
    );
    // Places of another server say nothing, its transactions do.
    stats.set_end(end("other", 50, "0-1-9"));
    assert!(!stats.has_reached_end());
    stats.set_low(ExecutedSet::parse("mariadb=0-1-9").unwrap());
    assert!(stats.has_reached_end());
    stats.set_end(end("other", 50, "0-1-9,1-1-1"));
    assert!(!stats.has_reached_end(), "a domain that is not applied");
}

#[test]
fn what_is_not_read_is_behind_since_all_was_applied() {
    let stats = SyncStats::default();
    stats.restart("s".to_owned());
    stats.event(now(), &BinlogPosition { file: "b.000001".to_owned(), pos: 100 });
    stats.set_drained(true);
    stats.lock().level_at = Instant::now().checked_sub(std::time::Duration::from_secs(50));
    assert_eq!(stats.lag_seconds(), 0);
    stats.set_end(end("s", 300, ""));
    assert!((50..60).contains(&stats.lag_seconds()));
    stats.set_end(end("s", 100, ""));
    assert_eq!(stats.lag_seconds(), 0);
}

#[test]
fn what_needs_nothing_done_leaves_no_lag() {
    let stats = SyncStats::default();
    stats.opened(now() - 9000);
    stats.closed();
    stats.set_drained(true);
    assert!(stats.lag_seconds() == 0 && stats.progress().synced);
}
