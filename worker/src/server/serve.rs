//! Accepts connections until the process ends.
use std::{sync::Arc, time::Duration};

use axum::{middleware::from_fn_with_state, response::IntoResponse, serve::Listener};
use dm_net::{Authentication, HostNames, Peer, RequestBudget, unknown_path, with_probes};
use dm_proto::{
    config::Role, pb::worker_server::WorkerServer, worker::worker_session_server::WorkerSessionServer,
};
use dm_worker_core::context::Process;
use tonic::service::Routes;

use super::{http, session::SessionService, worker_api::WorkerService};

/// The size limit for a master's message. An assignment can contain the configuration of every task.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Serves gRPC and HTTP on `listener` until `process.closed` is cancelled.
pub(crate) async fn serve<L>(process: Arc<Process>, listener: L)
where
    L: Listener,
    L::Addr: Into<Peer>,
{
    let closed = process.closed.clone();
    let service = WorkerSessionServer::new(SessionService::new(Arc::clone(&process)))
        .max_decoding_message_size(MAX_MESSAGE_BYTES);
    let worker_api = WorkerServer::new(WorkerService { process: Arc::clone(&process) });

    let names = Arc::new(HostNames {
        advertised: process.settings.advertise_addr.clone(),
        allowed_origins: process.settings.allowed_origins.clone(),
    });
    let authentication = Authentication { security: process.security.clone(), names, required_role };

    let app = Routes::new(service)
        .add_service(worker_api)
        .into_axum_router()
        .merge(http::router(Arc::clone(&process)));
    let budget = RequestBudget::new(is_exempt_from_budget, |_, status, error| {
        (status, format!("{}\n", error.message())).into_response()
    });
    let app = app.fallback(unknown_path).layer(from_fn_with_state(budget, RequestBudget::check));
    let app = app.layer(from_fn_with_state(authentication, Authentication::check));
    dm_net::serve(listener, with_probes(app, move || process.is_ready()), closed).await;
}

/// Returns the role that a request for `path` requires. The leader's calls carry database passwords; all
/// others are read-only.
fn required_role(path: &str) -> Role {
    if path.starts_with("/raftdm.worker.") { Role::Node } else { Role::Viewer }
}

/// Returns whether `path` is served whatever other requests hold. Only DM's `Worker` service reads a body from callers other
/// than the leader.
fn is_exempt_from_budget(path: &str) -> bool {
    path.starts_with("/raftdm.worker.") || matches!(path, "/metrics" | "/status" | "/health" | "/ready")
}

/// Waits up to `time_limit` for all gRPC sessions with leaders to send their final report and close.
pub(crate) async fn wait_for_sessions_to_close(process: &Process, time_limit: Duration) {
    let mut sessions = process.sessions.subscribe();
    // After a timeout, the leader sees a closed stream and a refused connection instead.
    let _ = tokio::time::timeout(time_limit, sessions.wait_for(|open| *open == 0)).await;
}
