//! Index builds and the read-ahead, which use connections outside the lanes.
//!
//! The connections, their fence and their end at a takeover are the product's. A build records a violation if it ends
//! after a later owner has started to write.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
    time::Duration,
};

use dm_target::{Attachment, TargetError, ddl_pool_lock_name};
use dm_worker_core::context::SubtaskContext;
use parking_lot::{Mutex, MutexGuard};

pub const BUILD_TIME: Duration = Duration::from_secs(2);
const BUILD_INTERVAL: Duration = Duration::from_millis(700);

#[derive(Default)]
pub struct ExtraConnections {
    /// Set if the workers build indexes and read ahead.
    pub is_enabled: bool,
    /// Set if some transactions of the sources are DDL.
    pub replicates_ddl: bool,
    /// The negative control, in which the target reports the locks of the builds as free.
    pub hides_builds: bool,
    pub hidden_locks: BTreeSet<String>,
    /// The highest epoch of each source whose takeover has completed.
    owners: BTreeMap<Vec<u8>, i128>,
    pub builds: u64,
    pub reads: u64,
}

static STATE: LazyLock<Mutex<ExtraConnections>> = LazyLock::new(Mutex::default);

pub fn extra_connections() -> MutexGuard<'static, ExtraConnections> {
    STATE.lock()
}

impl ExtraConnections {
    /// Counts a build that the target has completed, and returns its violation, if any.
    pub fn complete_build(&mut self, source: &[u8], epoch: i128) -> Option<String> {
        self.builds += 1;
        let owner = self.owners.get(source).filter(|owner| **owner > epoch)?;
        Some(format!("an index build of epoch {epoch} has outlived the takeover of epoch {owner}"))
    }
}

/// Keeps two builds running, until one fails.
pub async fn build_indexes(attachment: &Attachment, context: &SubtaskContext) -> TargetError {
    let SubtaskContext { task, source_id: source, epoch, .. } = context;
    if !extra_connections().is_enabled {
        return std::future::pending().await;
    }
    {
        let mut state = extra_connections();
        let owner = state.owners.entry(source.clone().into_bytes()).or_default();
        *owner = i128::from(*epoch).max(*owner);
        if state.hides_builds {
            let lock = |slot| ddl_pool_lock_name(&context.subtask.meta_schema, task, source, slot);
            state.hidden_locks.extend([0, 1].map(lock));
        }
    }
    let sql = format!("ALTER TABLE '{source}' {epoch}");
    let build = async |slot: usize| {
        loop {
            tokio::time::sleep(BUILD_INTERVAL).await;
            if let Err(failed) = attachment.build_indexes(slot, Vec::new(), &sql, &[]).await {
                return failed.error;
            }
        }
    };
    tokio::select! {
        biased;
        error = build(0) => error,
        error = build(1) => error,
    }
}
