//! One running member of the group.
mod start;

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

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
    ConsensusConfig, FatalError, Leadership, Machine, Member, ProposeError, ReadError, disk,
    fatal::FatalFlag,
    identity::Identity,
    leadership,
    network::{self, Channels},
    state::AppliedState,
    store::{Log, Watchdog},
    types::{Command, TypeConfig},
};

/// Deadline of an admission, which waits for the new member to catch up.
pub(crate) const ADMISSION_DEADLINE: Duration = Duration::from_secs(60);
/// A shutdown may take this long as a whole: a hung disk must not keep the process alive.
const STOP_DEADLINE: Duration = Duration::from_secs(3);

/// A committed command's outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposed {
    /// Its index in the log, which is also the revision of the first state that contains it.
    pub index: u64,
    /// The term it was proposed in.
    pub term: u64,
    /// What the machine answered.
    pub response: Vec<u8>,
}

/// One running member of the group; clones share it.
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
    /// Newest version of the commands that the machine applies.
    version: u64,
    /// Whether an operator has told this member not to stand for election.
    pub(crate) evicted: Arc<AtomicBool>,
    fatal_flag: FatalFlag,
    /// Bytes that further proposals may have while those in flight are not committed.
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
    /// This member's id.
    pub fn node_id(&self) -> u64 {
        self.inner.identity.node_id
    }

    /// This member's name.
    pub fn name(&self) -> &str {
        &self.inner.identity.node.name
    }

    /// The group's id, once known: 32 hexadecimal digits, made at bootstrap, the same on every member.
    pub fn cluster_id(&self) -> Option<String> {
        self.inner.identity.cluster_id()
    }

    /// The group's id as a watch.
    pub fn cluster_id_watch(&self) -> watch::Receiver<Option<String>> {
        self.inner.identity.cluster_watch()
    }

    /// Proposes a command and waits until it is committed and applied here.
    pub async fn propose(&self, command: Vec<u8>) -> Result<Proposed, ProposeError> {
        let (size, max) = (command.len(), self.inner.config.max_command);
        if size > max {
            return Err(ProposeError::TooLarge { size, max });
        }
        self.alive().map_err(ProposeError::Fatal)?;
        let permits = u32::try_from(size.max(1)).unwrap_or(u32::MAX);
        let proposal = async {
            // A proposal that still waits here at the deadline was never made. The caller can't tell: `Unknown` is the safe answer.
            let Ok(_permits) = self.inner.in_flight.acquire_many(permits).await else {
                return Err(ProposeError::Fatal("shutting down".into()));
            };
            let written = self.inner.raft.client_write(Command(command)).await;
            match written {
                Ok(ClientWriteResponse { log_id, data, .. }) => {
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
                "no majority confirmed it within {} ms",
                self.inner.config.request_timeout.as_millis()
            ))),
        }
    }

    /// Linearizable read (ReadIndex): once it returns, the state here contains everything that had been
    /// acknowledged by anybody before the call, and this member was the leader meanwhile, in its own term.
    pub async fn read_barrier(&self) -> Result<u64, ReadError> {
        self.alive().map_err(ReadError::Fatal)?;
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
            Err(_) => Err(ReadError::NoQuorum("no answer in time".into())),
        }
    }

    /// Calls `f` with the state and the index of the last log entry in it. `apply` waits meanwhile, so `f` must be quick.
    pub fn with_state<R>(&self, f: impl FnOnce(&M, u64) -> R) -> R {
        self.inner.state.with(f)
    }

    /// Index of the last log entry that is applied.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.state.applied()
    }

    /// Who leads. A start begins without a leader, so that the first one is always a change.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// All members, by name.
    pub fn members(&self) -> Vec<Member> {
        leadership::members(&self.inner.raft.metrics().borrow_watched())
    }

    /// The least version of commands that a voter applies, and that voter's name. The error says who did not answer.
    pub async fn least_version(&self) -> Result<(u64, String), String> {
        let inner = &self.inner;
        let mut least = (inner.version, inner.identity.node.name.clone());
        for member in self.members().into_iter().filter(|m| m.voter && m.id != inner.identity.node_id) {
            let hello = network::hello(
                &inner.identity,
                &inner.channels,
                &member.peer_addr,
                inner.config.peer_timeout,
            );
            let answer = hello.await.map_err(|status| format!("{}: {}", member.name, status.message()))?;
            if answer.node_id != member.id {
                return Err(format!("{}: another member answers at {}", member.name, member.peer_addr));
            }
            least = least.min((answer.version, member.name));
        }
        Ok(least)
    }

    /// Whether this member leads and a majority has confirmed it within the last `election_max`. While this is false, a leader must
    /// not tell workers anything.
    pub fn quorum_fresh(&self) -> bool {
        let Ok(leader) = self.inner.raft.as_leader() else { return false };
        if self.alive().is_err() || !self.inner.leadership.borrow().is_leader {
            return false;
        }
        let alone = self.inner.raft.voter_ids().all(|id| id == self.inner.identity.node_id);
        alone || leader.last_quorum_acked().is_some_and(|at| at.elapsed() < self.inner.config.election_max)
    }

    /// Whether this member leads with a majority behind it, or has heard a leader within this time. The vote on disk
    /// names a leader too, but after a restart that one may have ended long ago.
    pub fn hears_leader(&self, within: Duration) -> bool {
        self.quorum_fresh() || self.inner.identity.hears_leader(within)
    }

    /// Asks for a snapshot now; the log is purged behind it.
    pub async fn snapshot_now(&self) -> Result<(), FatalError> {
        let asked = self.inner.raft.trigger().snapshot().await;
        asked.map_err(|error| FatalError::Engine(error.to_string()))
    }

    /// Index of the last entry in the newest snapshot, if there is one.
    pub fn snapshot_index(&self) -> Option<u64> {
        self.inner.raft.metrics().borrow_watched().snapshot.map(|id| id.index)
    }

    /// Index up to which the log has been purged.
    pub fn purged_index(&self) -> Option<u64> {
        self.inner.store.ends().1.map(|id| id.index)
    }

    /// Completes with the reason when the process must end. It never does after [`Self::shutdown`].
    pub fn fatal(&self) -> impl Future<Output = FatalError> + Send + 'static {
        self.inner.fatal_flag.wait()
    }

    /// Stops the member and waits for it, a few seconds at most. Transfer leadership before. May be called again.
    pub async fn shutdown(&self) {
        let inner = &self.inner;
        let until = tokio::time::Instant::now() + STOP_DEADLINE;
        if inner.stopped.swap(true, Ordering::AcqRel) {
            return;
        }
        inner.in_flight.close();
        inner.stop.cancel();
        match tokio::time::timeout_at(until, inner.raft.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the consensus engine had panicked"),
            Err(_) => tracing::warn!("the consensus engine did not stop in time"),
        }
        let tasks = std::mem::take(&mut *inner.tasks.lock());
        for mut task in tasks {
            if tokio::time::timeout_at(until, &mut task).await.is_err() {
                tracing::warn!("a task did not stop in time");
                task.abort();
            }
        }
        let this = inner.clone();
        let closing = disk::blocking(move || {
            this.store.close();
            drop(this.watchdog.lock().take());
            this.identity.release();
        });
        if tokio::time::timeout_at(until, closing).await.is_err() {
            tracing::warn!("the log did not close in time; the disk hangs");
        }
    }

    pub(crate) fn alive(&self) -> Result<(), String> {
        if self.inner.stopped.load(Ordering::Acquire) {
            return Err("shut down".into());
        }
        match self.inner.fatal_flag.get() {
            Some(error) => Err(error.to_string()),
            None => Ok(()),
        }
    }

    /// The leader, unless this member believes itself to be it.
    pub(crate) fn other_leader(&self) -> Option<Member> {
        let leader = self.inner.leadership.borrow().leader.clone();
        leader.filter(|leader| leader.id != self.inner.identity.node_id)
    }
}
