//! Opens a listening socket.
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use rustix::io::Errno;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket};
use tracing::info;

/// The length of the kernel's accept queue. A client that finds it full retries only after a second.
pub(crate) const BACKLOG: u16 = 1024;

/// Listens on `host:port`.
///
/// The host `[::]` means all addresses of IPv4 and IPv6, or only those of IPv4 if the kernel lacks IPv6. The same
/// configuration therefore works on every host. `0.0.0.0` never includes IPv6, which a firewall may not cover.
pub async fn bind(address: &str) -> io::Result<TcpListener> {
    match address.parse::<SocketAddr>() {
        Ok(wildcard) if wildcard.ip() == Ipv6Addr::UNSPECIFIED => bind_all_addresses(wildcard).await,
        _ => TcpListener::bind(address).await,
    }
}

async fn bind_all_addresses(wildcard: SocketAddr) -> io::Result<TcpListener> {
    let socket = match TcpSocket::new_v6() {
        Ok(socket) => socket,
        Err(error) if Errno::from_io_error(&error) == Some(Errno::AFNOSUPPORT) => {
            info!(address = %wildcard, "this host has no IPv6; listening on IPv4 only");
            return TcpListener::bind((Ipv4Addr::UNSPECIFIED, wildcard.port())).await;
        }
        Err(error) => return Err(error),
    };

    // With the sysctl net.ipv6.bindv6only, the socket would reject IPv4 clients.
    SockRef::from(&socket).set_only_v6(false)?;
    // A restarted process must not wait for its previous connections to leave TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(wildcard)?;
    socket.listen(BACKLOG.into())
}
