//! The transport of a replication connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use dm_dial::{DialError, Tls, TlsStream};
use tokio::io::{AsyncRead, AsyncWriteExt as _, ReadBuf};
use tokio::net::TcpStream;

/// A plaintext or TLS connection.
#[derive(Debug)]
pub(crate) enum Socket {
    Plain(TcpStream),
    Secure(Box<TlsStream<TcpStream>>),
}

impl Socket {
    /// Performs the TLS handshake, unless the connection already uses TLS.
    pub(crate) async fn upgrade_to_tls(self, tls: &Tls, host: &str) -> Result<Self, DialError> {
        match self {
            Self::Plain(stream) => {
                Ok(Self::Secure(Box::new(dm_dial::upgrade_to_tls(stream, tls, host).await?)))
            }
            secure @ Self::Secure(_) => Ok(secure),
        }
    }

    /// Returns the underlying TCP stream.
    pub(crate) fn tcp(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Secure(stream) => stream.get_ref().0,
        }
    }

    /// Writes all of `bytes` and flushes the TLS buffer.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.write_all(bytes).await,
            Self::Secure(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
        }
    }

    /// Shuts down the write side of the connection.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.shutdown().await,
            Self::Secure(stream) => stream.shutdown().await,
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Secure(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}
