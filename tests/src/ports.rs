//! Allocates free TCP ports.

use std::net::TcpListener;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use parking_lot::Mutex;
use rand::RngExt as _;

/// Ports below the kernel's ephemeral range (32768 and up). Otherwise an outgoing connection could take the
/// port of a server that is being restarted.
const PORTS: Range<u16> = 12_000..32_000;

/// Returns a port of 127.0.0.1 that nothing listens on, and reserves it for the life of this process. The caller listens
/// only later, and not at all while its server is down, so concurrent tests would otherwise take each other's ports.
pub fn free_port() -> u16 {
    static RESERVATIONS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());
    let mut random = rand::rng();
    for _ in 0..5000 {
        let port = random.random_range(PORTS);
        // Only one socket can have an abstract name, and the kernel releases the name when its process exits.
        let name = SocketAddr::from_abstract_name(format!("raft-dm-port-{port}"));
        if let Ok(reservation) = name.and_then(|name| UnixDatagram::bind_addr(&name))
            && TcpListener::bind(("127.0.0.1", port)).is_ok()
        {
            RESERVATIONS.lock().push(reservation);
            return port;
        }
    }
    // The range is exhausted, so let the kernel choose. If that fails too, return 0, which no server accepts.
    TcpListener::bind(("127.0.0.1", 0)).and_then(|l| l.local_addr()).map_or(0, |a| a.port())
}
