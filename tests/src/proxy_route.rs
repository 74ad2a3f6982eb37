//! Lets a proxy treat one process differently, as firewalls and database accounts treat one host.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

/// The kernel's list can skip a socket while others open and close.
const LIST_ATTEMPTS: usize = 10;

/// What happens to the new connections of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// They stay silent, as behind a firewall.
    Dropped,
    /// They get MySQL's error 1130 without reaching the server, whose accounts need not change.
    HostNotAllowed,
    /// The server sees them come from this loopback address, and applies that host's accounts.
    From(Ipv4Addr),
}

impl Route {
    /// Returns the connection to `server`, or `None` once this route has dealt with the `client`.
    pub(crate) async fn connect(
        self,
        client: &mut TcpStream,
        server: SocketAddr,
    ) -> Result<Option<TcpStream>> {
        match self {
            Self::From(host) => {
                let socket = TcpSocket::new_v4()?;
                socket.bind((host, 0).into())?;
                return Ok(Some(socket.connect(server).await?));
            }
            Self::HostNotAllowed => {
                let message = b"Host 'worker' is not allowed to connect to this MySQL server";
                let error = [&[0xff][..], &1130_u16.to_le_bytes(), message].concat();
                client.write_all(&[&u32::try_from(error.len())?.to_le_bytes()[..], &error].concat()).await?;
            }
            Self::Dropped => {}
        }
        tokio::io::copy(client, &mut tokio::io::sink()).await?;
        Ok(None)
    }
}

/// Returns whether the process `pid` has opened the connection that the proxy has accepted as `client`.
pub(crate) async fn is_from_process(client: &TcpStream, pid: u32) -> Result<bool> {
    let ports = (client.peer_addr()?.port(), client.local_addr()?.port());
    tokio::task::spawn_blocking(move || {
        // A process that has exited has no descriptors.
        let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd")) else { return Ok(false) };
        let socket = format!("socket:[{}]", find_inode(ports)?);
        let mut links = descriptors.flatten().filter_map(|entry| fs::read_link(entry.path()).ok());
        Ok(links.any(|link| link.as_os_str() == socket.as_str()))
    })
    .await?
}

fn find_inode((local_port, remote_port): (u16, u16)) -> Result<String> {
    let local = format!(":{local_port:04X}");
    let remote = format!(":{remote_port:04X}");
    let mut found = None;
    for _ in 0..LIST_ATTEMPTS {
        let sockets = fs::read_to_string("/proc/net/tcp")?;
        found = sockets.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, from, to, _, _, _, _, _, _, inode, ..] if from.ends_with(&local) && to.ends_with(&remote) => {
                Some(inode.to_owned())
            }
            _ => None,
        });
        if found.is_some() {
            break;
        }
    }
    found.context("the client has closed its socket")
}
