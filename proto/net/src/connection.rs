//! A TCP connection with or without TLS.
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;
use tokio_util::either::Either;

use crate::{Peer, access::AccessWatch, expiry::Expiry, tls_error::with_tls_hint};

/// A connection and the identity of its peer.
pub struct Connection {
    io: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    peer: Peer,
    /// Set for incoming connections. It is declared after `io`, so that the socket closes before the slot is
    /// released.
    expiry: Option<Expiry>,
    /// Set if the peer has a role by its certificate.
    access: Option<AccessWatch>,
}

impl Connection {
    /// Wraps a plaintext stream.
    pub(crate) fn plain(stream: TcpStream, peer: Peer) -> Self {
        Self { io: Either::Left(stream), peer, expiry: None, access: None }
    }

    /// Wraps a TLS stream whose handshake is complete.
    pub(crate) fn encrypted(
        stream: impl Into<TlsStream<TcpStream>>,
        peer: Peer,
        access: Option<AccessWatch>,
    ) -> Self {
        Self { io: Either::Right(Box::new(stream.into())), peer, expiry: None, access }
    }

    /// Applies the timeouts and eviction of an incoming connection.
    pub(crate) fn with_expiry(self, expiry: Expiry) -> Self {
        Self { expiry: Some(expiry), ..self }
    }

    /// Fails if the connection has been evicted or has timed out, or if its peer has lost its role.
    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Some(access) = &mut self.access {
            access.check(cx)?;
        }
        self.expiry.as_mut().map_or(Ok(()), |expiry| expiry.check(cx))
    }

    /// Records the time of a successful write, and returns `written` unchanged.
    fn record_write(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(_)), Some(expiry)) = (&written, &mut self.expiry) {
            expiry.record_write();
        }
        written
    }

    /// Returns the address and identity of the peer.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }
}

impl tonic::transport::server::Connected for Connection {
    type ConnectInfo = Peer;

    fn connect_info(&self) -> Peer {
        self.peer.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        // A server checks the client's certificate after the client has finished its handshake, so its error is read here.
        Pin::new(&mut self.io).poll_read(cx, buf).map_err(with_tls_hint)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(cx)?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
