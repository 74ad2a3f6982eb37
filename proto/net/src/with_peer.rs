//! A port whose connections carry their peer.
use std::io;

use axum::{
    extract::connect_info::Connected,
    serve::{IncomingStream, Listener},
};

use crate::Peer;

/// Gives services the [`Peer`] as connect info: for `into_make_service_with_connect_info`.
pub struct WithPeer<L>(pub L);

impl<L> Listener for WithPeer<L>
where
    L: Listener,
    L::Addr: Into<Peer>,
{
    type Io = L::Io;
    type Addr = Peer;

    async fn accept(&mut self) -> (L::Io, Peer) {
        let (io, address) = self.0.accept().await;
        (io, address.into())
    }

    fn local_addr(&self) -> io::Result<Peer> {
        self.0.local_addr().map(Into::into)
    }
}

impl<L> Connected<IncomingStream<'_, WithPeer<L>>> for Peer
where
    L: Listener,
    L::Addr: Into<Peer>,
{
    fn connect_info(stream: IncomingStream<'_, WithPeer<L>>) -> Self {
        stream.remote_addr().clone()
    }
}
