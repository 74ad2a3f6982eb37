//! The simulated network: TCP-like connections over links that can be slow or cut, in one or both directions.
//!
//! Bytes arrive in order or not at all. A cut link holds data back until TCP retransmits it, so a stale
//! message from a deposed leader does arrive. A killed process resets its connections. A host that loses
//! power sends nothing, and its peers find out through their timeouts or on their next write.
mod listener;
mod stream;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    sync::LazyLock,
    task::Waker,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};

pub use listener::Listener;
pub use stream::Stream;

use crate::machine::SimRng;

/// The maximum number of bytes in flight in one direction of a connection.
const WINDOW: usize = 256 << 10;

enum Segment {
    Data(Vec<u8>),
    /// The sender closed the connection or was killed.
    End {
        reset: bool,
    },
}

#[derive(Default)]
struct Socket {
    host: String,
    /// Whether a process has the socket open.
    open: bool,
    received: VecDeque<u8>,
    eof: bool,
    reset: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// The segments in flight to this socket, with their arrival times in milliseconds.
    in_flight: VecDeque<(u64, Segment)>,
    in_flight_bytes: usize,
}

#[derive(Default)]
struct Port {
    waiting: VecDeque<u64>,
    waker: Option<Waker>,
}

struct Net {
    dice: SimRng,
    now: u64,
    current: String,
    /// Whether the current host is losing power, so that dropping its sockets sends nothing.
    silent: bool,
    next: u64,
    conns: BTreeMap<u64, [Socket; 2]>,
    ports: BTreeMap<String, Port>,
    /// The cut links (from, to), and the number of faults that cut each.
    cut: BTreeMap<(String, String), u32>,
    /// The pairs (from, to) for which a firewall drops the connections that the first host opens to the second.
    blocked: BTreeSet<(String, String)>,
    /// The addresses whose new connections lead to another address, as with an outdated DNS record.
    redirects: BTreeMap<String, String>,
    max_delay_ms: u64,
    /// The additional delay of every segment to and from the target.
    target_delay_ms: u64,
}

static NET: LazyLock<Mutex<Net>> = LazyLock::new(|| {
    Mutex::new(Net {
        dice: SimRng::new(0),
        now: 0,
        current: String::new(),
        silent: false,
        next: 0,
        conns: BTreeMap::new(),
        ports: BTreeMap::new(),
        cut: BTreeMap::new(),
        blocked: BTreeSet::new(),
        redirects: BTreeMap::new(),
        max_delay_ms: 3,
        target_delay_ms: 0,
    })
});

fn net() -> MutexGuard<'static, Net> {
    NET.lock()
}

impl Net {
    fn latency(&mut self) -> u64 {
        let slow = self.max_delay_ms;
        self.dice.between(0, slow + 1)
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        !self.cut.is_empty() && self.cut.contains_key(&(from.to_owned(), to.to_owned()))
    }

    fn can_connect(&self, from: &str, to: &str) -> bool {
        !self.is_cut(from, to) && !self.is_cut(to, from) && !is_blocked(&self.blocked, from, to)
    }

    fn send(&mut self, conn: u64, from: usize, segment: Segment) {
        let latency = self.latency();
        let now = self.now;
        let Some(ends) = self.conns.get_mut(&conn) else { return };
        let target_delay = if ends.iter().any(|end| end.host == "target") { self.target_delay_ms } else { 0 };
        let to = &mut ends[1 - from];
        let due = (now + target_delay + latency).max(to.in_flight.back().map_or(0, |(due, _)| *due));
        if let Segment::Data(data) = &segment {
            to.in_flight_bytes += data.len();
        }
        to.in_flight.push_back((due, segment));
    }
}

fn is_blocked(blocked: &BTreeSet<(String, String)>, from: &str, to: &str) -> bool {
    !blocked.is_empty() && blocked.contains(&(from.to_owned(), to.to_owned()))
}

pub fn seed(seed: u64) {
    let mut net = net();
    net.dice = SimRng::new(seed ^ 0x6e65_7477_6f72_6b00);
    // A round trip of 30 ms.
    net.target_delay_ms = if seed.is_multiple_of(3) { 15 } else { 0 };
}

/// Sets the host whose process runs next. With `silent`, its sockets close without notifying their peers.
pub fn set_current_host(host: &str, silent: bool) {
    let mut net = net();
    if net.current != host {
        host.clone_into(&mut net.current);
    }
    net.silent = silent;
}

/// Cuts the link from one host to another, in that direction only.
pub fn cut(from: &str, to: &str) {
    *net().cut.entry((from.to_owned(), to.to_owned())).or_default() += 1;
}

/// Drops all traffic of the connections that one host opens to another. Those that the other host opens still work.
pub fn block_connections(from: &str, to: &str) {
    net().blocked.insert((from.to_owned(), to.to_owned()));
}

/// Reverts one cut of the link from one host to another.
pub fn restore_link(from: &str, to: &str) {
    let mut net = net();
    let link = (from.to_owned(), to.to_owned());
    if let Some(count) = net.cut.get_mut(&link) {
        *count -= 1;
        if *count == 0 {
            net.cut.remove(&link);
        }
    }
}

/// Makes new connections to one address lead to another.
pub fn redirect(from: String, to: String) {
    net().redirects.insert(from, to);
}

/// Restores all links, all addresses and the normal delay.
pub fn heal() {
    let mut net = net();
    net.cut.clear();
    net.blocked.clear();
    net.redirects.clear();
    net.max_delay_ms = 3;
}

/// Sets the maximum random delay of a segment.
pub fn set_max_delay(milliseconds: u64) {
    net().max_delay_ms = milliseconds;
}

/// Advances the network's clock to `now`, in milliseconds, and delivers the segments that are due.
pub fn deliver(now: u64) {
    let mut wakers = Vec::new();
    {
        let mut guard = net();
        let net = &mut *guard;
        net.now = now;
        let (cut, dice) = (&net.cut, &mut net.dice);
        for ends in net.conns.values_mut() {
            for to in 0..2 {
                while let Some((due, _)) = ends[to].in_flight.front() {
                    if *due > now {
                        break;
                    }
                    let link = (ends[1 - to].host.clone(), ends[to].host.clone());
                    let is_cut = !cut.is_empty() && cut.contains_key(&link);
                    if is_cut || is_blocked(&net.blocked, &ends[0].host, &ends[1].host) {
                        // Schedule a TCP retransmission.
                        let retry_at = now + dice.between(20, 250);
                        ends[to].in_flight.iter_mut().for_each(|(due, _)| *due = (*due).max(retry_at));
                        break;
                    }
                    let Some((_, segment)) = ends[to].in_flight.pop_front() else { break };
                    match segment {
                        Segment::Data(data) => {
                            ends[to].in_flight_bytes -= data.len();
                            if ends[to].open {
                                ends[to].received.extend(data);
                            } else {
                                // The receiving socket is closed, so the sender gets a reset.
                                ends[1 - to].reset = true;
                            }
                        }
                        Segment::End { reset } => {
                            ends[to].eof = true;
                            ends[to].reset |= reset;
                        }
                    }
                    for end in &mut *ends {
                        wakers.extend(end.reader.take());
                        wakers.extend(end.writer.take());
                    }
                }
            }
        }
        net.conns.retain(|_, ends| {
            ends[0].open || ends[1].open || ends.iter().any(|end| !end.in_flight.is_empty())
        });
    }
    wakers.into_iter().for_each(Waker::wake);
}

/// Connects from the current host to `address`, retrying while the link is cut.
pub async fn connect(address: String) -> io::Result<Stream> {
    let from = net().current.clone();
    let address = net().redirects.get(&address).cloned().unwrap_or(address);
    let to = address.split(':').next().unwrap_or_default().to_owned();
    loop {
        let wait = {
            let mut net = net();
            if net.can_connect(&from, &to) { net.latency() * 2 } else { net.dice.between(100, 400) }
        };
        tokio::time::sleep(Duration::from_millis(wait)).await;
        let mut net = net();
        if !net.can_connect(&from, &to) {
            continue;
        }
        if !net.ports.contains_key(&address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let conn = net.next;
        net.next += 1;
        let end = |host: &str| Socket { host: host.to_owned(), open: true, ..Socket::default() };
        net.conns.insert(conn, [end(&from), end(&to)]);
        let Some(port) = net.ports.get_mut(&address) else { continue };
        port.waiting.push_back(conn);
        if let Some(waker) = port.waker.take() {
            waker.wake();
        }
        return Ok(Stream { conn, side: 0 });
    }
}
