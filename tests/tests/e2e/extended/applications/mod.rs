//! Moves a real application to the target and back while it runs: the Kea DHCP server, behind HAProxy.
//!
//! The tests need Debian 12 and socat.

mod haproxy;
mod kea;
mod packages;
mod round_trip;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
const SOURCE: &str = "source-01";
