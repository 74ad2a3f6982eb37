use super::*;

const NOW: Duration = Duration::from_secs(100);
const DELAY: Duration = Duration::from_secs(10);

fn position(pos: u64) -> BinlogPosition {
    BinlogPosition { file: "b.000001".to_owned(), pos }
}

fn mark(pos: u64) -> Watermark {
    Watermark { position: position(pos), gtids: None }
}

fn row(key: u8) -> RowId {
    RowId { table: 1, condition: Box::new([key]) }
}

fn update(key: u8, touched: u64) -> RowChanged {
    RowChanged { row: row(key), kind: ChangeKind::Update, touched }
}

fn pending() -> PendingRows {
    PendingRows::new(mark(4), RowCounts::default())
}

fn at(pending: &mut PendingRows) -> u64 {
    pending.processed_up_to().position.pos
}

#[test]
fn rows_are_compared_once_their_change_is_applied() {
    let mut pending = pending();
    pending.record(update(1, 1), &position(10));
    pending.record(update(2, 1), &position(20));
    pending.record(update(1, 1), &position(30));
    let keys = |taken: Vec<VersionedRow>| -> Vec<u8> { taken.iter().map(|t| t.id.condition[0]).collect() };
    assert!(pending.take_unchecked(9, |p| p.pos < 10).is_empty());
    assert_eq!(keys(pending.take_unchecked(9, |p| p.pos <= 10)), [1]);
    pending.record(update(1, 1), &position(40));
    assert_eq!(keys(pending.take_unchecked(1, |_| true)), [2]);
    assert_eq!(keys(pending.take_unchecked(9, |_| true)), [1], "it has changed again");
    assert!(pending.take_unchecked(9, |_| true).is_empty());
}

#[test]
fn progress_stops_before_the_first_pending_row() {
    let mut pending = pending();
    pending.record(update(1, 1), &position(10));
    pending.advance_watermark(mark(10));
    pending.record(update(2, 1), &position(20));
    pending.advance_watermark(mark(20));
    assert_eq!(at(&mut pending), 4);
    let taken = pending.take_unchecked(9, |_| true);
    // The first row changes during its comparison, so the result says nothing about its new version.
    pending.record(update(1, 1), &position(30));
    for VersionedRow { id: row, version } in &taken {
        pending.mark_equal(row, *version);
    }
    pending.advance_watermark(mark(30));
    assert_eq!((at(&mut pending), pending.len()), (20, 1));
    for VersionedRow { id: row, version } in pending.take_unchecked(9, |_| true) {
        pending.mark_equal(&row, version);
    }
    pending.advance_watermark(mark(40));
    assert_eq!((at(&mut pending), pending.len(), pending.bytes()), (40, 0, 0));
    let (waiting, processed) = pending.counts();
    assert_eq!((waiting.updated, processed.updated), (0, 3));
}

fn suspected(key: u8) -> PendingRows {
    let mut pending = pending();
    pending.record(update(key, 1), &position(10));
    for VersionedRow { id: row, .. } in pending.take_unchecked(9, |_| true) {
        pending.mark_suspect(&row);
    }
    pending
}

#[test]
fn only_a_stable_difference_is_an_error() {
    let mut pending = suspected(1);
    let mut recheck = |touched: Option<u64>, differs: u64, now: Duration| {
        let VersionedRow { id: row, version } = pending.begin_recheck(9).remove(0);
        if let Some(touched) = touched {
            pending.record(update(1, touched), &position(20));
        }
        pending.finish_recheck(&row, version, differs, 0, now, DELAY)
    };
    assert_eq!(recheck(None, 0b10, NOW), RecheckOutcome::NoError, "not yet");
    // The differing column has changed meanwhile, so the delay restarts.
    assert_eq!(recheck(Some(0b10), 0b10, NOW + DELAY), RecheckOutcome::NoError);
    assert_eq!(recheck(None, 0b10, NOW + DELAY), RecheckOutcome::NoError);
    // Constant changes of another column do not hide the difference.
    assert_eq!(recheck(Some(0b100), 0b110, NOW + 2 * DELAY), RecheckOutcome::Error);
    assert_eq!(pending.len(), 0);
}

#[test]
fn constantly_updated_row_can_be_reported_missing() {
    let mut pending = suspected(1);
    for (now, judgement) in [(NOW, RecheckOutcome::NoError), (NOW + DELAY, RecheckOutcome::Error)] {
        let VersionedRow { id: row, version } = pending.begin_recheck(9).remove(0);
        pending.record(update(1, !ROW_EXISTENCE_BIT), &position(20));
        assert_eq!(pending.finish_recheck(&row, version, ROW_MISSING, 0, now, DELAY), judgement);
    }
}

/// Cascading foreign keys change rows without row events.
#[test]
fn change_between_source_reads_is_no_error() {
    let mut pending = suspected(1);
    for now in [NOW, NOW + DELAY, NOW + 2 * DELAY] {
        let VersionedRow { id: row, version } = pending.begin_recheck(9).remove(0);
        assert_eq!(pending.finish_recheck(&row, version, 0b10, 0b10, now, DELAY), RecheckOutcome::NoError);
    }
}

#[test]
fn a_ddl_touches_everything() {
    let mut pending = suspected(1);
    for now in [NOW, NOW + DELAY, NOW + 2 * DELAY] {
        let VersionedRow { id: row, version } = pending.begin_recheck(9).remove(0);
        pending.touch_tables(Some(&[1]));
        assert_eq!(
            pending.finish_recheck(&row, version, ROW_MISSING, 0, now, DELAY),
            RecheckOutcome::NoError
        );
    }
}

#[test]
fn each_suspect_has_its_turn() {
    let mut pending = pending();
    (0..5).for_each(|key| pending.record(update(key, 1), &position(10)));
    for VersionedRow { id: row, .. } in pending.take_unchecked(9, |_| true) {
        pending.mark_suspect(&row);
    }
    let mut turns = Vec::new();
    for _ in 0..5 {
        turns.extend(pending.begin_recheck(2).iter().map(|row| row.id.condition[0]));
    }
    assert_eq!(turns, [0, 1, 2, 3, 4, 0, 1, 2, 3, 4]);
}

#[test]
fn suspect_that_becomes_equal_is_removed() {
    let mut pending = suspected(1);
    let VersionedRow { id: row, version } = pending.begin_recheck(9).remove(0);
    pending.record(update(1, 1), &position(20));
    assert_eq!(pending.finish_recheck(&row, version, 0, 0, NOW, DELAY), RecheckOutcome::NoError);
    assert_eq!(pending.len(), 1, "it has changed since");
    let VersionedRow { id: row, version } = pending.begin_recheck(9).remove(0);
    assert_eq!(pending.finish_recheck(&row, version, 0, 0, NOW, DELAY), RecheckOutcome::NoError);
    assert_eq!(pending.len(), 0);
}

#[test]
fn full_set_accepts_only_changes_of_pending_rows() {
    let mut pending = suspected(1);
    assert!(pending.record_if_pending(update(1, 1), &position(20)));
    assert!(!pending.record_if_pending(update(2, 1), &position(20)));
    assert_eq!((pending.len(), pending.abandon(&row(1))), (1, 2));
    let (waiting, processed) = pending.counts();
    assert_eq!((waiting.updated, processed.updated), (0, 0));
}
