//! A running member of the Raft group.
mod contact;
mod start;

pub use contact::PeerProbe;

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dm_proto::peer::MasterHealth;
use openraft::{
    Instant, Raft, ReadPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, LinearizableReadError, RaftError},
    raft::ClientWriteResponse,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use crate::{
    ConsensusConfig, FatalError, Leadership, Machine, Member, ProposeError, ReadError,
    candidacy::Candidacy,
    disk,
    fatal::FatalFlag,
    identity::Identity,
    leadership,
    network::{self, Channels, PeerProgress},
    snapshot,
    state::AppliedState,
    store::{Log, Watchdog},
    types::{Command, TypeConfig},
};

/// Timeout for admitting a new member, which includes waiting for it to catch up.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout of the entire shutdown: a hung disk must not keep the process alive.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// A committed command's outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposed {
    /// The command's log index, which is also the revision of the first state that contains it.
    pub index: u64,
    /// The term in which the command was proposed.
    pub term: u64,
    /// The state machine's response.
    pub response: Vec<u8>,
}

/// A handle to a running member of the Raft group. Clones refer to the same member.
pub struct Consensus<M: Machine> {
    pub(crate) inner: Arc<Inner<M>>,
}

pub(crate) struct Inner<M: Machine> {
    pub(crate) raft: Raft<TypeConfig, AppliedState<M>>,
    state: AppliedState<M>,
    pub(crate) identity: Arc<Identity>,
    store: Log,
    leadership: watch::Receiver<Leadership>,
    pub(crate) channels: Arc<Channels>,
    /// The newest command version that the state machine supports.
    version: u64,

    pub(crate) candidacy: Arc<Candidacy>,
    /// The health report that this member sends to the others.
    health: watch::Sender<Option<MasterHealth>>,
    peers: Arc<PeerProgress>,
    fatal_flag: FatalFlag,
    /// The byte budget for uncommitted proposals, one permit per byte.
    in_flight: Semaphore,
    pub(crate) config: ConsensusConfig,
    stop: CancellationToken,
    stopped: AtomicBool,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    watchdog: Mutex<Option<Watchdog>>,
}

impl<M: Machine> Clone for Consensus<M> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<M: Machine> std::fmt::Debug for Consensus<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consensus").field("node_id", &self.inner.identity.node_id).finish_non_exhaustive()
    }
}

impl<M: Machine> Consensus<M> {
    /// Returns this member's id.
    pub fn node_id(&self) -> u64 {
        self.inner.identity.node_id
    }

    /// Returns this member's name.
    pub fn name(&self) -> &str {
        &self.inner.identity.node.name
    }

    /// Returns the cluster id once it is known: 32 hexadecimal digits, generated at bootstrap and the same on
    /// every member.
    pub fn cluster_id(&self) -> Option<String> {
        self.inner.identity.cluster_id()
    }

    /// Proposes a command and waits until it is committed and applied on this member, which must be the
    /// leader. After `Unknown`, as on a timeout, the command may still be committed.
    pub async fn propose(&self, command: Vec<u8>) -> Result<Proposed, ProposeError> {
        let size = command.len();
        let max = self.inner.config.max_command;
        if size > max {
            return Err(ProposeError::TooLarge { size, max });
        }
        self.ensure_running().map_err(ProposeError::Fatal)?;

        let permits = u32::try_from(size.max(1)).unwrap_or(u32::MAX);
        let proposal = async {
            // A proposal that times out here was never submitted. The caller cannot tell, so `Unknown` is the
            // safe result.
            let Ok(_permits) = self.inner.in_flight.acquire_many(permits).await else {
                return Err(ProposeError::Fatal("shutting down".into()));
            };
            let written = self.inner.raft.client_write(Command(command)).await;
            match written {
                Ok(ClientWriteResponse { log_id, data, .. }) => {
                    // If the other members' disks go back in time, only the stored commit index keeps the next leader
                    // from overwriting this member's copy of the command. So sync it before reporting success.
                    let synced = self.inner.store.sync().await;
                    synced.map_err(|error| ProposeError::Unknown(error.to_string()))?;
                    Ok(Proposed { index: log_id.index, term: log_id.leader_id.term, response: data })
                }
                Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                    Err(ProposeError::NotLeader { leader: self.other_leader() })
                }
                Err(RaftError::APIError(error)) => Err(ProposeError::Unknown(error.to_string())),
                Err(RaftError::Fatal(error)) => {
                    Err(ProposeError::Unknown(format!("this member stopped: {error}")))
                }
            }
        };

        match tokio::time::timeout(self.inner.config.request_timeout, proposal).await {
            Ok(outcome) => outcome,
            Err(_) => Err(ProposeError::Unknown(format!(
                "no majority of the masters confirmed the command within {} ms",
                self.inner.config.request_timeout.as_millis()
            ))),
        }
    }

    /// Waits until the local state contains every command that any member acknowledged before the call, and
    /// returns the read index. Success also proves that this member was the leader during the call (Raft's
    /// ReadIndex).
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        self.ensure_running().map_err(ReadError::Fatal)?;
        let barrier = async {
            let linearizer = match self.inner.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
                Ok(linearizer) => linearizer,
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                    return Err(ReadError::NotLeader { leader: self.other_leader() });
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error))) => {
                    return Err(ReadError::NoQuorum(error.to_string()));
                }
                Err(RaftError::Fatal(error)) => return Err(ReadError::Fatal(error.to_string())),
            };
            let index = linearizer.read_log_id().index();
            linearizer
                .await_ready(&self.inner.raft)
                .await
                .map_err(|error| ReadError::Fatal(error.to_string()))?;
            Ok(index)
        };

        match tokio::time::timeout(self.inner.config.request_timeout, barrier).await {
            Ok(outcome) => outcome,
            Err(_) => Err(ReadError::NoQuorum("the request timed out".into())),
        }
    }

    /// Calls `f` with the state and the index of the last log entry in it. `apply` waits meanwhile, so `f` must be quick.
    pub fn with_state<R>(&self, f: impl FnOnce(&M, u64) -> R) -> R {
        self.inner.state.with(f)
    }

    /// Subscribes to the index of the last applied log entry.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.state.applied()
    }

    /// Subscribes to leadership changes. The initial value has no leader, so the first leader is always seen
    /// as a change.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns all members, sorted by name.
    pub fn members(&self) -> Vec<Member> {
        leadership::members(&self.inner.raft.metrics().borrow_watched())
    }

    /// Returns whether this member counts towards a majority, according to its own log.
    pub fn is_voter(&self) -> bool {
        self.inner.raft.voter_ids().any(|id| id == self.node_id())
    }

    /// Queries each voter for the newest command version that it supports, and returns the lowest with that
    /// voter's name. Fails if any voter does not respond.
    pub async fn min_voter_version(&self) -> Result<(u64, String), String> {
        let inner = &self.inner;
        let mut least = (inner.version, inner.identity.node.name.clone());
        for member in self.members().into_iter().filter(|m| m.voter && m.id != inner.identity.node_id) {
            let hello = network::hello(
                &inner.identity,
                &inner.channels,
                &member.peer_addr,
                inner.config.peer_timeout,
            );
            let response = hello.await.map_err(|status| format!("{}: {}", member.name, status.message()))?;
            if response.node_id != member.id {
                return Err(format!(
                    "{}: a different member is listening at {}",
                    member.name, member.peer_addr
                ));
            }
            least = least.min((response.version, member.name));
        }
        Ok(least)
    }

    /// Returns whether this member is the leader and a majority has acknowledged it within the last
    /// `election_max`. While this is false, a leader must not send anything to workers.
    pub fn quorum_fresh(&self) -> bool {
        let Ok(leader) = self.inner.raft.as_leader() else { return false };
        if self.ensure_running().is_err() || !self.inner.leadership.borrow().is_leader {
            return false;
        }

        let alone = self.inner.raft.voter_ids().all(|id| id == self.inner.identity.node_id);
        alone || leader.last_quorum_acked().is_some_and(|at| at.elapsed() < self.inner.config.election_max)
    }

    /// Returns whether this member is a leader with a majority, or was contacted by a leader in the last
    /// `within`. The leader that the vote on disk names does not count, because after a restart it may be long gone.
    pub fn has_leader_contact(&self, within: Duration) -> bool {
        self.quorum_fresh() || self.inner.identity.has_leader_contact(within)
    }

    /// Returns the applied state as a snapshot file, and the index of its last entry.
    pub fn snapshot_file(&self) -> std::io::Result<(Vec<u8>, u64)> {
        let (meta, data) = self.inner.state.capture();
        let mut file = snapshot::file_header(&meta, &self.cluster_id().unwrap_or_default(), &data)?;
        file.extend_from_slice(&data);
        Ok((file, meta.last_log_id.map_or(0, |id| id.index)))
    }

    /// Returns the index of the last entry in the newest snapshot, if any.
    pub fn snapshot_index(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow_watched().snapshot.map(|id| id.index)
    }

    /// Returns the index up to which the log has been purged.
    pub fn purged_index(&self) -> Option<u64> {
        self.inner.store.ends().purged.map(|id| id.index)
    }

    /// Waits for an error that requires the process to exit. Never completes after [`Self::shutdown`].
    pub fn fatal(&self) -> impl Future<Output = FatalError> + Send + 'static {
        self.inner.fatal_flag.wait()
    }

    /// Returns the error of [`Self::fatal`], if it has occurred already.
    pub fn fatal_error(&self) -> Option<FatalError> {
        self.inner.fatal_flag.get()
    }

    /// Stops the member, waiting a few seconds at most. The caller should transfer leadership first.
    /// Idempotent.
    pub async fn shutdown(&self) {
        let inner = &self.inner;
        let deadline = tokio::time::Instant::now() + SHUTDOWN_TIMEOUT;
        if inner.stopped.swap(true, Ordering::AcqRel) {
            return;
        }

        inner.in_flight.close();
        inner.stop.cancel();
        match tokio::time::timeout_at(deadline, inner.raft.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the consensus engine panicked"),
            Err(_) => tracing::warn!("timed out stopping the consensus engine"),
        }

        let tasks = std::mem::take(&mut *inner.tasks.lock());
        for mut task in tasks {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                tracing::warn!("timed out stopping a background task of the consensus engine");
                task.abort();
            }
        }

        let this = inner.clone();
        let closing = disk::blocking(move || {
            this.store.close();
            drop(this.watchdog.lock().take());
            this.identity.release();
        });
        if tokio::time::timeout_at(deadline, closing).await.is_err() {
            tracing::warn!("timed out closing the Raft log; the disk is not responding");
        }
    }

    /// Fails with the reason if this member was shut down or has a fatal error.
    pub(crate) fn ensure_running(&self) -> Result<(), String> {
        if self.inner.stopped.load(Ordering::Acquire) {
            return Err("shut down".into());
        }
        match self.inner.fatal_flag.get() {
            Some(error) => Err(error.to_string()),
            None => Ok(()),
        }
    }

    /// Returns the known leader, unless it is this member.
    pub(crate) fn other_leader(&self) -> Option<Member> {
        let leader = self.inner.leadership.borrow().leader.clone();
        leader.filter(|leader| leader.id != self.inner.identity.node_id)
    }
}
