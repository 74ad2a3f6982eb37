//! Accepts connections up to a limit and authenticates their clients.
use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures::Stream;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, info, warn};

use crate::{
    Connection, Peer, PeerIdentity, Security,
    access::AccessWatch,
    activity::FIRST_REQUEST_TIMEOUT,
    bind::BACKLOG,
    certificate::Subject,
    expiry::Expiry,
    log_throttle::should_log,
    slots::{Slot, Slots},
    tls_error::with_tls_hint,
    token_handshake,
};

/// Measured from the first byte of the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The lifetime of a connection whose client has no role, which is enough to deliver the error message.
const UNIDENTIFIED_TIMEOUT: Duration = Duration::from_secs(10);
/// First byte of every TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
/// Detects a dead host after one minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(30))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

/// A listening port. It also accepts connections that lack TLS, a certificate or a join token, and marks them
/// in their [`PeerIdentity`], so that the client can receive an error message.
pub struct Listener {
    tcp: TcpListener,
    security: Security,
    slots: Arc<Slots>,
    /// An accepted connection that is waiting for a slot.
    pending: Option<(TcpStream, SocketAddr)>,
    handshakes: JoinSet<Option<Connection>>,
}

impl Listener {
    /// Wraps a bound socket and raises its backlog.
    pub fn new(tcp: TcpListener, security: Security) -> Self {
        if let Err(error) = SockRef::from(&tcp).listen(BACKLOG.into()) {
            debug!(%error, "cannot raise the listen backlog");
        }
        Self { tcp, security, slots: Slots::by_descriptor_limit(), pending: None, handshakes: JoinSet::new() }
    }

    /// Returns the next connection that has completed its handshake. This method is cancel-safe.
    pub async fn next(&mut self) -> Connection {
        loop {
            tokio::select! {
                biased;
                Some(done) = self.handshakes.join_next() => match done {
                    Ok(Some(connection)) => return connection,
                    Ok(None) => {}
                    Err(error) => info!(%error, "a handshake task failed"),
                },
                slot = self.slots.acquire(), if self.pending.is_some() => {
                    if let Some((stream, from)) = self.pending.take() {
                        self.handshakes.spawn(establish_connection(self.security.clone(), stream, from, slot));
                    }
                }
                accepted = accept_with_retry(&self.tcp, &self.slots), if self.pending.is_none() => self.pending = Some(accepted),
            }
        }
    }

    /// Converts the listener to a stream of connections for tonic's server.
    pub fn incoming(self) -> impl Stream<Item = io::Result<Connection>> + Send + 'static {
        futures::stream::unfold(
            self,
            |mut listener| async move { Some((Ok(listener.next().await), listener)) },
        )
    }
}

impl axum::serve::Listener for Listener {
    type Io = Connection;
    type Addr = Peer;

    async fn accept(&mut self) -> (Connection, Peer) {
        let connection = self.next().await;
        let peer = connection.peer().clone();
        (connection, peer)
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Ok(self.tcp.local_addr()?.into())
    }
}

/// Accepts a TCP connection, retrying after every error. Unless the error is a disconnect or timeout, evicts
/// an inactive connection first to free a file descriptor.
async fn accept_with_retry(tcp: &TcpListener, slots: &Slots) -> (TcpStream, SocketAddr) {
    loop {
        match tcp.accept().await {
            Ok((stream, mut from)) => {
                // On `[::]`, an IPv4 client appears as `::ffff:10.0.0.1`. Logs and audit entries show its own address.
                from.set_ip(from.ip().to_canonical());
                return (stream, from);
            }
            Err(error) if is_disconnect_or_timeout(&error) => {
                debug!(%error, "a client disconnected before it was accepted")
            }
            // The usual cause is a lack of file descriptors, so wait for one to be freed.
            Err(error) => {
                if should_log("", "accept") {
                    warn!(%error, "cannot accept connections; closing inactive ones and retrying");
                }
                slots.evict_one().await;
            }
        }
    }
}

/// Returns whether the client merely disconnected or timed out, which is routine for probes and port
/// scanners.
fn is_disconnect_or_timeout(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | TimedOut | UnexpectedEof)
}

/// Sets the socket options and performs the handshake. Returns `None` if it fails or times out, or if the
/// connection is evicted.
async fn establish_connection(
    security: Security,
    stream: TcpStream,
    from: SocketAddr,
    slot: Slot,
) -> Option<Connection> {
    let activity = Arc::clone(&slot.activity);
    let admitting = async {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;

        let mut first = [0];
        if timeout(FIRST_REQUEST_TIMEOUT, stream.peek(&mut first)).await?? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        timeout(HANDSHAKE_TIMEOUT, handshake(&security, stream, first[0], from, slot)).await?
    };

    match activity.evicted.run_until_cancelled(admitting).await? {
        Ok(connection) => return Some(connection),
        // The handshake has already logged a wrong token.
        Err(error) if is_disconnect_or_timeout(&error) || error.kind() == io::ErrorKind::PermissionDenied => {
            debug!(%from, %error, "a connection closed before its first request");
        }
        Err(error) => info!(error = %format!("{from}: {error}"), "rejected a connection"),
    }
    None
}

/// Performs the TLS or join token handshake that `first_byte` indicates, if any, and records the client's
/// identity.
async fn handshake(
    security: &Security,
    mut stream: TcpStream,
    first_byte: u8,
    from: SocketAddr,
    slot: Slot,
) -> io::Result<Connection> {
    let activity = Arc::clone(&slot.activity);
    let peer = |identity| Peer { address: from.to_string(), identity, activity: Some(activity) };

    let Some(credentials) = security.credentials() else {
        let has_token = first_byte == token_handshake::MAGIC[0]
            && token_handshake::server_handshake(&mut stream, security.join_token(), &from.to_string())
                .await?;
        let identity = if has_token { PeerIdentity::JoinToken } else { PeerIdentity::TlsOff };
        return Ok(Connection::plain(stream, peer(identity)).with_expiry(Expiry::new(slot, None)));
    };

    let unidentified = Some(UNIDENTIFIED_TIMEOUT);
    if first_byte != TLS_HANDSHAKE {
        let connection = Connection::plain(stream, peer(PeerIdentity::Unencrypted));
        return Ok(connection.with_expiry(Expiry::new(slot, unidentified)));
    }

    let tls_context = credentials.tls_context();
    let acceptor = TlsAcceptor::from(tls_context.server.clone());
    let stream = acceptor.accept(stream).await.map_err(with_tls_hint)?;
    let (_, session) = stream.get_ref();
    let subject = session.peer_certificates().and_then(|chain| chain.first()).map(Subject::of).map(Arc::new);
    let identity = subject.clone().map_or(PeerIdentity::NoCertificate, PeerIdentity::Certificate);

    // The lifetime also ends a connection that nothing watches because its client gets a role only later.
    let access = subject.and_then(|subject| AccessWatch::new(&credentials.access, subject, &tls_context));
    let max_lifetime = if access.is_some() { None } else { unidentified };
    Ok(Connection::encrypted(stream, peer(identity), access).with_expiry(Expiry::new(slot, max_lifetime)))
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Keepalive detects a host that has disappeared without sending FIN.
    #[tokio::test]
    async fn accepted_connection_has_tcp_keepalive() {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(tcp.local_addr().unwrap()).await.unwrap();
        client.write_all(b"G").await.unwrap();
        let (stream, from) = tcp.accept().await.unwrap();
        let socket = SockRef::from(&stream).try_clone().unwrap();
        let slot = Slots::by_descriptor_limit().acquire().await;
        assert!(establish_connection(Security::default(), stream, from, slot).await.is_some());
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(30));
    }
}
