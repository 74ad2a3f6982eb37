//! Accepts connections until the process ends.
use std::{sync::Arc, time::Duration};

use axum::{middleware::from_fn_with_state, serve::Listener};
use dm_net::{Authentication, HostNames, Peer, unknown_path};
use dm_proto::{
    config::Role, pb::worker_server::WorkerServer, worker::worker_session_server::WorkerSessionServer,
};
use tonic::service::Routes;

use super::{http, session::SessionService, worker_api::WorkerService};
use crate::context::Process;

/// Largest message of a master: assignments are whole, with the files of every task.
const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Serves both protocols on the listener; ends when `process.closed` is cancelled.
pub async fn serve<L>(process: Arc<Process>, listener: L)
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
    let authentication = Authentication { security: process.security.clone(), names, needs };
    let app = Routes::new(service).add_service(worker_api).into_axum_router().merge(http::router(process));
    let app = app.fallback(unknown_path).layer(from_fn_with_state(authentication, Authentication::check));
    dm_net::serve(listener, app, closed).await;
}

/// A leader's orders carry the passwords of databases; everything else only shows what is going on.
fn needs(path: &str) -> Role {
    if path.starts_with("/raftdm.worker.") { Role::Node } else { Role::Viewer }
}

/// Gives open sessions time to send the last report; without sessions there is nothing to wait for.
pub async fn said_goodbye(process: &Process, deadline: Duration) {
    let mut sessions = process.sessions.subscribe();
    // Past the deadline the leader sees the closed stream instead, and a refused connect.
    let _ = tokio::time::timeout(deadline, sessions.wait_for(|open| *open == 0)).await;
}
