//! Starts a member: its data directory, the openraft engine and the background tasks.
use std::{
    io,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use dm_failpoints::Safeguard;
use dm_net::Listener;
use futures::{FutureExt as _, Stream, TryStreamExt as _};
use openraft::{Config, ConfigError, Raft, SnapshotPolicy, errors::RaftError};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{Notify, Semaphore, watch},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use super::{ADMISSION_TIMEOUT, Consensus, Inner};
use crate::{
    ConsensusConfig, FatalError, Machine, StartError,
    bootstrap::Bootstrap,
    candidacy::Candidacy,
    data_dir::SNAPSHOT_DIR,
    disk,
    fatal::FatalFlag,
    identity::Identity,
    joint_membership, latency,
    leader_exit::LeaderExitWatch,
    leadership,
    log_guard::LogGuard,
    network::{self, Channels, NetworkFactory, PeerProgress, PeerService, WatchedConnection},
    revocations::Revocations,
    snapshot::SnapshotDir,
    state::AppliedState,
    store::{Log, Watchdog},
    timers::Timers,
    types::{PeerNode, TypeConfig},
};

/// Timeout for sending and installing a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

impl<M: Machine> Consensus<M> {
    /// Opens the data directory and starts the member and its peer service. Requires a multi-threaded
    /// runtime.
    ///
    /// Returns before the member belongs to a cluster: it founds or joins one in the background. If the data
    /// directory then turns out to be unusable, [`Self::fatal`] reports it.
    pub async fn start(config: ConsensusConfig, machine: M) -> Result<Self, StartError> {
        let config = config.validated()?;
        let listener = dm_net::bind(&config.peer_listen)
            .await
            .map_err(|error| StartError::io(format!("cannot listen on {}", config.peer_listen), error))?;
        let incoming = Listener::new(listener, config.security.clone()).incoming();
        Self::start_on(config, machine, incoming).await
    }

    /// Starts the member like [`Self::start`], but accepts peer connections from `incoming`.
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
            let config = config.clone();
            let fatal_flag = fatal_flag.clone();
            move || open_storage(&config, machine, fatal_flag)
        };
        let opened = disk::blocking(opening).await;
        let OpenedStorage { identity, store, state } =
            opened.map_err(|error| StartError::Engine(error.to_string()))??;

        let channels = Arc::new(Channels::new(config.security.clone(), config.election_max));
        let log_guard = Arc::new(LogGuard::default());
        let peers = Arc::new(PeerProgress::default());
        let network = NetworkFactory {
            log_guard: log_guard.clone(),
            peers: peers.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            timeout: config.peer_timeout,
        };
        let engine = Arc::new(engine_config(&config)?);
        let starting = async {
            let raft = Raft::new(identity.node_id, engine, network, store.clone(), state.clone()).await?;
            // The metrics list no members until the engine has started, and a member that read them earlier would take
            // its data directory for a new one. This empty request waits until the engine has started.
            raft.with_raft_state(|_| ()).await?;
            Ok::<_, RaftError<TypeConfig, ConfigError>>(raft)
        };
        let raft = starting.await.map_err(|error| match fatal_flag.get() {
            // Replaying the log hit an unsupported command, so restarting this version does not help.
            Some(FatalError::Incompatible(text)) => StartError::Refused(text),
            _ => StartError::Engine(error.to_string()),
        })?;
        let watchdog = start_watchdog(&store, &config, &fatal_flag)?;

        let stop = CancellationToken::new();
        let (leadership_task, leadership) = leadership::watch_leadership(
            raft.metrics(),
            identity.node_id,
            channels.clone(),
            fatal_flag.clone(),
            stop.clone(),
        );
        let candidacy = Arc::new(Candidacy::new({
            let raft = raft.clone();
            let fatal_flag = fatal_flag.clone();
            // A member that has failed never campaigns again.
            move |enabled| raft.runtime_config().elect(enabled && fatal_flag.get().is_none())
        }));

        let revocations = Revocations {
            raft: raft.clone(),
            state: state.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            config: config.clone(),
        };
        revocations.enforce_applied();
        let knows_revocations = CancellationToken::new();

        let health = watch::Sender::new(None);
        let service = PeerService {
            state: state.clone(),
            log_guard,
            health: health.subscribe(),
            security: config.security.clone(),
            knows_revocations: knows_revocations.clone(),
            raft: raft.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            timeout: config.peer_timeout,
            admission_timeout: ADMISSION_TIMEOUT,
            version,
            candidacy: candidacy.clone(),
        };

        // A closed peer connection is the first sign that the leader has exited.
        let closed = Arc::new(Notify::new());
        let exit_watch = LeaderExitWatch {
            raft: raft.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            config: config.clone(),
            candidacy: candidacy.clone(),
            closed: closed.clone(),
        };
        let incoming =
            incoming.map_ok(move |connection| WatchedConnection { connection, closed: closed.clone() });
        let serving = {
            let stop = stop.clone();
            let fatal_flag = fatal_flag.clone();
            async move {
                if let Err(error) = network::serve(incoming, service, stop).await {
                    fatal_flag.raise(FatalError::Engine(format!("the peer service stopped: {error}")));
                }
            }
        };

        // The master opens its client port when this function returns, so that port waits for the revocations too.
        let mut tasks = vec![tokio::spawn(leadership_task), tokio::spawn(serving)];
        Box::pin(revocations.ask_at_start()).await;
        knows_revocations.cancel();

        let bootstrap = Bootstrap {
            candidacy: candidacy.clone(),
            raft: raft.clone(),
            identity: identity.clone(),
            channels: channels.clone(),
            initial_cluster: config.initial_cluster.clone(),
            join: config.join.clone(),
            wait_for_name: config.wait_for_name,
            timeout: config.peer_timeout,
            admission_timeout: ADMISSION_TIMEOUT,
            contact_time: (network::MIN_CONNECT_TIMEOUT + config.election_max)
                .max(config.quiet_period() + config.heartbeat),
            fatal_flag: fatal_flag.clone(),
        };
        let joining = {
            let stop = stop.clone();
            async move {
                // Cancelling at shutdown is safe, because every bootstrap step can be repeated.
                stop.run_until_cancelled(bootstrap.run()).await;
            }
        };

        let timers = Timers {
            raft: raft.clone(),
            identity: identity.clone(),
            config: config.clone(),
            candidacy: candidacy.clone(),
        };
        let timing = run_timers(timers, exit_watch, fatal_flag.clone(), stop.clone());

        let finishing = joint_membership::complete_interrupted_changes(raft.clone(), config.election_max);
        let measuring = latency::warn_about_high_latency(
            raft.clone(),
            identity.clone(),
            channels.clone(),
            config.clone(),
        );
        let until_stop = stop.clone().run_until_cancelled_owned(futures::future::join(finishing, measuring));

        tasks.extend([tokio::spawn(joining), tokio::spawn(timing), tokio::spawn(until_stop.map(drop))]);
        if config.security.config().is_some() {
            tasks.push(tokio::spawn(stop.clone().run_until_cancelled_owned(revocations.follow()).map(drop)));
        }

        let in_flight = Semaphore::new(config.max_in_flight);
        let inner = Inner {
            raft,
            state,
            identity,
            store,
            leadership,
            channels,
            version,
            candidacy,
            health,
            peers,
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
}

struct OpenedStorage<M> {
    identity: Arc<Identity>,
    store: Log,
    state: AppliedState<M>,
}

/// Opens the data directory and the log, and restores `machine` from the newest snapshot. Blocks on disk I/O.
fn open_storage<M: Machine>(
    config: &ConsensusConfig,
    mut machine: M,
    fatal_flag: FatalFlag,
) -> Result<OpenedStorage<M>, StartError> {
    crate::preflight::check_stored_formats(config, &mut machine)?;
    #[cfg(not(feature = "simulation"))]
    let (dir, store) = {
        let dir = crate::data_dir::DataDir::open(&config.data_dir, &config.name)?;
        let store = Log::open(&dir, fatal_flag.clone())?;
        (dir, store)
    };
    #[cfg(feature = "simulation")]
    let (dir, store) = Log::open(config, &fatal_flag)?;

    let cluster = watch::Sender::new(dir.member().cluster_id.clone());
    let snapshots = SnapshotDir::new(dir.path().join(SNAPSHOT_DIR));
    let purged = store.ends().purged;
    let state = AppliedState::open(snapshots, machine, purged, cluster.subscribe(), fatal_flag.clone())?;
    let node = PeerNode::new(&config.name, &config.advertise_peer, &config.advertise_client);
    let identity = Identity::new(dir, node, &config.initial_cluster, cluster, store.clone(), fatal_flag);
    Ok(OpenedStorage { identity, store, state })
}

/// Starts the thread that detects a hung disk. A simulated disk has nothing to watch.
fn start_watchdog(
    store: &Log,
    config: &ConsensusConfig,
    fatal_flag: &FatalFlag,
) -> Result<Option<Watchdog>, StartError> {
    let write_timers = store.write_timers();
    if write_timers.is_empty() {
        return Ok(None);
    }

    let watchdog =
        Watchdog::start(write_timers, config.append_timeout, fatal_flag.clone(), config.force_exit)
            .map_err(|error| StartError::io("cannot start the disk watchdog", error))?;
    Ok(Some(watchdog))
}

/// Triggers heartbeats and elections until the member is shut down or has a fatal error.
async fn run_timers<M: Machine>(
    timers: Timers<M>,
    exit_watch: LeaderExitWatch<M>,
    fatal_flag: FatalFlag,
    stop: CancellationToken,
) {
    let raft = timers.raft.clone();
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        error = fatal_flag.wait() => {
            // The process may take a while to exit. Let the other members elect a leader in the meantime.
            raft.runtime_config().heartbeat(false);
            raft.runtime_config().elect(false);
            tracing::error!(%error, "this master must exit after a fatal error");
        }
        never = timers.run() => never,
        never = exit_watch.run() => never,
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn engine_config(config: &ConsensusConfig) -> Result<Config, StartError> {
    let engine = Config {
        cluster_name: "raft-dm".into(),
        // openraft also uses this interval as the heartbeat timeout. `Timers` sends the heartbeats in
        // between.
        heartbeat_interval: millis(config.heartbeat_timeout()),
        quorum_loss_probe_interval: Some(millis(config.quiet_period())),
        election_timeout_min: millis(config.election_min),
        election_timeout_max: millis(config.election_max),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_every),
        // A follower gets a snapshot only if it needs entries that are no longer in the log.
        replication_lag_threshold: config.snapshot_every.max(config.log_keep) + config.log_keep,
        max_in_snapshot_log_to_keep: config.log_keep,
        purge_batch_size: config.log_keep.clamp(1, 256),
        max_payload_entries: 256,
        enable_pre_vote: Some(true),
        // The election timer starts disabled. `Candidacy` enables it once this member may start an election.
        enable_elect: false,
        // A follower whose disk was restored catches up. `LogGuard` restricts its vote until then.
        allow_log_reversion: Some(Safeguard::CatchUp.is_enabled()),
        // A restarted leader would otherwise start an election without a pre-vote, and depose its successor.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    engine.validate().map_err(|error| StartError::Config(error.to_string()))
}
