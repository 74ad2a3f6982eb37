//! openraft's state machine over a [`Machine`]: the applied state in memory, snapshots in files.
use std::{io, sync::Arc};

use dm_failpoints::{Failpoint, hold};
use futures::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::watch;

use crate::{
    FatalError, Machine, StartError,
    data_dir::REJOIN_ADVICE,
    disk,
    fatal::FatalFlag,
    snapshot::SnapshotDir,
    types::{LogId, Membership, Snapshot, SnapshotData, SnapshotMeta, StoredMembership, TypeConfig},
};

/// The applied state; clones share it.
pub struct AppliedState<M> {
    shared: Arc<Shared<M>>,
}

struct Shared<M> {
    inner: RwLock<Inner<M>>,
    /// Index of the last applied entry.
    applied: watch::Sender<u64>,
    snapshots: SnapshotDir,
    /// Held while snapshot files are read or written.
    files: Mutex<()>,
    cluster_id: watch::Receiver<Option<String>>,
    fatal_flag: FatalFlag,
}

struct Inner<M> {
    machine: M,
    last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl<M> Clone for AppliedState<M> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<M> std::fmt::Debug for AppliedState<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AppliedState").finish_non_exhaustive()
    }
}

impl<M: Machine> AppliedState<M> {
    /// Restores `machine` from the newest intact snapshot. Fails unless the snapshot covers `purged`, the
    /// last entry that was removed from the log.
    pub fn open(
        snapshots: SnapshotDir,
        mut machine: M,
        purged: Option<LogId>,
        cluster_id: watch::Receiver<Option<String>>,
        fatal_flag: FatalFlag,
    ) -> Result<Self, StartError> {
        let (stored, problems) =
            snapshots.newest().map_err(|error| StartError::io("cannot read the Raft snapshots", error))?;
        for problem in &problems {
            tracing::warn!(%problem, "ignoring a damaged snapshot");
        }

        let snapshot_end = stored.as_ref().and_then(|stored| stored.meta.last_log_id);
        if snapshot_end < purged {
            return Err(StartError::Refused(format!(
                "the Raft log begins after entry {:?}, but the snapshot ends at entry {:?} ({}). {REJOIN_ADVICE}",
                purged.map(|id| id.index),
                snapshot_end.map(|id| id.index),
                if problems.is_empty() { "a snapshot is missing".into() } else { problems.join("; ") },
            )));
        }

        let mut meta = SnapshotMeta::default();
        if let Some(stored) = stored {
            let known = cluster_id.borrow().clone();
            if known.as_deref().unwrap_or_default() != stored.cluster_id {
                return Err(StartError::Refused(format!(
                    "the Raft snapshot belongs to another cluster. {REJOIN_ADVICE}"
                )));
            }
            machine.restore(&stored.data).map_err(|error| StartError::Refused(error.to_string()))?;
            meta = stored.meta;
        }

        let applied = watch::Sender::new(meta.last_log_id.map_or(0, |id| id.index));
        let inner =
            RwLock::new(Inner { machine, last_applied: meta.last_log_id, membership: meta.last_membership });
        let files = Mutex::new(());
        Ok(Self { shared: Arc::new(Shared { inner, applied, snapshots, files, cluster_id, fatal_flag }) })
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner<M>> {
        self.shared.inner.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner<M>> {
        self.shared.inner.write()
    }

    /// Calls `f` with the state and the index of the last entry in it.
    pub fn with<R>(&self, f: impl FnOnce(&M, u64) -> R) -> R {
        let inner = self.read();
        f(&inner.machine, inner.last_applied.map_or(0, |id| id.index))
    }

    /// Returns the id of the last applied entry.
    pub(crate) fn last_applied(&self) -> Option<LogId> {
        self.read().last_applied
    }

    /// Copies the state together with its metadata.
    pub(crate) fn capture(&self) -> (SnapshotMeta, SnapshotData) {
        let inner = self.read();
        let meta =
            SnapshotMeta { last_log_id: inner.last_applied, last_membership: inner.membership.clone() };
        (meta, SnapshotData::from(inner.machine.snapshot()))
    }

    /// Subscribes to the index of the last applied entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.shared.applied.subscribe()
    }

    fn publish_applied_index(&self, id: Option<LogId>) {
        let index = id.map_or(0, |id| id.index);
        self.shared.applied.send_if_modified(|applied| std::mem::replace(applied, index) != index);
    }

    /// Applies one log entry and returns its response. An unsupported command raises a fatal error.
    fn apply_entry(
        &self,
        log_id: LogId,
        payload: &EntryPayload<crate::types::Command, Membership>,
    ) -> io::Result<Vec<u8>> {
        let mut inner = self.write();
        let response = match payload {
            EntryPayload::Blank => Vec::new(),
            EntryPayload::Normal(command) => match inner.machine.apply(log_id.index, &command.0) {
                Ok(response) => response,
                Err(error) => {
                    let error = FatalError::Incompatible(format!("log entry {}: {error}", log_id.index));
                    self.shared.fatal_flag.raise(error.clone());
                    return Err(io::Error::other(error));
                }
            },
            EntryPayload::Membership(membership) => {
                inner.membership = StoredMembership::new(Some(log_id), membership.clone());
                Vec::new()
            }
        };

        let command = match payload {
            EntryPayload::Normal(command) => Some(command.0.as_slice()),
            _ => None,
        };
        inner.machine.record_entry(log_id.leader_id.term, log_id.index, command);
        inner.last_applied = Some(log_id);
        Ok(response)
    }

    /// Runs an operation on snapshot files on a thread that may block.
    async fn with_snapshot_dir<R: Send + 'static>(
        &self,
        work: impl FnOnce(&SnapshotDir) -> io::Result<R> + Send + 'static,
    ) -> io::Result<R> {
        let shared = self.shared.clone();
        let work = move || {
            let _one_at_a_time = shared.files.lock();
            work(&shared.snapshots)
        };
        disk::blocking(work).await?
    }

    /// Writes a snapshot file durably. A failure also raises a fatal error.
    async fn write_snapshot(&self, meta: SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        let cluster_id = self.shared.cluster_id.borrow().clone().unwrap_or_default();
        let written =
            self.with_snapshot_dir(move |snapshots| snapshots.write(&meta, &cluster_id, &data)).await;
        if let Err(error) = &written {
            self.shared.fatal_flag.raise(FatalError::Storage(format!("cannot write a snapshot: {error}")));
        }
        written
    }
}

impl<M: Machine> RaftStateMachine<TypeConfig> for AppliedState<M> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder<M>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let inner = self.read();
        Ok((inner.last_applied, inner.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            hold(Failpoint::BeforeApply);
            let response = self.apply_entry(entry.log_id, &entry.payload)?;
            self.publish_applied_index(Some(entry.log_id));
            hold(Failpoint::AfterApply);
            if let Some(responder) = responder {
                responder.send(response);
            }
        }
        Ok(())
    }

    /// Copies the state immediately, so that the snapshot matches its metadata even if more entries are
    /// applied before it is written.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder<M> {
        let (meta, data) = self.capture();
        SnapshotBuilder { meta, data, state: self.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: SnapshotData) -> io::Result<()> {
        hold(Failpoint::BeforeInstall);
        {
            let mut inner = self.write();
            if let Err(error) = inner.machine.restore(&data) {
                self.shared.fatal_flag.raise(FatalError::Incompatible(error.to_string()));
                return Err(io::Error::other(error));
            }
            inner.last_applied = meta.last_log_id;
            inner.membership = meta.last_membership.clone();
        }
        self.publish_applied_index(meta.last_log_id);
        hold(Failpoint::HalfInstall);
        self.write_snapshot(meta.clone(), data).await?;
        hold(Failpoint::AfterInstall);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let (stored, _) = self.with_snapshot_dir(SnapshotDir::newest).await?;
        Ok(stored.map(|stored| Snapshot { meta: stored.meta, snapshot: stored.data }))
    }
}

/// A copy of the state, ready to be written.
#[derive(Debug)]
pub struct SnapshotBuilder<M> {
    state: AppliedState<M>,
    meta: SnapshotMeta,
    data: SnapshotData,
}

impl<M: Machine> RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder<M> {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.state.write_snapshot(self.meta.clone(), self.data.clone()).await?;
        Ok(Snapshot { meta: self.meta.clone(), snapshot: self.data.clone() })
    }
}
