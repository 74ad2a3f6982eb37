//! Compares executed sets with a plain set of members.

use std::collections::BTreeSet;

use dm_binlog::BinlogPosition;
use proptest::prelude::*;

use super::ExecutedSet;
use crate::txn::{TxnId, TxnIdMode};

const MODES: [TxnIdMode; 3] = [TxnIdMode::MySqlGtid, TxnIdMode::MariaDbGtid, TxnIdMode::Position];
const COUNT: u64 = 60;

/// Returns the id of transaction `i`. MariaDB ids alternate between two domains.
fn txn(mode: TxnIdMode, i: u64) -> TxnId {
    match mode {
        TxnIdMode::MySqlGtid => {
            TxnId::parse(mode, &format!("3e11fa47-71ca-11e1-9e33-c80aa9429562:{}", i + 1)).unwrap()
        }
        TxnIdMode::MariaDbGtid => TxnId::parse(mode, &format!("{}-1-{}", i % 2, i / 2 + 1)).unwrap(),
        TxnIdMode::Position => {
            let end = BinlogPosition::new(format!("b.{:06}", 999_998 + i / 15), i * 100);
            TxnId::Position { generation: 3, end }
        }
    }
}

fn set(mode: TxnIdMode, upto: u64, members: &BTreeSet<u64>) -> ExecutedSet {
    let mut set = ExecutedSet::empty(mode, 3);
    for i in 0..upto {
        set.advance(&txn(mode, i)).unwrap();
    }
    for &i in members {
        set.insert(&txn(mode, i)).unwrap();
    }
    set
}

fn assert_members(set: &ExecutedSet, wanted: impl Fn(u64) -> bool) -> Result<(), TestCaseError> {
    for i in 0..COUNT {
        prop_assert_eq!(set.contains(&txn(set.mode(), i)), wanted(i), "{} in {}", i, set);
    }
    Ok(())
}

proptest! {
    #[test]
    fn sets_are_membership(
        a_low in 0..COUNT, b_low in 0..COUNT, advance in 0..COUNT,
        a in prop::collection::btree_set(0..COUNT, 0..30),
        b in prop::collection::btree_set(0..COUNT, 0..30),
    ) {
        for mode in MODES {
            let (first, second) = (set(mode, a_low, &a), set(mode, b_low, &b));
            assert_members(&first, |i| i < a_low || a.contains(&i))?;
            for i in 0..COUNT {
                if let (ExecutedSet::Position(set), TxnId::Position { end, .. }) = (&first, txn(mode, i)) {
                    let later = (i + 1..COUNT).any(|i| i < a_low || a.contains(&i));
                    prop_assert_eq!(set.reaches_past(&end), later, "{} in {}", i, set);
                }
            }
            // The stored form round-trips.
            let again = ExecutedSet::parse(&first.to_string()).unwrap();
            prop_assert_eq!(&again, &first);
            // Merging yields the union.
            let mut both = first.clone();
            both.merge(&second).unwrap();
            assert_members(&both, |i| i < a_low || a.contains(&i) || i < b_low || b.contains(&i))?;
            // Pruning removes the members that a checkpoint covers.
            let mut done = set(mode, 0, &a);
            done.prune(&second);
            assert_members(&done, |i| a.contains(&i) && !(i < b_low || b.contains(&i)))?;
            // Advancing the low past members keeps the others.
            let mut moved = first.clone();
            for i in 0..advance {
                moved.advance(&txn(mode, i)).unwrap();
            }
            assert_members(&moved, |i| i < a_low || i < advance || a.contains(&i))?;
            // The base of a watermark claims nothing above the first hole, except in MySQL's exact sets.
            if mode != TxnIdMode::MySqlGtid {
                assert_members(&first.without_explicit(), |i| i < a_low)?;
            }
        }
    }

    /// A hole is not a member until it is filled, and reading resumes before it.
    #[test]
    fn holes_stay_until_they_are_filled(
        held in prop::collection::btree_set(0..COUNT, 1..6),
        upto in 0..COUNT,
        filled in prop::collection::vec(any::<prop::sample::Index>(), 0..4),
        split in 0..COUNT,
    ) {
        for mode in MODES {
            let held: Vec<u64> = held.iter().copied().filter(|i| *i < upto).collect();
            let filled: BTreeSet<u64> =
                filled.iter().filter(|_| !held.is_empty()).map(|i| held[i.index(held.len())]).collect();
            let mut set = ExecutedSet::empty(mode, 3);
            let mut early = set.clone();
            for i in 0..upto {
                if held.contains(&i) {
                    set.mark_hole(&txn(mode, i), &BinlogPosition::new("b.999998", i * 100 + 1)).unwrap();
                } else {
                    set.advance(&txn(mode, i)).unwrap();
                }
                if i == split {
                    early = set.clone();
                }
            }
            // A lane has filled the holes, but earlier batches are still unacknowledged.
            let mut lane = ExecutedSet::empty(mode, 3);
            let mut ahead = set.clone();
            for i in &filled {
                lane.insert(&txn(mode, *i)).unwrap();
                ahead.insert(&txn(mode, *i)).unwrap();
                set.advance(&txn(mode, *i)).unwrap();
            }
            let wanted = |i| i < upto && (!held.contains(&i) || filled.contains(&i));
            assert_members(&set, wanted)?;
            assert_members(&ahead, wanted)?;
            let stored = ExecutedSet::parse(&set.to_string()).unwrap();
            assert_members(&stored, wanted)?;
            // Lane rows can be merged in any order.
            let mut merged = early.clone();
            merged.merge(&stored).unwrap();
            assert_members(&merged, wanted)?;
            merged = lane.clone();
            merged.merge(&early).unwrap();
            merged.merge(&stored).unwrap();
            assert_members(&merged, wanted)?;
            // An earlier checkpoint covers none of the lane's members.
            let mut kept = lane.clone();
            kept.prune(&early);
            assert_members(&kept, |i| filled.contains(&i))?;
            // Reading begins before every hole that is left.
            let missing: Vec<u64> = held.iter().copied().filter(|i| !filled.contains(i)).collect();
            match stored.resume_point() {
                super::ResumePoint::Gtid(point) => {
                    for i in &missing {
                        let TxnId::Gtid(gtid) = txn(mode, *i) else { unreachable!() };
                        prop_assert!(!point.contains(&gtid), "{} in {}", i, point);
                    }
                }
                super::ResumePoint::Position(point) => {
                    let first = missing.first().map(|i| BinlogPosition::new("b.999998", i * 100 + 1));
                    let low = (0..upto).rfind(|i| !held.contains(i) || filled.contains(i));
                    let low = low.map(|i| match txn(mode, i) {
                        TxnId::Position { end, .. } => end,
                        TxnId::Gtid(_) => unreachable!(),
                    });
                    prop_assert_eq!(point, first.into_iter().chain(low).min());
                }
            }
        }
    }

    #[test]
    fn parsing_anything_never_panics(text in "(mysql|mariadb|position|x)?=?[0-9a-f:;,.\\-]{0,40}") {
        let _ = ExecutedSet::parse(&text);
    }
}

#[test]
fn positions_of_another_generation_are_not_members() {
    let old = ExecutedSet::up_to_position(1, BinlogPosition::new("b.000009", 500));
    let txn = |generation| TxnId::Position { generation, end: BinlogPosition::new("b.000001", 4) };
    assert!(old.contains(&txn(1)) && !old.contains(&txn(2)));
    let mut merged = ExecutedSet::empty(TxnIdMode::Position, 2);
    merged.merge(&old).unwrap();
    assert!(merged.is_empty());
}

/// Targets store this format, so it must stay readable.
#[test]
fn stored_positions_are_read() {
    let golden = "position=3;b.000009:500;b.000009:700,900;b.000010:4;!b.000008:90=b.000008:40";
    let set = ExecutedSet::parse(golden).unwrap();
    assert_eq!(set.to_string(), golden);
    let txn = |file, pos| TxnId::Position { generation: 3, end: BinlogPosition::new(file, pos) };
    assert!(set.contains(&txn("b.000010", 4)) && !set.contains(&txn("b.000008", 90)));
    assert_eq!(TxnId::parse(TxnIdMode::Position, "3/b.000010:4"), Some(txn("b.000010", 4)));
}
