//! HTTP/1 and HTTP/2 on a port, with pings, and an orderly end for idle connections.
use std::{pin::pin, time::Duration};

use axum::{Router, middleware::from_fn, serve::Listener};
use hyper::{
    body::Incoming,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, sleep_until},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::debug;

use crate::{Peer, track_request};

/// An HTTP/2 connection is pinged after this much silence, and closed after as much again.
const PING: Duration = Duration::from_secs(30);

/// Serves until `stop`; then closes the port, and waits for the requests that have begun. Each request has its [`Peer`] as an extension.
pub async fn serve<L>(mut listener: L, app: Router, stop: CancellationToken)
where
    L: Listener,
    L::Addr: Into<Peer>,
{
    let app = app.layer(from_fn(track_request)).with_state(());
    let connections = TaskTracker::new();
    while let Some((io, peer)) = stop.run_until_cancelled(listener.accept()).await {
        connections.spawn(serve_connection(io, peer.into(), app.clone(), stop.clone()));
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn serve_connection<I>(io: I, peer: Peer, app: Router, stop: CancellationToken)
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (app, of_requests) = (TowerToHyperService::new(app), peer.clone());
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        request.extensions_mut().insert(of_requests.clone());
        app.call(request)
    });
    let mut builder = Builder::new(TokioExecutor::new());
    // hyper's own time-out for headers would count the idle time before them too.
    builder.http1().header_read_timeout(None);
    builder.http2().timer(TokioTimer::new()).keep_alive_interval(PING).keep_alive_timeout(PING);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
    let ended = tokio::select! {
        biased;
        ended = connection.as_mut() => ended,
        _ = stop.run_until_cancelled(past_deadline(&peer)) => {
            // With HTTP/2 this is a GOAWAY: a request that is under way is not lost, and the next one connects again.
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        debug!(from = %peer.address, %error, "a connection has ended");
    }
}

async fn past_deadline(peer: &Peer) {
    let Some(activity) = &peer.activity else { return std::future::pending().await };
    while activity.deadline() > Instant::now() {
        sleep_until(activity.deadline()).await;
    }
}
