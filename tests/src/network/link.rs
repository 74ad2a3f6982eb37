//! Frame loss and delay between the ports of the switch.

use std::collections::HashSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// The faults of one direction between two members of a network. The default has none.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Link {
    /// The fraction of frames that are dropped silently, from 0 to 1.
    pub loss: f64,
    /// The latency added to each frame.
    pub delay: Duration,
    /// Drops the frames of established connections, like a firewall that has lost its state. New connections
    /// work.
    pub drops_established: bool,
    /// Drops the frames to these TCP ports, like a firewall rule. 0 is no port.
    pub blocked_ports: [u16; 4],
}

impl Link {
    /// A link that drops every frame.
    pub const CUT: Self =
        Self { loss: 1.0, delay: Duration::ZERO, drops_established: false, blocked_ports: [0; 4] };
}

/// What the switch does with one frame.
#[derive(Debug, PartialEq)]
pub(super) enum Delivery {
    Lost,
    Arrives { port: usize, after: Duration },
}

/// The two endpoints (address and port) of a TCP connection, in ascending order.
type Connection = ([u8; 6], [u8; 6]);

/// Every link between the ports.
#[derive(Debug)]
pub(super) struct Links {
    /// The links, indexed by sending port and then by receiving port.
    links: Vec<Vec<Link>>,
    /// The one-way latency between any two ports other than the host's. Link delays are added to it.
    pub base_latency: Duration,
    /// The connections opened since a link began to drop established connections.
    new_connections: HashSet<Connection>,
    random: StdRng,
}

impl Links {
    pub(super) fn new(ports: usize, seed: u64) -> Self {
        Self {
            links: vec![vec![Link::default(); ports]; ports],
            base_latency: Duration::ZERO,
            new_connections: HashSet::new(),
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Sets the faults of the direction from one port to another. Ignores unknown ports.
    pub(super) fn set(&mut self, from: usize, to: usize, link: Link) {
        if let Some(old) = self.links.get_mut(from).and_then(|l| l.get_mut(to)) {
            *old = link;
        }
    }

    /// Clears the faults of all links. The base latency remains.
    pub(super) fn heal(&mut self) {
        self.links.iter_mut().flatten().for_each(|link| *link = Link::default());
        self.new_connections.clear();
    }

    /// Decides whether a frame sent from port `from` is dropped, or else where and when it is delivered.
    pub(super) fn route_frame(&mut self, from: usize, frame: &[u8]) -> Delivery {
        // The neighbour tables are static, so only unicast frames need forwarding.
        let Some(port) = frame.get(..6).and_then(port_from_mac) else { return Delivery::Lost };
        let Some(link) = self.links.get(from).and_then(|l| l.get(port)).copied() else {
            return Delivery::Lost;
        };
        if tcp_segment(frame)
            .and_then(|tcp| tcp.get(2..4))
            .is_some_and(|to| link.blocked_ports.iter().any(|port| port.to_be_bytes() == to))
        {
            return Delivery::Lost;
        }
        if link.drops_established
            && let Some((connection, opens)) = parse_tcp_connection(frame)
        {
            if opens {
                self.new_connections.insert(connection);
            }
            if !self.new_connections.contains(&connection) {
                return Delivery::Lost;
            }
        }
        let distance = if from == 0 || port == 0 { Duration::ZERO } else { self.base_latency };
        match link.loss > 0.0 && self.random.random_bool(link.loss.min(1.0)) {
            true => Delivery::Lost,
            false => Delivery::Arrives { port, after: link.delay + distance },
        }
    }
}

/// The prefix of every interface's locally administered MAC address. The remaining byte is the port.
const MAC_PREFIX: [u8; 5] = [0x02, 0x64, 0x6d, 0, 0];

/// Returns the MAC address of a port's interface.
pub(super) fn mac(port: u8) -> String {
    MAC_PREFIX.iter().chain([&port]).map(|b| format!("{b:02x}")).collect::<Vec<_>>().join(":")
}

fn port_from_mac(mac: &[u8]) -> Option<usize> {
    mac.strip_prefix(&MAC_PREFIX[..]).and_then(|rest| rest.first()).map(|port| usize::from(*port))
}

/// Returns the TCP segment in an Ethernet frame.
fn tcp_segment(frame: &[u8]) -> Option<&[u8]> {
    let ip = frame.get(14..).filter(|_| frame.get(12..14) == Some(&[8, 0]))?;
    let header = usize::from(ip.first()? & 15) * 4;
    ip.get(header..).filter(|_| ip.get(9) == Some(&6))
}

/// Returns the TCP connection that an Ethernet frame belongs to, and whether the frame is its initial SYN.
fn parse_tcp_connection(frame: &[u8]) -> Option<(Connection, bool)> {
    const SYN: u8 = 2;
    const ACK: u8 = 16;
    let ip = frame.get(14..)?;
    let tcp = tcp_segment(frame)?;
    let end = |address: usize, port: usize| -> Option<[u8; 6]> {
        let mut end = [0; 6];
        end[..4].copy_from_slice(ip.get(address..address + 4)?);
        end[4..].copy_from_slice(tcp.get(port..port + 2)?);
        Some(end)
    };
    let (source, destination) = (end(12, 0)?, end(16, 2)?);
    let flags = tcp.get(13)? & (SYN | ACK);
    Some(((source.min(destination), source.max(destination)), flags == SYN))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an Ethernet frame with a TCP segment between two ports of the switch.
    fn frame(from: u8, to: u8, tcp_ports: (u16, u16), flags: u8) -> Vec<u8> {
        let mut frame = [&MAC_PREFIX[..], &[to], &MAC_PREFIX[..], &[from], &[8, 0]].concat();
        let mut ip = [0; 20];
        (ip[0], ip[9]) = (0x45, 6);
        ip[12..16].copy_from_slice(&[198, 18, 0, from]);
        ip[16..20].copy_from_slice(&[198, 18, 0, to]);
        let mut tcp = [0; 20];
        tcp[..2].copy_from_slice(&tcp_ports.0.to_be_bytes());
        tcp[2..4].copy_from_slice(&tcp_ports.1.to_be_bytes());
        tcp[13] = flags;
        frame.extend(ip.iter().chain(&tcp));
        frame
    }

    fn arrives(port: usize) -> Delivery {
        Delivery::Arrives { port, after: Duration::ZERO }
    }

    #[test]
    fn one_direction_is_cut_and_the_other_is_not() {
        let mut links = Links::new(3, 0);
        links.set(1, 2, Link::CUT);
        assert_eq!(links.route_frame(1, &frame(1, 2, (1, 2), 16)), Delivery::Lost);
        assert_eq!(links.route_frame(2, &frame(2, 1, (2, 1), 16)), arrives(1));
        assert_eq!(links.route_frame(1, &frame(1, 0, (1, 2), 16)), arrives(0));
        links.heal();
        assert_eq!(links.route_frame(1, &frame(1, 2, (1, 2), 16)), arrives(2));
    }

    #[test]
    fn lossy_link_drops_some_frames_and_delays_the_rest() {
        let mut links = Links::new(2, 7);
        let delay = Duration::from_millis(30);
        links.set(0, 1, Link { loss: 0.25, delay, ..Link::default() });
        let fates: Vec<Delivery> =
            (0..1000).map(|_| links.route_frame(0, &frame(0, 1, (1, 2), 16))).collect();
        let lost = fates.iter().filter(|f| **f == Delivery::Lost).count();
        assert!((200..300).contains(&lost), "{lost} of 1000");
        assert!(
            fates.iter().all(|f| *f == Delivery::Lost || *f == Delivery::Arrives { port: 1, after: delay })
        );
    }

    #[test]
    fn established_connections_are_dropped_and_new_ones_work() {
        let mut links = Links::new(2, 0);
        let forgets = Link { drops_established: true, ..Link::default() };
        links.set(0, 1, forgets);
        links.set(1, 0, forgets);
        assert_eq!(links.route_frame(0, &frame(0, 1, (5, 80), 16)), Delivery::Lost);
        assert_eq!(
            links.route_frame(1, &frame(1, 0, (80, 6), 2 | 16)),
            Delivery::Lost,
            "a SYN-ACK does not open a connection"
        );
        assert_eq!(links.route_frame(0, &frame(0, 1, (6, 80), 2)), arrives(1));
        assert_eq!(links.route_frame(1, &frame(1, 0, (80, 6), 2 | 16)), arrives(0));
        assert_eq!(links.route_frame(0, &frame(0, 1, (5, 80), 16)), Delivery::Lost);
    }

    #[test]
    fn frames_for_unknown_ports_are_dropped() {
        let mut links = Links::new(2, 0);
        assert_eq!(links.route_frame(0, &[0xff; 60]), Delivery::Lost);
        assert_eq!(links.route_frame(0, &frame(0, 9, (1, 2), 16)), Delivery::Lost);
        assert_eq!(links.route_frame(0, &[]), Delivery::Lost);
        assert_eq!(mac(3), "02:64:6d:00:00:03");
    }
}
