//! Encrypted connections to masters and workers.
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
use tokio_rustls::TlsConnector;
use tonic::codegen::Service;

use crate::{Connection, credentials::Credentials, tls_error::readable};

/// Makes connections with the present certificates.
pub struct Connector(pub Arc<Credentials>);

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let material = self.0.material();
        Box::pin(async move {
            let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
            let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(443))).await?;
            stream.set_nodelay(true)?;
            let address = stream.peer_addr()?;
            // The name is only sent to the server; `NodeVerifier` does not compare it.
            let name = ServerName::try_from(host)
                .or_else(|_| ServerName::try_from("node"))
                .map_err(io::Error::other)?;
            let connecting = TlsConnector::from(Arc::clone(&material.client)).connect(name, stream);
            let stream = connecting.await.map_err(readable)?;
            Ok(TokioIo::new(Connection::encrypted(stream, address.into())))
        })
    }
}
