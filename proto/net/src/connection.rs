//! One connection, encrypted or not.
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

use crate::{Peer, expiry::Expiry, tls_error::readable};

/// A connection, and who is at its other end.
pub struct Connection {
    io: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    peer: Peer,
    /// Of an incoming one. After `io`, so that its slot is free only when its descriptor is.
    expiry: Option<Expiry>,
}

impl Connection {
    /// Not encrypted.
    pub(crate) fn plain(stream: TcpStream, peer: Peer) -> Self {
        Self { io: Either::Left(stream), peer, expiry: None }
    }

    /// Encrypted, after the handshake.
    pub(crate) fn encrypted(stream: impl Into<TlsStream<TcpStream>>, peer: Peer) -> Self {
        Self { io: Either::Right(Box::new(stream.into())), peer, expiry: None }
    }

    /// The same as an incoming one.
    pub(crate) fn expiring(self, expiry: Expiry) -> Self {
        Self { expiry: Some(expiry), ..self }
    }

    fn check_end(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        self.expiry.as_mut().map_or(Ok(()), |expiry| expiry.check(cx))
    }

    fn note(&mut self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(_)), Some(expiry)) = (&written, &mut self.expiry) {
            expiry.wrote();
        }
        written
    }

    /// Who is at the other end.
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
        self.check_end(cx)?;
        // A server checks the client's certificate after the client has finished its handshake, so its error is read here.
        Pin::new(&mut self.io).poll_read(cx, buf).map_err(readable)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_end(cx)?;
        let written = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.note(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_end(cx)?;
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        self.note(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_end(cx)?;
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_end(cx)?;
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
