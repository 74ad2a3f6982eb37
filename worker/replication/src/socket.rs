//! The transport of a replication connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use dm_dial::{DialError, Tls, TlsStream};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// A plaintext or TLS connection, or a Unix socket.
#[derive(Debug)]
pub(crate) enum Socket {
    Plain(TcpStream),
    Local(UnixStream),
    Secure(Box<TlsStream<TcpStream>>),
}

impl Socket {
    /// Connects to a host, or to the Unix socket that `host` names.
    pub(crate) async fn connect(host: &str, port: u16) -> io::Result<Self> {
        if let Some(path) = dm_dial::socket_path(host) {
            return UnixStream::connect(path).await.map(Self::Local);
        }
        let stream = TcpStream::connect((host, port)).await?;
        // Commands are small and each waits for its response, so they must not be delayed.
        stream.set_nodelay(true)?;
        Ok(Self::Plain(stream))
    }

    /// Performs the TLS handshake, unless the connection already uses TLS.
    pub(crate) async fn upgrade_to_tls(self, tls: &Tls, host: &str) -> Result<Self, DialError> {
        match self {
            Self::Plain(stream) => {
                Ok(Self::Secure(Box::new(dm_dial::upgrade_to_tls(stream, tls, host).await?)))
            }
            secure @ Self::Secure(_) => Ok(secure),
            Self::Local(_) => Err(io::Error::other("a Unix socket cannot use TLS").into()),
        }
    }

    /// Returns the socket of the operating system.
    pub(crate) fn raw(&self) -> SockRef<'_> {
        match self {
            Self::Plain(stream) => stream.into(),
            Self::Local(stream) => stream.into(),
            Self::Secure(stream) => stream.get_ref().0.into(),
        }
    }

    /// Writes all of `bytes` and flushes the TLS buffer.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(stream) => stream.write_all(bytes).await,
            Self::Local(stream) => stream.write_all(bytes).await,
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
            Self::Local(stream) => stream.shutdown().await,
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
            Self::Local(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Secure(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}
