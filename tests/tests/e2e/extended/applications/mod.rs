//! Moves a real application to the target and back while it runs: the Kea DHCP server, behind HAProxy. Also
//! replays the schema histories of Kea, Roundcube and ZoneMinder, and moves ten further schemas as a new user would.
//!
//! The tests need Debian 12 and socat.

mod converted_schema;
mod filler;
mod first_attempts;
mod haproxy;
mod kea;
mod packages;
mod round_trip;
mod schema_histories;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
const SOURCE: &str = "source-01";
