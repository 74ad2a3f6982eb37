//! Serves HTTP/1 and HTTP/2, with pings and a graceful shutdown of idle connections.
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

/// The idle time before an HTTP/2 ping, and also the timeout for its response.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// Limits the headers and the read buffer of HTTP/1, which any client can fill on each of its connections.
const MAX_HEADER_BYTES: usize = 32 << 10;

/// Serves `app` until `stop` is cancelled, then closes the port and waits for the requests in progress. Each
/// request has its [`Peer`] as an extension.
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

/// Serves one connection, and shuts it down gracefully when it is idle for too long or `stop` is cancelled.
async fn serve_connection<I>(io: I, peer: Peer, app: Router, stop: CancellationToken)
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let app = TowerToHyperService::new(app);
    let request_peer = peer.clone();
    let service = service_fn(move |mut request: http::Request<Incoming>| {
        request.extensions_mut().insert(request_peer.clone());
        app.call(request)
    });

    let mut builder = Builder::new(TokioExecutor::new());
    // hyper's header timeout would include the idle time before the request.
    builder.http1().header_read_timeout(None).max_buf_size(MAX_HEADER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL);

    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), service));
    let result = tokio::select! {
        biased;
        result = connection.as_mut() => result,
        _ = stop.run_until_cancelled(wait_for_idle_timeout(&peer)) => {
            // For HTTP/2 this sends GOAWAY: requests in flight complete, and the client reconnects for the
            // next one.
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = result {
        debug!(from = %peer.address, %error, "a connection closed with an error");
    }
}

/// Waits until the connection has been inactive for too long. Never returns if its activity is not tracked.
async fn wait_for_idle_timeout(peer: &Peer) {
    let Some(activity) = &peer.activity else { return std::future::pending().await };
    while activity.deadline() > Instant::now() {
        sleep_until(activity.deadline()).await;
    }
}
