//! One flipped bit anywhere in the log's file ends in "fine" or "refused", never in silent loss.
//!
//! `RAFT_DM_RANDOM_SEED` picks other bits.
use std::{collections::BTreeMap, fs, os::unix::fs::FileExt, path::Path};

use dm_consensus::{
    StartError,
    internals::{DataDir, Entry, FatalFlag, LogStore, Vote, log_id},
};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

use crate::{nodes::copy_dir, storage::entry};

const ENTRIES: u64 = 1500;
const PURGED: u64 = 99;

/// Fills a new store, with a purge about halfway through.
async fn fill(path: &Path) {
    fill_and_purge(path, 750).await;
}

/// Fills a new store, with a purge after `purge_at` entries. Returns the log file as it was before the purge.
async fn fill_and_purge(path: &Path, purge_at: u64) -> Vec<u8> {
    let mut before = Vec::new();
    let dir = DataDir::open(path, "m1").unwrap();
    let mut store = LogStore::open(&dir, FatalFlag::new()).unwrap();
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    for start in (0..ENTRIES).step_by(50) {
        store
            .blocking_append((start..start + 50).map(|index| entry(1, index, 40 + index as usize % 300)))
            .await
            .unwrap();
        if start + 50 == purge_at {
            before = fs::read(path.join("log/db")).unwrap();
            store.purge(log_id(1, PURGED)).await.unwrap();
            // Saving the vote flushes the purge.
            store.save_vote(&Vote::new_committed(2, 9)).await.unwrap();
        }
    }
    store.close();
    before
}

/// Adds the page index that sled writes when it opens a store, and checks that the store is intact.
///
/// With the index, sled finds damage when it reads a page instead of truncating its file during recovery. The index is taken
/// from a copy, because an open store relocates pages in the background.
async fn add_page_index(path: &Path, scratch: &Path, expected: &[Entry]) {
    let (indexed, control) = (scratch.join("indexed"), scratch.join("control"));
    copy_dir(path, &indexed);
    check(&indexed, expected).await.unwrap();
    for file in fs::read_dir(indexed.join("log")).unwrap().map(Result::unwrap) {
        if file.file_name().to_string_lossy().starts_with("snap.") {
            fs::copy(file.path(), path.join("log").join(file.file_name())).unwrap();
        }
    }
    copy_dir(path, &control);
    check(&control, expected).await.unwrap();
}

fn unpurged_entries() -> Vec<Entry> {
    (PURGED + 1..ENTRIES).map(|index| entry(1, index, 40 + index as usize % 300)).collect()
}

/// Opens the store and returns the reason if it is refused. Panics if it opens without the expected vote and
/// entries.
async fn check(path: &Path, expected: &[Entry]) -> Result<(), String> {
    let dir = DataDir::open(path, "m1").unwrap();
    let mut store = match LogStore::open(&dir, FatalFlag::new()) {
        Ok(store) => store,
        Err(StartError::Refused(reason)) => return Err(reason),
        Err(other) => panic!("neither fine nor refused: {other}"),
    };
    assert_eq!(store.read_vote().await.unwrap(), Some(Vote::new_committed(2, 9)));
    let entries = store.try_get_log_entries(PURGED + 1..).await.unwrap();
    assert_eq!(entries.len(), expected.len(), "silent loss");
    assert!(entries == expected, "silent damage");
    Ok(())
}

/// Flips one bit in a copy of the store, and returns "fine" or "refused".
async fn check_flipped(
    original: &Path,
    copy: &Path,
    (offset, bit): (u64, i32),
    expected: &[Entry],
) -> &'static str {
    copy_dir(original, copy);
    let file = fs::OpenOptions::new().read(true).write(true).open(copy.join("log/db")).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset).unwrap();
    drop(file);
    println!("offset {offset} bit {bit}");
    let outcome = match check(copy, expected).await {
        Ok(()) => "fine",
        Err(reason) => {
            assert!(reason.contains("wipe its data directory"), "not instructive: {reason}");
            "refused"
        }
    };
    fs::remove_dir_all(copy).ok();
    outcome
}

/// The pages that a purge has emptied hold no entry, but the store reads them when it opens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_in_the_pages_of_purged_entries_is_refused_with_advice() {
    let temp = tempfile::tempdir().unwrap();
    let original = temp.path().join("original");
    // Purge last, so that no later write relocates the pages.
    let before = fill_and_purge(&original, ENTRIES).await;
    let after = fs::read(original.join("log/db")).unwrap();
    let differs = |at: &usize| after[*at] != before.get(*at).copied().unwrap_or(0);
    let written_by_purge: Vec<u64> = (0..after.len()).filter(differs).map(|at| at as u64).collect();
    let expected = unpurged_entries();
    add_page_index(&original, temp.path(), &expected).await;
    // Most of these bytes are superseded page versions. If a pass misses the live bytes, the next is shifted by one.
    const STRIDE: usize = 32;
    let mut refusals = 0;
    for shift in 0..STRIDE {
        for &offset in written_by_purge.iter().skip(shift).step_by(STRIDE) {
            let copy = temp.path().join(format!("copy{offset}"));
            refusals += u32::from(check_flipped(&original, &copy, (offset, 0), &expected).await == "refused");
        }
        if refusals > 0 {
            break;
        }
    }
    assert!(refusals > 0, "no flip was noticed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn flipped_bits_never_lose_anything_silently() {
    let temp = tempfile::tempdir().unwrap();
    let original = temp.path().join("original");
    fill(&original).await;
    let expected = unpurged_entries();
    check(&original, &expected).await.unwrap();

    let seed: u64 = std::env::var("RAFT_DM_RANDOM_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed);
    let bytes = fs::read(original.join("log/db")).unwrap();
    let used: Vec<u64> =
        bytes.iter().enumerate().filter(|(_, byte)| **byte != 0).map(|(at, _)| at as u64).collect();
    let mut outcomes: BTreeMap<&str, u32> = BTreeMap::new();
    for round in 0..80 {
        // Three flips in four hit a non-zero byte; the rest may hit any byte.
        let offset = match round % 4 {
            0 => random.random_range(0..bytes.len() as u64),
            _ => used[random.random_range(0..used.len())],
        };
        let bit = random.random_range(0..8);
        let copy = temp.path().join(format!("copy{round}"));
        *outcomes.entry(check_flipped(&original, &copy, (offset, bit), &expected).await).or_default() += 1;
    }
    println!("{outcomes:?}");
    assert!(outcomes.contains_key("refused"), "no flip was ever noticed: the test is blind");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shortened_or_foreign_log_is_refused() {
    let temp = tempfile::tempdir().unwrap();
    let original = temp.path().join("original");
    fill(&original).await;
    let expected: Vec<Entry> = Vec::new();
    // The log of another node in this node's directory.
    let other = temp.path().join("other");
    fill(&other).await;
    let mixed = temp.path().join("mixed");
    copy_dir(&original, &mixed);
    fs::copy(other.join("sentinel"), mixed.join("sentinel")).unwrap();
    assert!(check(&mixed, &expected).await.unwrap_err().contains("different nodes"));
    // An older copy of the log: everything in it is intact, but the acknowledged end is missing.
    let dir = DataDir::open(&original, "m1").unwrap();
    let aged = temp.path().join("aged");
    copy_dir(&original.join("log"), &aged);
    let mut store = LogStore::open(&dir, FatalFlag::new()).unwrap();
    store.blocking_append([entry(2, ENTRIES, 10)]).await.unwrap();
    store.close();
    drop((store, dir));
    fs::remove_dir_all(original.join("log")).unwrap();
    copy_dir(&aged, &original.join("log"));
    assert!(check(&original, &expected).await.unwrap_err().contains("acknowledged"));
}
