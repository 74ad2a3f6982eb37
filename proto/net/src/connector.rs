//! Opens mutually authenticated connections to masters and workers.
use std::{
    future::Future,
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::codegen::Service;

use crate::{
    Connection, ExpectedWorker, Subject, access::AccessWatch, credentials::Credentials,
    join_token::JoinToken, tls_context::TlsContext, tls_error::with_tls_hint, token_handshake, worker_only,
};

/// The connector that tonic uses for authenticated connections.
#[derive(Clone)]
pub(crate) enum Connector {
    /// Uses TLS with the current certificates. Of the worker-only certificates, it accepts only that of the expected
    /// worker.
    Tls(Arc<Credentials>, Option<Arc<ExpectedWorker>>),
    /// Uses plaintext after the join token handshake.
    Token(Arc<JoinToken>),
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let connection = match connector {
                Self::Tls(credentials, worker) => connect_tls(&uri, &credentials, worker.as_deref()).await,
                Self::Token(token) => connect_with_token(&uri, &token).await,
            };
            connection.map(TokioIo::new)
        })
    }
}

/// Returns the host of `uri`, without the brackets of an IPv6 address.
fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

async fn dial(uri: &Uri, default_port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host(uri), uri.port_u16().unwrap_or(default_port))).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects with TLS. Nothing is sent to a server whose key is revoked.
async fn connect_tls(
    uri: &Uri,
    credentials: &Credentials,
    worker: Option<&ExpectedWorker>,
) -> io::Result<Connection> {
    let tls_context = credentials.tls_context();
    let stream = handshake_tls(uri, &tls_context).await?;
    let address = stream.get_ref().0.peer_addr()?;
    let server = server_subject(&stream)?;
    worker_only::check_server(&server, worker)
        .map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))?;

    // The handshake has checked the name, so only a revocation leaves the server without a role.
    let revoked = format!("the key {} of its certificate is revoked", server.key);
    let access = AccessWatch::new(&credentials.access, Arc::new(server), &tls_context)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, revoked))?;
    Ok(Connection::encrypted(stream, address.into(), Some(access)))
}

/// Returns whom the server's certificate identifies.
pub(crate) fn server_subject(stream: &TlsStream<TcpStream>) -> io::Result<Subject> {
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    certificate.map(Subject::of).ok_or_else(|| io::Error::other("the server has presented no certificate"))
}

/// Connects, and verifies the CA and the common name of the server's certificate.
pub(crate) async fn handshake_tls(uri: &Uri, tls_context: &TlsContext) -> io::Result<TlsStream<TcpStream>> {
    let stream = dial(uri, 443).await?;

    // The name is only sent to the server; `NodeVerifier` does not compare it.
    let name = ServerName::try_from(host(uri).to_owned())
        .or_else(|_| ServerName::try_from("node"))
        .map_err(io::Error::other)?;

    let connecting = TlsConnector::from(Arc::clone(&tls_context.client)).connect(name, stream);
    connecting.await.map_err(with_tls_hint)
}

/// Connects and performs the join token handshake. If the token is optional and the server does not support
/// the handshake, reconnects without it.
async fn connect_with_token(uri: &Uri, token: &JoinToken) -> io::Result<Connection> {
    let server = uri.authority().map(ToString::to_string).unwrap_or_default();
    let mut stream = dial(uri, 80).await?;
    if !token_handshake::client_handshake(&mut stream, token, &server).await? {
        stream = dial(uri, 80).await?;
    }
    Ok(Connection::plain(stream, server.into()))
}
