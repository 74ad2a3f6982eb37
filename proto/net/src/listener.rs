//! A port that makes the TLS handshakes of its connections.
use std::{collections::VecDeque, io, net::SocketAddr, time::Duration};

use futures::Stream;
use tokio::{
    net::{TcpListener, TcpStream},
    task::{AbortHandle, JoinSet},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, info};

use crate::{Connection, Peer, PeerIdentity, Security, certificate::common_name, tls_error::readable};

/// Deadline of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Handshakes at a time. A further one ends the oldest, so that silent connections don't block the port.
const MAX_HANDSHAKES: usize = 256;
/// A connection without a client certificate is closed after this time, in which the client gets the error message.
const UNIDENTIFIED_TIMEOUT: Duration = Duration::from_secs(10);
/// First byte of every TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// An open port. Connections without TLS or without a certificate are accepted too, with that [`PeerIdentity`], so that the client can be told
/// what is wrong.
pub struct Listener {
    tcp: TcpListener,
    security: Security,
    tasks: JoinSet<io::Result<Connection>>,
    /// The handshakes that go on, the oldest first.
    handshakes: VecDeque<AbortHandle>,
}

impl Listener {
    /// On a port that is open.
    pub fn new(tcp: TcpListener, security: Security) -> Self {
        Self { tcp, security, tasks: JoinSet::new(), handshakes: VecDeque::new() }
    }

    /// The next connection.
    pub async fn next(&mut self) -> Connection {
        loop {
            tokio::select! {
                (stream, from) = axum::serve::Listener::accept(&mut self.tcp) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        debug!(%error, "a connection keeps its delay");
                    }
                    if self.security.config().is_none() {
                        return Connection::plain(stream, from.into());
                    }
                    self.handshakes.retain(|handshake| !handshake.is_finished());
                    if self.handshakes.len() >= MAX_HANDSHAKES && let Some(oldest) = self.handshakes.pop_front() {
                        oldest.abort();
                    }
                    self.handshakes.push_back(self.tasks.spawn(accept(self.security.clone(), stream, from)));
                }
                Some(accepted) = self.tasks.join_next() => match accepted {
                    Ok(Ok(connection)) => return connection,
                    Ok(Err(error)) => info!(%error, "a connection was refused"),
                    Err(error) if error.is_cancelled() => info!("more than {MAX_HANDSHAKES} handshakes at a time: the oldest was dropped"),
                    Err(error) => info!(%error, "a handshake broke"),
                },
            }
        }
    }

    /// The connections as a stream, for tonic's server.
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

async fn accept(security: Security, stream: TcpStream, from: SocketAddr) -> io::Result<Connection> {
    let refused = |error: io::Error| io::Error::new(error.kind(), format!("{from}: {error}"));
    match timeout(HANDSHAKE_TIMEOUT, handshake(security, stream, from)).await {
        Ok(accepted) => accepted.map_err(refused),
        Err(_) => Err(refused(io::Error::new(io::ErrorKind::TimedOut, "no handshake in time"))),
    }
}

async fn handshake(security: Security, stream: TcpStream, from: SocketAddr) -> io::Result<Connection> {
    let peer = |identity| Peer { address: from.to_string(), identity };
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != TLS_HANDSHAKE {
        return Ok(
            Connection::plain(stream, peer(PeerIdentity::Unencrypted)).closing_after(UNIDENTIFIED_TIMEOUT)
        );
    }
    let material = security.material().ok_or_else(|| io::Error::other("there are no certificates"))?;
    let stream = TlsAcceptor::from(material.server.clone()).accept(stream).await.map_err(readable)?;
    Ok(match stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()).map(common_name) {
        Some(name) => Connection::encrypted(stream, peer(PeerIdentity::Name(name))),
        None => Connection::encrypted(stream, peer(PeerIdentity::NoCertificate))
            .closing_after(UNIDENTIFIED_TIMEOUT),
    })
}
