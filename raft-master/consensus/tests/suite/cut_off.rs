//! Interrupted purges and truncations of multi-part entries: after a kill, and as earlier versions left them.
use std::{
    fs,
    ops::Range,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
};

use dm_consensus::{
    StartError, SurvivingState,
    internals::{DataDir, Entry, FatalFlag, LogStore, SnapshotDir, Vote, log_id},
};
use dm_failpoints::Failpoint;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use rustix::process::{Signal, getpid, kill_process};

use crate::{
    ledger::Ledger,
    nodes::{copy_dir, eventually},
    storage::entry,
};

/// The environment variable for the child, with three lines: the directory, the failpoint, and the batch
/// before which it is killed.
const CHILD: &str = "RAFTDM_CUT_OFF_TEST";
const ENTRIES: u64 = 12;
/// A purge removes the entries up to this one.
const PURGED: u64 = 9;
/// A truncation keeps the entries up to this one.
const KEPT: u64 = 1;

/// Returns an entry of 151 parts, so that a batch of 512 keys ends inside an entry. Entry 6 has more than 512
/// parts.
fn large_entry(index: u64) -> Entry {
    entry(1, index, if index == 6 { 2_200_000 } else { 600_000 })
}

fn open(path: &Path) -> Result<(LogStore, DataDir), StartError> {
    let dir = DataDir::open(path, "m1")?;
    Ok((LogStore::open(&dir, FatalFlag::new())?, dir))
}

async fn create_filled_store(path: PathBuf) -> PathBuf {
    let (mut store, _dir) = open(&path).unwrap();
    store.save_committed(Some(log_id(1, KEPT))).await.unwrap();
    store.blocking_append((0..ENTRIES).map(large_entry)).await.unwrap();
    store.close();
    drop(store);
    // Until sled's threads have ended the files can't be copied.
    drop(open_sled(&path).await);
    path
}

async fn open_sled(path: &Path) -> sled::Db {
    eventually("the log's lock", async || sled::open(path.join("log")).ok()).await
}

/// Returns the indexes of the stored entries, and asserts that each has all its parts: earlier versions
/// reject a partial entry.
async fn complete_entries(path: &Path) -> Vec<u64> {
    let mut parts = std::collections::BTreeMap::<u64, usize>::new();
    for key in open_sled(path).await.open_tree("log").unwrap().iter().keys() {
        *parts.entry(u64::from_be_bytes(key.unwrap()[..8].try_into().unwrap())).or_default() += 1;
    }
    for (index, parts) in &parts {
        assert_eq!(*parts, if *index == 6 { 551 } else { 151 }, "parts of entry {index}");
    }
    parts.into_keys().collect()
}

/// Asserts that the store opens with exactly these entries and accepts further appends.
async fn assert_store_usable(path: &Path, indexes: Range<u64>) {
    let mut expected: Vec<Entry> = indexes.clone().map(large_entry).collect();
    for index in [indexes.end, indexes.end + 1] {
        let (mut store, _dir) = open(path).unwrap();
        assert_eq!(store.ends().last, expected.last().map(|entry| entry.log_id));
        assert!(store.try_get_log_entries(..).await.unwrap() == expected, "other entries than {indexes:?}");
        expected.push(entry(2, index, 10));
        store.blocking_append([entry(2, index, 10)]).await.unwrap();
        store.close();
    }
}

/// Runs as the child process that gets killed. It does nothing in a normal test run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child() {
    let Ok(order) = std::env::var(CHILD) else { return };
    let [path, place, batch] = order.lines().collect::<Vec<_>>()[..] else { panic!("{order}") };
    let path = Path::new(path);
    let (armed, held) = (path.join(place), path.join(format!("{place}.held")));
    let (mut store, _dir) = open(path).unwrap();
    dm_failpoints::arm_from_directory(path).unwrap();
    fs::write(&armed, "").unwrap();
    let (mut removing, purge) = (store.clone(), place == Failpoint::PartPurge.short_name());
    let removal = std::thread::spawn(move || match purge {
        true => futures::executor::block_on(removing.purge(log_id(1, PURGED))),
        false => futures::executor::block_on(removing.truncate_after(Some(log_id(1, KEPT)))),
    });
    for left in (0..=batch.parse::<u32>().unwrap()).rev() {
        eventually("the next batch", async || (!armed.exists() || removal.is_finished()).then_some(())).await;
        if removal.is_finished() {
            return removal.join().unwrap().unwrap();
        }
        if left > 0 {
            fs::write(&armed, "").unwrap();
            fs::remove_file(&held).unwrap();
        }
    }
    // The batches so far reach the disk, as with any flush that happens at this moment.
    store.save_vote(&Vote::new(1, 1)).await.unwrap();
    kill_process(getpid(), Signal::KILL).unwrap();
}

/// Returns copies of a log whose removal was killed after one batch, after two batches, and so on.
async fn interrupted_copies(base: &Path, at: Failpoint) -> Vec<PathBuf> {
    let original = create_filled_store(base.join("original")).await;
    let mut copies = Vec::new();
    for batch in 1.. {
        let copy = base.join(format!("batch{batch}"));
        copy_dir(&original, &copy);
        let output = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "cut_off::child"])
            .env(CHILD, format!("{}\n{}\n{batch}", copy.display(), at.short_name()))
            .output()
            .unwrap();
        if output.status.success() {
            break;
        }
        assert_eq!(output.status.signal(), Some(9), "{}", String::from_utf8_lossy(&output.stdout));
        copies.push(copy);
    }
    assert!(copies.len() >= 2, "the removal has too few batches");
    copies
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_purge_is_killed_between_its_batches() {
    let temp = tempfile::tempdir().unwrap();
    for copy in interrupted_copies(temp.path(), Failpoint::PartPurge).await {
        let left = complete_entries(&copy).await;
        assert!((1..=PURGED).contains(&left[0]), "not cut off in the middle: {left:?}");
        assert_store_usable(&copy, PURGED + 1..ENTRIES).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncation_is_killed_between_its_batches() {
    let temp = tempfile::tempdir().unwrap();
    for copy in interrupted_copies(temp.path(), Failpoint::PartTruncate).await {
        let left = complete_entries(&copy).await;
        let end = left.len() as u64;
        assert!(left.iter().copied().eq(0..end) && (KEPT + 2..ENTRIES).contains(&end), "{left:?}");
        assert_store_usable(&copy, 0..end).await;
    }
}

/// Removes `count` keys, starting at entry `from`, as earlier versions did.
async fn remove_keys(path: &Path, from: u64, count: usize) {
    let db = open_sled(path).await;
    let tree = db.open_tree("log").unwrap();
    for key in tree.range(from.to_be_bytes()..).keys().take(count) {
        tree.remove(key.unwrap()).unwrap();
    }
    db.flush().unwrap();
}

/// Returns the last index and the problems that `dm-master recover` would find.
fn surviving(path: &Path) -> (u64, Vec<String>) {
    let scratch = tempfile::tempdir().unwrap();
    let found = SurvivingState::read(path, scratch.path(), Ledger::default()).unwrap();
    (found.index, found.problems)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_a_purged_entry_of_an_earlier_version_is_skipped() {
    let temp = tempfile::tempdir().unwrap();
    let path = create_filled_store(temp.path().join("m1")).await;
    let db = open_sled(&path).await;
    let pairs: Vec<_> = db.open_tree("log").unwrap().iter().skip(512).map(Result::unwrap).collect();
    drop(db);
    let (mut store, dir) = open(&path).unwrap();
    let meta = openraft::SnapshotMeta { last_log_id: Some(log_id(1, PURGED)), ..Default::default() };
    SnapshotDir::new(path.join("snapshots")).write(&meta, "", &[]).unwrap();
    store.purge(log_id(1, PURGED)).await.unwrap();
    store.close();
    drop((store, dir));
    // Only the first 512 keys are gone.
    let db = open_sled(&path).await;
    for (key, value) in pairs {
        db.open_tree("log").unwrap().insert(key, value).unwrap();
    }
    db.flush().unwrap();
    drop(db);
    assert_eq!(surviving(&path), (ENTRIES - 1, Vec::new()));
    assert_store_usable(&path, PURGED + 1..ENTRIES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_truncation_of_an_earlier_version_is_finished_and_other_gaps_are_refused() {
    let temp = tempfile::tempdir().unwrap();
    let original = create_filled_store(temp.path().join("original")).await;
    let copy = |name: &str| {
        copy_dir(&original, &temp.path().join(name));
        temp.path().join(name)
    };
    let truncated = copy("truncated");
    let (mut store, _dir) = open(&truncated).unwrap();
    store.truncate_after(Some(log_id(1, KEPT))).await.unwrap();
    store.close();
    // The sentinel's tail is lowered, and nothing is removed yet.
    let begun = |name: &str| {
        let path = copy(name);
        fs::copy(truncated.join("sentinel"), path.join("sentinel")).unwrap();
        path
    };
    // The gap ends within an entry, and between two.
    for count in [512, 4 * 151] {
        let path = begun(&format!("cut{count}"));
        remove_keys(&path, KEPT + 1, count).await;
        assert_eq!(surviving(&path), (KEPT, Vec::new()));
        assert_store_usable(&path, 0..KEPT + 1).await;
    }

    let acknowledged = copy("acknowledged");
    let two_gaps = begun("two gaps");
    remove_keys(&two_gaps, 9, 151).await;
    let committed = begun("committed");
    let (mut store, dir) = open(&committed).unwrap();
    store.save_committed(Some(log_id(1, KEPT + 1))).await.unwrap();
    store.close();
    drop((store, dir));
    fs::copy(truncated.join("sentinel"), committed.join("sentinel")).unwrap();
    for path in [acknowledged, two_gaps, committed] {
        remove_keys(&path, KEPT + 1, 512).await;
        assert!(surviving(&path).1[0].contains("log entries 2 to 5 are missing"), "{}", path.display());
        let refused = open(&path).map(drop).unwrap_err().to_string();
        assert!(refused.contains("is damaged: log entries 2 to 5 are missing"), "{refused}");
    }
}
