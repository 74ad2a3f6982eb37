//! A TCP proxy that injects network faults.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::proxy_route::{Route, is_from_process};

/// How long before its turn a connection may queue data on a limited link. Without this allowance, a late timer
/// would leave the link idle.
const LINK_QUEUE_TIME: Duration = Duration::from_millis(10);

/// One direction of a link with limited bandwidth, which all connections share.
#[derive(Debug)]
struct LimitedLink {
    mbit_per_second: u32,
    busy_until: Mutex<Instant>,
}

impl LimitedLink {
    fn new(mbit_per_second: u32) -> Self {
        Self { mbit_per_second, busy_until: Mutex::new(Instant::now()) }
    }

    /// Reserves the link for `bytes`, and returns the time at which their transmission starts.
    fn reserve(&self, bytes: usize) -> Instant {
        let mut busy_until = self.busy_until.lock();
        let start = Instant::now().max(*busy_until);
        *busy_until = start + Duration::from_micros(8 * bytes as u64) / self.mbit_per_second;
        start
    }
}

/// The faults that the proxy currently injects.
#[derive(Debug, Clone, Default)]
struct Faults {
    /// Data for the server is held back.
    hold_to_server: bool,
    /// Data for the client is held back.
    hold_to_client: bool,
    /// One-way delay, in each direction.
    delay: Duration,
    /// A one-way delay that is not a fault, so it remains when the proxy heals.
    base_latency: Option<Duration>,
    /// The links to the server and to the client, if bandwidth is limited. They remain when the proxy heals.
    links: Option<[Arc<LimitedLink>; 2]>,
    /// The rate of each new connection in each direction, in Mbit/s. It remains when the proxy heals.
    connection_speed: Option<u32>,
    /// The bytes that were forwarded to the server and to the client.
    forwarded: Arc<[AtomicU64; 2]>,
    /// New connections are reset too.
    refuse: bool,
    /// The process whose new connections take another route.
    routed: Option<(u32, Route)>,
    /// The number of resets so far. Incrementing it resets all existing connections.
    cuts: u64,
    /// The last reset affected only the client side. The server side stays open and silent until the proxy
    /// heals.
    keep_server_side: bool,
    /// The version that replaces the server's in its greeting. It remains when the proxy heals.
    greeting_version: Option<&'static str>,
}

/// Forwards TCP connections, initially without faults. Dropping the proxy closes them.
#[derive(Debug)]
pub struct Proxy {
    addr: SocketAddr,
    faults: watch::Sender<Faults>,
    acceptor: JoinHandle<()>,
    round_trips: Arc<AtomicU64>,
    destination: Arc<Mutex<SocketAddr>>,
}

impl Proxy {
    /// Starts a proxy on a free port that forwards to `to_port` on 127.0.0.1.
    pub async fn start(to_port: u16) -> Result<Self> {
        Self::start_on(Ipv4Addr::LOCALHOST, to_port).await
    }

    /// Starts a proxy on a free port of the local address `ip` that forwards to `to_port` on the same
    /// address.
    pub async fn start_on(ip: Ipv4Addr, to_port: u16) -> Result<Self> {
        Self::start_at(ip, 0, to_port).await
    }

    /// Starts a proxy that forwards from `port` to `to_port`, both on the local address `ip`.
    pub async fn start_at(ip: Ipv4Addr, port: u16, to_port: u16) -> Result<Self> {
        let destination = Arc::new(Mutex::new(SocketAddr::from((ip, to_port))));
        let current_destination = Arc::clone(&destination);
        let listener = TcpListener::bind((ip, port)).await?;
        let addr = listener.local_addr()?;
        let (faults, watched) = watch::channel(Faults::default());
        let round_trips = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&round_trips);
        let acceptor = tokio::spawn(async move {
            // Aborting this task drops the set, which closes every connection.
            let mut connections = JoinSet::new();
            loop {
                tokio::select! {
                    accepted = listener.accept() => match accepted {
                        Ok((client, _)) => {
                            let to = *current_destination.lock();
                            connections.spawn(serve(client, to, watched.clone(), Arc::clone(&counted)));
                        }
                        Err(e) => eprintln!("the proxy cannot accept a connection: {e}"),
                    },
                    Some(_) = connections.join_next() => {}
                }
            }
        });
        Ok(Self { addr, faults, acceptor, round_trips, destination })
    }

    /// Returns the port on which the proxy listens.
    pub fn port(&self) -> u16 {
        self.addr.port()
    }

    /// Forwards new connections to another port, as a changed DNS name does. Existing connections stay where they are.
    pub fn redirect(&self, to_port: u16) {
        self.destination.lock().set_port(to_port);
    }

    /// Forwards new connections to another host, like a name whose DNS record has changed.
    pub fn redirect_to(&self, address: SocketAddr) {
        *self.destination.lock() = address;
    }

    /// Resets (RST) every connection on both sides and every new one, until [`Self::heal`].
    pub fn cut(&self) {
        self.faults.send_modify(|f| {
            f.cuts += 1;
            f.refuse = true;
            f.keep_server_side = false;
        });
    }

    /// Gives the new connections of the process `pid` another route, until [`Self::heal`].
    pub fn route_process(&self, pid: u32, route: Route) {
        self.faults.send_modify(|f| f.routed = Some((pid, route)));
    }

    /// Resets both sides of every existing connection. New connections work.
    pub fn reset_connections(&self) {
        self.faults.send_modify(|f| {
            f.cuts += 1;
            f.keep_server_side = false;
        });
    }

    /// Resets the client side of every existing connection. The server side stays open and silent until
    /// [`Self::heal`]. New connections work.
    pub fn abandon_server_side(&self) {
        self.faults.send_modify(|f| {
            f.cuts += 1;
            f.keep_server_side = true;
        });
    }

    /// Holds back all data in both directions, without closing any connection, until [`Self::heal`].
    pub fn black_hole(&self) {
        self.faults.send_modify(|f| (f.hold_to_server, f.hold_to_client) = (true, true));
    }

    /// Holds back the data for the server until [`Self::heal`].
    pub fn black_hole_to_server(&self) {
        self.faults.send_modify(|f| f.hold_to_server = true);
    }

    /// Holds back the data for the client until [`Self::heal`].
    pub fn black_hole_to_client(&self) {
        self.faults.send_modify(|f| f.hold_to_client = true);
    }

    /// Delays every byte by this time in each direction.
    pub fn delay(&self, delay: Duration) {
        self.faults.send_modify(|f| f.delay = delay);
    }

    /// Simulates a distant server by adding a round-trip time that [`Self::heal`] does not remove. The TCP
    /// handshake is not delayed.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.faults.send_modify(|f| f.base_latency = Some(round_trip / 2));
    }

    /// Limits the total rate of all connections in each direction. The rate must be positive, and
    /// [`Self::heal`] does not remove the limit.
    pub fn limit_bandwidth(&self, mbit_per_second: u32) {
        let link = || Arc::new(LimitedLink::new(mbit_per_second));
        self.faults.send_modify(|f| f.links = Some([link(), link()]));
    }

    /// Limits the total rate of both directions of all `proxies`, as if they shared one link.
    pub fn limit_shared_bandwidth(proxies: &[&Self], mbit_per_second: u32) {
        let link = Arc::new(LimitedLink::new(mbit_per_second));
        for proxy in proxies {
            proxy.faults.send_modify(|f| f.links = Some([Arc::clone(&link), Arc::clone(&link)]));
        }
    }

    /// Gives each new connection a fixed speed, which imitates a server with a core for every connection. The total rate
    /// divided by this speed is then the mean number of busy connections.
    pub fn limit_each_connection(&self, mbit_per_second: u32) {
        self.faults.send_modify(|f| f.connection_speed = Some(mbit_per_second));
    }

    /// Greets new connections with this version instead of the server's, as ProxySQL does.
    pub fn greet_as(&self, version: &'static str) {
        self.faults.send_modify(|f| f.greeting_version = Some(version));
    }

    /// Returns the bytes that were forwarded to the server, and to the clients.
    pub fn forwarded_bytes(&self) -> [u64; 2] {
        self.faults.borrow().forwarded.each_ref().map(|bytes| bytes.load(Ordering::Relaxed))
    }

    /// Returns the number of sequential round trips so far, across all connections.
    ///
    /// A request is numbered one higher than the last response that any client had received when the request
    /// was sent. Concurrent requests therefore count once, provided that the latency far exceeds the server's
    /// processing time.
    pub fn round_trips(&self) -> u64 {
        self.round_trips.load(Ordering::Relaxed)
    }

    /// Clears all faults and delivers the data that was held back.
    pub fn heal(&self) {
        self.faults.send_modify(|f| {
            *f = Faults {
                cuts: f.cuts,
                base_latency: f.base_latency,
                links: f.links.take(),
                connection_speed: f.connection_speed,
                greeting_version: f.greeting_version,
                forwarded: Arc::clone(&f.forwarded),
                ..Faults::default()
            }
        });
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.acceptor.abort();
    }
}

/// Forwards one connection until a peer closes it or the proxy resets it.
async fn serve(
    mut client: TcpStream,
    to: SocketAddr,
    mut faults: watch::Receiver<Faults>,
    round_trips: Arc<AtomicU64>,
) {
    // The round-trip number of this connection's last request. Waiting for the server's greeting counts as
    // the first request.
    let number = AtomicU64::new(round_trips.load(Ordering::Relaxed) + 1);
    let initial_cuts = faults.borrow().cuts;
    let refused = faults.borrow().refuse;
    let routed = faults.borrow().routed;
    let connected = if refused { None } else { connect(&mut client, to, routed).await.ok().flatten() };
    let Some(mut server) = connected else {
        // The client sees an unreachable server as a reset.
        drop(client.set_zero_linger());
        return;
    };
    drop((client.set_nodelay(true), server.set_nodelay(true)));
    let greeting_version = faults.borrow().greeting_version;
    if let Some(version) = greeting_version
        && let Err(error) = forward_greeting(&mut server, &mut client, version).await
    {
        return eprintln!("the proxy cannot forward a greeting: {error:#}");
    }
    let cut = {
        let (client_read, client_write) = client.split();
        let (server_read, server_write) = server.split();
        let on_request = || number.store(round_trips.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        let on_response = || _ = round_trips.fetch_max(number.load(Ordering::Relaxed), Ordering::Relaxed);
        let up =
            pump(client_read, server_write, faults.clone(), |f| f.hold_to_server, 0, (on_request, || ()));
        let down =
            pump(server_read, client_write, faults.clone(), |f| f.hold_to_client, 1, (|| (), on_response));
        tokio::select! {
            changed = faults.wait_for(|f| f.cuts > initial_cuts) => changed.is_ok(),
            // An error in one direction aborts the other. A graceful close leaves the other direction open.
            ended = futures::future::try_join(up, down) => ended.is_err(),
        }
    };
    if cut {
        drop(client.set_zero_linger());
        drop(client);
        let spare = faults.borrow().keep_server_side;
        if spare {
            // Keep the server side open without reading from it, until the proxy heals or is dropped.
            drop(faults.wait_for(|f| !f.keep_server_side).await);
        }
        drop(server.set_zero_linger());
    }
}

async fn connect(
    client: &mut TcpStream,
    to: SocketAddr,
    routed: Option<(u32, Route)>,
) -> Result<Option<TcpStream>> {
    match routed {
        Some((pid, route)) if is_from_process(client, pid).await? => route.connect(client, to).await,
        _ => Ok(Some(TcpStream::connect(to).await?)),
    }
}

/// Forwards the server's first packet with another version in it.
async fn forward_greeting(server: &mut TcpStream, client: &mut TcpStream, version: &str) -> Result<()> {
    // The sequence number in the header's last byte is 0.
    let mut greeting = vec![0; server.read_u32_le().await? as usize];
    server.read_exact(&mut greeting).await?;

    // The version follows one byte for the protocol, and ends with a zero byte.
    let version_end = greeting.iter().position(|byte| *byte == 0).context("the greeting has no version")?;
    greeting.splice(1..version_end, version.bytes());
    client.write_u32_le(u32::try_from(greeting.len())?).await?;
    Ok(client.write_all(&greeting).await?)
}

/// Forwards one direction of a connection with the configured delay, pausing while `held` returns true.
async fn pump(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    faults: watch::Receiver<Faults>,
    held: fn(&Faults) -> bool,
    direction: usize,
    (on_read, on_write): (impl Fn(), impl Fn()),
) -> Result<()> {
    let (queue, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(64);
    let mut read_faults = faults.clone();
    let forwarded = Arc::clone(&faults.borrow().forwarded);
    let own_link = faults.borrow().connection_speed.map(LimitedLink::new);
    let reader = async move {
        // The buffer and the queue act as the TCP window, which is larger on a high-latency link.
        let far = read_faults.borrow().base_latency.is_some();
        let mut buffer = vec![0; if far { 64 << 10 } else { 16 << 10 }];
        loop {
            // Stop reading while data is held back, so that the sender's buffers fill as they would on a dead
            // link.
            read_faults.wait_for(|f| !held(f)).await.context("the proxy has been dropped")?;
            let n = from.read(&mut buffer).await?;
            let Faults { delay, base_latency, .. } = *read_faults.borrow();
            let turn = read_faults.borrow().links.as_ref().map(|links| links[direction].reserve(n));
            let turn = turn.max(own_link.as_ref().map(|link| link.reserve(n)));
            let at = turn.unwrap_or_else(Instant::now) + delay + base_latency.unwrap_or_default();
            if n == 0 {
                return Ok(());
            }
            on_read();
            queue.send((at, buffer[..n].to_vec())).await?;
            // A connection that reserved its whole window would delay the others by seconds.
            if let Some(turn) = turn.filter(|turn| *turn > Instant::now() + LINK_QUEUE_TIME) {
                tokio::time::sleep_until(turn - LINK_QUEUE_TIME).await;
            }
        }
    };
    let mut write_faults = faults;
    let writer = async move {
        while let Some((at, bytes)) = due.recv().await {
            // The timer would round even a zero delay up to a millisecond.
            if at > Instant::now() {
                tokio::time::sleep_until(at).await;
            }
            write_faults.wait_for(|f| !held(f)).await.context("the proxy has been dropped")?;
            on_write();
            to.write_all(&bytes).await?;
            forwarded[direction].fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        write_faults.wait_for(|f| !held(f)).await.context("the proxy has been dropped")?;
        to.shutdown().await?;
        Ok(())
    };
    futures::future::try_join(reader, writer).await.map(drop)
}
