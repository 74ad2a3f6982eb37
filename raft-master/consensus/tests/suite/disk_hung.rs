//! When the disk hangs, the member must exit, and a graceful shutdown must not wait for the disk.
use std::{
    sync::atomic::{AtomicU8, Ordering},
    time::Duration,
};

use dm_consensus::{Consensus, FatalError, SHUTDOWN_TIMEOUT, StartError};
use dm_tests::Disk;

use crate::ledger::Ledger;
use crate::nodes::{Node, WAIT_TIMEOUT, configs, eventually, has_applied, leader, put, start};

/// Serialises the tests, because each checks the entire process for blocked threads.
static SERIAL: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Waits until a thread of this process is blocked in a write to the frozen disk.
async fn wait_for_blocked_write() {
    eventually("a write that hangs", async || {
        let threads = std::fs::read_dir("/proc/self/task").unwrap();
        let state = |thread: std::io::Result<std::fs::DirEntry>| {
            std::fs::read_to_string(thread.ok()?.path().join("wchan")).ok()
        };
        threads.filter_map(state).any(|place| place.contains("percpu_rwsem")).then_some(())
    })
    .await;
}

async fn proposing_to_a_frozen_disk(node: &Node, disk: &Disk) -> tokio::task::JoinHandle<()> {
    disk.freeze().unwrap();
    let proposing = tokio::spawn({
        let node = node.clone();
        async move {
            node.propose(b"hangs".to_vec()).await.ok();
        }
    });
    wait_for_blocked_write().await;
    proposing
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_stop_does_not_wait_for_a_hung_disk() {
    let _alone = SERIAL.lock().await;
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("disk");
    let disk = Disk::mount(&dir, 64).unwrap();
    let config = configs(&dir, &["m1"]).remove(0);
    let node = leader(&[start(&config).await]).await;
    put(std::slice::from_ref(&node), b"kept").await;
    let proposing = proposing_to_a_frozen_disk(&node, &disk).await;
    // This timer starts after the shutdown's own, and is polled after it, so a stalled machine cannot reorder them.
    let later_timer = async { tokio::time::sleep(SHUTDOWN_TIMEOUT.mul_f32(1.25)).await };
    tokio::select! {
        biased;
        () = node.shutdown() => {}
        () = later_timer => panic!("the shutdown waits for the disk beyond its timeout"),
    }
    disk.thaw().unwrap();
    proposing.await.unwrap();
    drop(node);
    // The blocked write finishes in the background, and the directory is unlocked after that.
    let again = eventually("the directory", async || {
        match Consensus::start(config.clone(), Ledger::default()).await {
            Ok(node) => Some(node),
            Err(StartError::InUse(_)) => None,
            Err(other) => panic!("{other}"),
        }
    })
    .await;
    let node = leader(&[again]).await;
    assert!(has_applied(&node, b"kept"));
    node.shutdown().await;
}

static ENDED_WITH: AtomicU8 = AtomicU8::new(0);

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_hung_disk_forces_the_process_to_exit() {
    let _alone = SERIAL.lock().await;
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("disk");
    let disk = Disk::mount(&dir, 64).unwrap();
    let mut config = configs(&dir, &["m1"]).remove(0);
    config.append_timeout = Duration::from_millis(500);
    config.force_exit = Some(|code| ENDED_WITH.store(code, Ordering::Release));
    let node = leader(&[start(&config).await]).await;
    let proposing = proposing_to_a_frozen_disk(&node, &disk).await;
    let fatal = tokio::time::timeout(WAIT_TIMEOUT, node.fatal()).await.unwrap();
    assert!(matches!(fatal, FatalError::Storage(_)), "{fatal}");
    node.leadership().wait_for(|now| !now.is_leader).await.unwrap();
    assert_eq!(ENDED_WITH.load(Ordering::Acquire), 0, "the process gets time to exit gracefully");
    let code = eventually("the forced exit", async || match ENDED_WITH.load(Ordering::Acquire) {
        0 => None,
        code => Some(code),
    })
    .await;
    assert_eq!(code, 3);
    disk.thaw().unwrap();
    proposing.await.unwrap();
    node.shutdown().await;
}
