//! Lets a test replace the network of the entire process with a simulated one.
use std::{
    future::Future,
    io,
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll},
};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::codegen::{Service, http::Uri};

/// A simulated connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A pending connection attempt.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Io>>> + Send>>;
type DialFuture = Pin<Box<dyn Future<Output = io::Result<TokioIo<Box<dyn Io>>>> + Send>>;

static DIAL: OnceLock<fn(String) -> Connecting> = OnceLock::new();

/// Opens all later connections of this process with `dial`, which receives `host:port`.
pub fn install(dial: fn(String) -> Connecting) {
    // Only the first call takes effect.
    let _ = DIAL.set(dial);
}

/// Returns the connector of the simulated network, if one is installed.
pub(crate) fn installed() -> Option<Dial> {
    DIAL.get().copied().map(Dial)
}

#[derive(Clone, Copy)]
pub(crate) struct Dial(fn(String) -> Connecting);

impl Service<Uri> for Dial {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = io::Error;
    type Future = DialFuture;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> DialFuture {
        let connecting = (self.0)(uri.authority().map(ToString::to_string).unwrap_or_default());
        Box::pin(async move { connecting.await.map(TokioIo::new) })
    }
}
