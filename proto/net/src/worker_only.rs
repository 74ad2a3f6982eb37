//! Ties a worker-only certificate to one worker.
//!
//! The first name in its `subjectAltName` is the worker's name, and the worker may advertise any of the names. The
//! masters check that when the worker registers, and again whenever they connect to a worker. Otherwise the holder could
//! receive another worker's sources, by registering under its name or by listening at its address.
use std::{
    net::IpAddr,
    sync::atomic::{AtomicBool, Ordering},
};

use dm_proto::error::{Code, Error};

use crate::certificate::Subject;

/// The worker to which a connection should lead.
#[derive(Debug)]
pub struct ExpectedWorker {
    name: String,
    is_worker_only: AtomicBool,
}

impl ExpectedWorker {
    /// Expects the worker that has registered as `name`.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), is_worker_only: AtomicBool::new(false) }
    }

    /// Returns whether the worker has presented a worker-only certificate.
    pub fn is_worker_only(&self) -> bool {
        self.is_worker_only.load(Ordering::Relaxed)
    }
}

/// Fails if a server has a worker-only certificate, unless it is that of the `expected` worker.
pub(crate) fn check_server(server: &Subject, expected: Option<&ExpectedWorker>) -> Result<(), String> {
    if !server.is_worker_only() {
        return Ok(());
    }

    let found = format!("it has the worker-only certificate of `{}`", server.host().unwrap_or_default());
    match expected {
        Some(expected) if names_worker(&server.hosts, &expected.name) => {
            expected.is_worker_only.store(true, Ordering::Relaxed);
            Ok(())
        }
        Some(expected) => Err(format!("{found}, so it is not worker {}", expected.name)),
        None => Err(format!("{found}, so it is not a master")),
    }
}

/// Fails unless a worker-only certificate for `hosts` may register the worker `name` at `address`.
pub(crate) fn check_registration(hosts: &[String], name: &str, address: &str) -> Result<(), Error> {
    let own = hosts.first().map_or("", String::as_str);
    if !names_worker(hosts, name) {
        let name = name.escape_default();
        let message = format!("the worker-only certificate of `{own}` cannot register the worker `{name}`");
        return Err(Code::RoleTooLow
            .error(message)
            .with_workaround(format!("Set `name = \"{own}\"` in the worker's configuration file.")));
    }

    // With a valid port, nothing can follow the host that would make a URL of the address lead elsewhere.
    let is_own_address = address.rsplit_once(':').is_some_and(|(host, port)| {
        let host = host.trim_matches(['[', ']']);
        port.parse::<u16>().is_ok() && hosts.iter().any(|listed| is_same_host(listed, host))
    });
    if !is_own_address {
        let message = format!(
            "the worker-only certificate of `{own}` does not list the host of the address `{}`",
            address.escape_default()
        );
        return Err(Code::RoleTooLow.error(message).with_workaround(
            "Set `advertise-addr` in the worker's file in the cluster's directory, run `dmctl cluster renew-certs`, \
             and install the host's files.",
        ));
    }
    Ok(())
}

/// Returns whether a worker-only certificate for `hosts` belongs to the worker `name`.
pub(crate) fn names_worker(hosts: &[String], name: &str) -> bool {
    hosts.first().is_some_and(|own| is_same_host(own, name))
}

/// Compares two host names, or two IP addresses in any notation.
fn is_same_host(listed: &str, host: &str) -> bool {
    listed == host || host.parse::<IpAddr>().is_ok_and(|address| address.to_string() == listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_registers_only_its_own_name_at_its_own_addresses() {
        let hosts = ["w1", "fd00::3"].map(str::to_owned);
        let registers = |name, address| check_registration(&hosts, name, address).is_ok();

        assert!(registers("w1", "w1:8262") && registers("w1", "[fd00:0::3]:1"));
        assert!(!registers("w2", "w1:8262") && !registers("fd00::3", "w1:8262"));
        for address in ["w2:8262", "w1", "w1:1@w2", "w1:1@w2:8262", "w1.example:8262"] {
            assert!(!registers("w1", address), "{address}");
        }
        assert!(check_registration(&[], "", ":1").is_err());
    }
}
