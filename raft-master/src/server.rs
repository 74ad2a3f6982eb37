//! Starts and stops a master: consensus, the duties of the leader, the client port.
use std::{future::Future, io, sync::Arc, time::Duration};

use axum::middleware::from_fn_with_state;
use dm_consensus::{Consensus, FatalError, StartError};
use dm_net::{Authentication, Listener, MAX_REQUEST_BYTES, Peer, RequestBudget, unknown_path, with_probes};
use dm_proto::{etcd::kv_server::KvServer, pb::master_server::MasterServer};
use tokio::{sync::watch, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::{
    api::{EtcdStub, MasterService, role_for_path},
    duties,
    history::History,
    history_recorder, http,
    machine::ClusterMachine,
    master_monitor::monitor_masters,
    metrics::{Metrics, MetricsError},
    node::Node,
    notifications::notify_while_leading,
    settings::Settings,
};

/// The timeout of each step of a graceful shutdown. The sum stays below DM's 20 s.
const SHUTDOWN_STEP_TIMEOUT: Duration = Duration::from_secs(4);
const _: () = assert!(dm_consensus::SHUTDOWN_TIMEOUT.as_millis() < SHUTDOWN_STEP_TIMEOUT.as_millis());

/// Why a master cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// The client port cannot be opened.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The configured address.
        address: String,
        /// The system's error.
        source: io::Error,
    },
    /// The consensus layer cannot start.
    #[error(transparent)]
    Consensus(#[from] StartError),
    /// A metric is invalid.
    #[error("cannot register the metrics: {0}")]
    Metrics(#[from] MetricsError),
}

impl ServerError {
    /// Returns the exit code of the process for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Consensus(error) => error.exit_code(),
            Self::Listen { .. } | Self::Metrics(_) => 1,
        }
    }
}

/// One running master.
pub struct Server {
    node: Arc<Node>,
    duties: JoinHandle<()>,
    port: JoinHandle<()>,
    close_port: CancellationToken,
}

impl Server {
    /// Opens the client port, starts Raft, and starts serving.
    pub async fn start(settings: Settings) -> Result<Self, ServerError> {
        let listener = dm_net::bind(&settings.listen)
            .await
            .map_err(|source| ServerError::Listen { address: settings.listen.clone(), source })?;
        let consensus = Consensus::start(settings.consensus.clone(), ClusterMachine::default()).await?;
        let listener = Listener::new(listener, settings.security.clone());
        Self::start_on(settings, consensus, listener)
    }

    /// Starts the API and the leader duties on a running Raft node and an open listener.
    pub fn start_on<L>(
        settings: Settings,
        consensus: Consensus<ClusterMachine>,
        listener: L,
    ) -> Result<Self, ServerError>
    where
        L: axum::serve::Listener,
        L::Addr: Into<Peer>,
    {
        let node = Arc::new(Node {
            metrics: Metrics::new(settings.security.clone())?,
            settings,
            consensus: Box::new(Box::new(consensus)),
            leader: watch::Sender::new(None),
            history: History::default(),
            masters: Default::default(),
            stopping: CancellationToken::new(),
        });

        let close_port = CancellationToken::new();
        let service = Arc::new(MasterService::new(node.clone()));
        let grpc = MasterServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MAX_REQUEST_BYTES)
            .max_encoding_message_size(usize::MAX);
        let grpc = tonic::service::Routes::new(grpc).add_service(KvServer::new(EtcdStub));
        let app = http::routes(node.clone(), service).merge(grpc.into_axum_router());

        // This is the minimum role for the port. `api::service` checks the role for each command.
        let authentication = Authentication {
            security: node.settings.security.clone(),
            names: Arc::new(node.settings.host_names()),
            required_role: role_for_path,
        };
        let budget = RequestBudget::new(http::is_exempt_from_budget, http::refusal_response);
        let app = app.fallback(unknown_path).layer(from_fn_with_state(budget, RequestBudget::check));
        let app = app.layer(from_fn_with_state(authentication, Authentication::check));
        let probed = node.clone();
        let app = with_probes(app, move || http::is_ready(&probed));

        let port = tokio::spawn(dm_net::serve(listener, app, close_port.clone()));
        let duties = tokio::spawn(duties::run(node.clone()));
        info!(name = %node.settings.name, listen = %node.settings.listen, "dm-master is serving");
        Ok(Self { node, duties, port, close_port })
    }

    /// Returns the shared state of the master.
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Serves until `stop` completes and then shuts down gracefully. Returns immediately on a fatal error.
    pub async fn run(mut self, stop: impl Future<Output = ()>) -> Result<(), FatalError> {
        let fatal = self.node.consensus.fatal();
        let outcome = tokio::select! {
            biased;
            fatal = fatal => Err(fatal),
            () = stop => Ok(()),
            never = self.node.settings.security.watch_certificates() => never,
            never = Box::pin(monitor_masters(&self.node)) => never,
            // The simulation checks nothing that depends on the history.
            never = history_recorder::maintain_history(&self.node), if !dm_net::is_simulated() => never,
            never = Box::pin(notify_while_leading(&self.node)) => never,
            ended = &mut self.port => {
                Err(FatalError::Engine(format!("the server on the client port stopped unexpectedly: {ended:?}")))
            }
            ended = &mut self.duties => Err(FatalError::Engine(format!("the leader duties stopped unexpectedly: {ended:?}"))),
        };

        // The duties stop when consensus fails, possibly after `fatal` was polled. The exit code must be that of
        // the root cause.
        let outcome = outcome.map_err(|error| self.node.consensus.fatal_error().unwrap_or(error));
        if let Err(fatal) = &outcome {
            // The disk may be hanging, so exit without transferring leadership or waiting for anything.
            error!(%fatal, "exiting after a fatal error");
            self.node.stopping.cancel();
            self.close_port.cancel();
            return outcome;
        }

        let fatal = self.node.consensus.fatal();
        tokio::select! {
            biased;
            fatal = fatal => {
                error!(%fatal, "fatal error during shutdown");
                Err(fatal)
            }
            () = self.stop() => Ok(()),
        }
    }

    /// Shuts down gracefully: transfers leadership, then stops the duties, the client port and Raft, each
    /// with a timeout.
    async fn stop(self) {
        let node = &self.node;
        info!("stopping");
        if node.consensus.leadership().borrow().is_leader {
            match timeout(SHUTDOWN_STEP_TIMEOUT, node.consensus.transfer_leader(None)).await {
                Ok(Ok(())) => info!("transferred leadership"),
                Ok(Err(error)) => info!(%error, "cannot transfer leadership"),
                Err(_) => info!("timed out transferring leadership"),
            }
        }

        node.stopping.cancel();
        if timeout(SHUTDOWN_STEP_TIMEOUT, self.duties).await.is_err() {
            warn!("timed out waiting for the leader duties to stop");
        }

        self.close_port.cancel();
        let abort = self.port.abort_handle();
        if timeout(SHUTDOWN_STEP_TIMEOUT, self.port).await.is_err() {
            warn!("closing the client connections that are still open");
            abort.abort();
        }

        if timeout(SHUTDOWN_STEP_TIMEOUT, node.consensus.shutdown()).await.is_err() {
            warn!("timed out waiting for Raft to stop");
        }
        info!("stopped");
    }
}
