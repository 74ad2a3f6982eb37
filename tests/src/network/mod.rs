//! A network of namespaces, whose links can fail.

mod link;
mod namespace;
mod switch;

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

pub use link::Link;

use self::{
    link::mac,
    namespace::{Namespace, ip},
    switch::Switch,
};

/// The name of the test's own namespace, in which databases, workers and `dmctl` run.
pub const HOST: &str = "host";

/// The number of /24 networks that can exist concurrently on one machine. 198.18.0.0/15 is reserved for
/// network tests (RFC 2544) and is not routed.
const SUBNETS: u32 = 512;
const FIRST_ADDRESS: u32 = 0xc612_0000;

/// A network namespace for each master, connected to the host by a user-space switch that can drop and delay
/// frames.
///
/// The network requires root and `/dev/net/tun`. It disappears when this value is dropped or the process
/// dies.
#[derive(Debug)]
pub struct Network {
    // Declared first, because the switch reads from interfaces that disappear with the namespaces.
    switch: Switch,
    namespaces: Vec<Namespace>,
    /// The name of each port: the host first, then the masters.
    names: Vec<String>,
    subnet: u32,
}

impl Network {
    /// Creates a network for the masters `m1`, `m2` and so on. Fails if the machine does not permit it.
    /// `seed` determines which frames a lossy link drops.
    pub async fn start(masters: usize, seed: u64) -> Result<Self> {
        let names: Vec<String> =
            std::iter::once(HOST.to_owned()).chain((1..=masters).map(|n| format!("m{n}"))).collect();
        ensure!(names.len() < 200, "a test network supports at most 198 masters");
        let mut failed = None;
        // Another test process may already be using the subnet.
        for n in 0..8 {
            let subnet = (std::process::id() + n * 61) % SUBNETS;
            let interfaces = (0..names.len()).map(|port| interface_name(subnet, port)).collect();
            match Switch::start(interfaces, seed).await {
                Ok(switch) => {
                    let mut network = Self { switch, namespaces: Vec::new(), names, subnet };
                    network.connect().await?;
                    return Ok(network);
                }
                Err(e) => failed = Some(e),
            }
        }
        Err(failed.context("cannot find a free subnet")?)
    }

    /// Creates the namespaces, moves each master's interface into its namespace and configures all
    /// interfaces.
    async fn connect(&mut self) -> Result<()> {
        for _ in 1..self.names.len() {
            self.namespaces.push(Namespace::new().await?);
        }
        for (port, namespace) in (1..).zip(&self.namespaces) {
            ip(&[], &format!("link set {} netns {}", interface_name(self.subnet, port), namespace.pid()))
                .await?;
            namespace.ip(&["link set lo up".to_owned()]).await?;
            namespace.ip(&self.interface_commands(port)).await?;
        }
        for line in self.interface_commands(0) {
            ip(&[], &line).await?;
        }
        Ok(())
    }

    /// Returns the `ip` commands that configure a port's interface. Neighbour entries are static, because a
    /// failed ARP lookup would report an error to the sender, whereas a partition must be silent.
    fn interface_commands(&self, port: usize) -> Vec<String> {
        let name = interface_name(self.subnet, port);
        let mut lines = vec![
            format!("link set {name} address {}", mac_address(port)),
            format!("addr add {}/24 dev {name}", self.ip(port)),
            format!("link set {name} up"),
        ];
        for other in (0..self.names.len()).filter(|other| *other != port) {
            let (address, mac) = (self.ip(other), mac_address(other));
            lines.push(format!("neigh replace {address} lladdr {mac} dev {name} nud permanent"));
        }
        lines
    }

    /// Returns the host's address in this network.
    pub fn host(&self) -> Ipv4Addr {
        self.ip(0)
    }

    /// Returns a member's address in this network.
    pub fn address(&self, member: &str) -> Result<Ipv4Addr> {
        Ok(self.ip(self.port(member)?))
    }

    /// Returns the command prefix that runs a program in a member's namespace. The prefix is empty for
    /// [`HOST`].
    pub fn enter(&self, member: &str) -> Result<Vec<OsString>> {
        let port = self.port(member)?;
        let namespace = port.checked_sub(1).and_then(|n| self.namespaces.get(n));
        Ok(namespace.map(Namespace::enter).unwrap_or_default())
    }

    /// Sets the faults of one direction between two members, either of which may be [`HOST`].
    pub fn set(&self, from: &str, to: &str, link: Link) -> Result<()> {
        let (from, to) = (self.port(from)?, self.port(to)?);
        self.switch.update_links(|links| links.set(from, to, link));
        Ok(())
    }

    /// Sets the faults of both directions between two members.
    pub fn set_both(&self, one: &str, other: &str, link: Link) -> Result<()> {
        self.set(one, other, link)?;
        self.set(other, one, link)
    }

    /// Sets the base round-trip time between any two masters. Link delays are added to it.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.switch.update_links(|links| links.base_latency = round_trip / 2);
    }

    /// Clears the faults of all links.
    pub fn heal(&self) {
        self.switch.update_links(link::Links::heal);
    }

    /// Returns the names of all members except `member`, including [`HOST`].
    pub fn others<'a>(&'a self, member: &'a str) -> impl Iterator<Item = &'a str> {
        self.names.iter().map(String::as_str).filter(move |name| *name != member)
    }

    /// Returns the switch port that a member is connected to.
    fn port(&self, member: &str) -> Result<usize> {
        self.names
            .iter()
            .position(|name| name == member)
            .with_context(|| format!("{member} is not a member of the test network"))
    }

    /// Returns the IP address of a switch port.
    fn ip(&self, port: usize) -> Ipv4Addr {
        let port = u32::try_from(port).unwrap_or_default();
        Ipv4Addr::from_bits(FIRST_ADDRESS + self.subnet * 256 + 1 + port)
    }
}

/// Returns the name of a port's interface. The kernel rejects duplicate names, so including the subnet in the
/// name reserves that subnet.
fn interface_name(subnet: u32, port: usize) -> String {
    format!("raftdm{subnet}-{port}")
}

fn mac_address(port: usize) -> String {
    mac(u8::try_from(port).unwrap_or(u8::MAX))
}
