//! One running member of the group.
use std::{
    future::Future,
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dm_net::Listener;
use futures::{FutureExt as _, Stream};
use openraft::{
    Config, Instant, Raft, ReadPolicy, SnapshotPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, LinearizableReadError, RaftError},
    raft::ClientWriteResponse,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    sync::{Semaphore, watch},
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::{
    ConsensusConfig, FatalError, Leadership, Machine, Member, ProposeError, ReadError, StartError,
    bootstrap::Bootstrap,
    disk, distance,
    fatal::FatalFlag,
    identity::Identity,
    joint, leadership,
    network::{self, Channels, NetworkFactory, PeerService},
    snapshot::SnapshotFolder,
    state::AppliedState,
    store::{Log, Watchdog},
    timers::Timers,
    types::{Command, PeerNode, TypeConfig},
};

/// Deadline of sending and installing one snapshot.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(60);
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
    /// Opens the data directory and starts the member and its peer service.
    ///
    /// Returns before the member belongs to a cluster: it founds or joins one in the background. [`Self::fatal`] tells
    /// when that finds that this data directory must not be used. Needs a multi-thread runtime.
    pub async fn start(config: ConsensusConfig, machine: M) -> Result<Self, StartError> {
        let config = config.validated()?;
        let listener = TcpListener::bind(&config.peer_listen)
            .await
            .map_err(|error| StartError::io(format!("listening on {}", config.peer_listen), error))?;
        let incoming = Listener::new(listener, config.security.clone()).incoming();
        Self::start_on(config, machine, incoming).await
    }

    /// The same; `incoming` gives the connections of the other members.
    pub async fn start_on<I>(
        config: ConsensusConfig,
        machine: M,
        incoming: impl Stream<Item = io::Result<I>> + Send + 'static,
    ) -> Result<Self, StartError>
    where
        I: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
    {
        let config = config.validated()?;
        let version = machine.version();
        let fatal_flag = FatalFlag::new();
        let opening = {
            let (config, fatal_flag) = (config.clone(), fatal_flag.clone());
            move || open(&config, machine, fatal_flag)
        };
        let opened = disk::blocking(opening).await;
        let (identity, store, state) = opened.map_err(|error| StartError::Engine(error.to_string()))??;

        let channels = Arc::new(Channels::new(config.security.clone(), config.election_max));
        let quiet = Arc::new(AtomicBool::new(false));
        let network = NetworkFactory {
            identity: identity.clone(),
            channels: channels.clone(),
            timeout: config.peer_timeout,
            quiet: quiet.clone(),
        };
        let engine = Arc::new(engine_config(&config)?);
        let started = Raft::new(identity.node_id, engine, network, store.clone(), state.clone()).await;
        let raft = started.map_err(|error| match fatal_flag.get() {
            // Found while the log was applied again: a restart of this version does not help.
            Some(FatalError::Incompatible(text)) => StartError::Refused(text),
            _ => StartError::Engine(error.to_string()),
        })?;
        // A simulated disk has nothing to watch.
        let watchdog = match store.write_timers() {
            write_timers if write_timers.is_empty() => None,
            write_timers => Some(
                Watchdog::start(write_timers, config.append_bound, fatal_flag.clone(), config.last_resort)
                    .map_err(|error| StartError::io("starting the watchdog", error))?,
            ),
        };

        let stop = CancellationToken::new();
        let (leadership_task, leadership) = leadership::follow(
            raft.metrics(),
            identity.node_id,
            channels.clone(),
            fatal_flag.clone(),
            stop.clone(),
        );
        let evicted = Arc::new(AtomicBool::new(false));
        let service = PeerService {
            raft: raft.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            timeout: config.peer_timeout,
            admission: ADMISSION_DEADLINE,
            version,
            evicted: evicted.clone(),
        };
        let serving = {
            let (stop, fatal_flag, security) = (stop.clone(), fatal_flag.clone(), config.security.clone());
            async move {
                if let Err(error) = network::serve(incoming, service, security, stop).await {
                    fatal_flag.raise(FatalError::Engine(format!("the peer service ended: {error}")));
                }
            }
        };
        let bootstrap = Bootstrap {
            raft: raft.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            initial_cluster: config.initial_cluster.clone(),
            join: config.join.clone(),
            timeout: config.peer_timeout,
            admission: ADMISSION_DEADLINE,
            contact_time: (network::CONNECT + config.election_max)
                .max(config.quiet_period() + config.heartbeat),
            fatal_flag: fatal_flag.clone(),
        };
        let joining = {
            let stop = stop.clone();
            async move {
                // Cancelled at shutdown; each of its steps can be repeated.
                stop.run_until_cancelled(bootstrap.run()).await;
            }
        };
        let timers = Timers { raft: raft.clone(), config: config.clone(), evicted: evicted.clone(), quiet };
        let timing = {
            let (stop, fatal_flag, raft) = (stop.clone(), fatal_flag.clone(), raft.clone());
            async move {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => {}
                    error = fatal_flag.wait() => {
                        // The process may take a while to end. The other members can elect a leader without waiting for that.
                        raft.runtime_config().heartbeat(false);
                        raft.runtime_config().elect(false);
                        tracing::error!(%error, "this member must end");
                    }
                    never = timers.run() => match never {},
                }
            }
        };
        let finishing = joint::finish(raft.clone(), config.election_max);
        let measuring = distance::warn(raft.clone(), identity.clone(), channels.clone(), config.clone());
        let until_stop = stop.clone().run_until_cancelled_owned(futures::future::join(finishing, measuring));
        let tasks = vec![
            tokio::spawn(leadership_task),
            tokio::spawn(serving),
            tokio::spawn(joining),
            tokio::spawn(timing),
            tokio::spawn(until_stop.map(drop)),
        ];
        let in_flight = Semaphore::new(config.max_in_flight);
        let inner = Inner {
            raft,
            state,
            identity,
            store,
            leadership,
            channels,
            version,
            evicted,
            fatal_flag,
            in_flight,
            config,
            stop,
            stopped: AtomicBool::new(false),
            tasks: Mutex::new(tasks),
            watchdog: Mutex::new(watchdog),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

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
        let tasks = std::mem::take(&mut *inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for mut task in tasks {
            if tokio::time::timeout_at(until, &mut task).await.is_err() {
                tracing::warn!("a task did not stop in time");
                task.abort();
            }
        }
        let this = inner.clone();
        let closing = disk::blocking(move || {
            this.store.close();
            drop(this.watchdog.lock().unwrap_or_else(PoisonError::into_inner).take());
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

type Opened<M> = (Arc<Identity>, Log, AppliedState<M>);

fn open<M: Machine>(
    config: &ConsensusConfig,
    mut machine: M,
    fatal_flag: FatalFlag,
) -> Result<Opened<M>, StartError> {
    crate::preflight::check(config, &mut machine)?;
    #[cfg(not(feature = "simulation"))]
    let (dir, store) = {
        let dir = crate::data_dir::DataDir::open(&config.data_dir, &config.name)?;
        let store = Log::open(&dir, fatal_flag.clone())?;
        (dir, store)
    };
    #[cfg(feature = "simulation")]
    let (dir, store) = Log::open(config, &fatal_flag)?;
    let cluster = watch::channel(dir.member().cluster_id.clone()).0;
    let folder = SnapshotFolder::new(dir.path().join("snapshots"));
    let purged = store.ends().1;
    let state = AppliedState::open(folder, machine, purged, cluster.subscribe(), fatal_flag.clone())?;
    let node = PeerNode::new(&config.name, &config.advertise_peer, &config.advertise_client);
    let identity = Identity::new(dir, node, &config.initial_cluster, cluster, store.clone(), fatal_flag);
    Ok((identity, store, state))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn engine_config(config: &ConsensusConfig) -> Result<Config, StartError> {
    let engine = Config {
        cluster_name: "raft-dm".into(),
        // The engine takes this for the deadline of a heartbeat, too. `Timers` sends the heartbeats in between.
        heartbeat_interval: millis(config.heartbeat_deadline()),
        quorum_loss_probe_interval: Some(millis(config.quiet_period())),
        election_timeout_min: millis(config.election_min),
        election_timeout_max: millis(config.election_max),
        install_snapshot_timeout: millis(SNAPSHOT_DEADLINE),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        // A follower behind the log gets a snapshot; one within it gets entries.
        replication_lag_threshold: config.snapshot_every.max(config.log_keep) + config.log_keep,
        max_in_snapshot_log_to_keep: config.log_keep,
        purge_batch_size: config.log_keep.clamp(1, 256),
        max_payload_entries: 256,
        enable_pre_vote: Some(true),
        // `committed` is not synced to disk, so a leader that was restored without an election could serve a read without some entries that
        // it had committed. The lease of a restarted leader is over anyway: an election costs it no time.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    engine.validate().map_err(|error| StartError::Config(error.to_string()))
}
