//! Moves a real application to the target and back while it runs: the Kea DHCP server, behind HAProxy.
//!
//! The tests need Debian 12 and socat. After `tests/run.sh --test applications` has built the programs, run them with
//! `cargo nextest run --workspace --exclude dm-sim --test applications --run-ignored all`, with the same
//! `CARGO_TARGET_DIR`. `--no-capture` shows what `dmctl` prints.

mod haproxy;
mod kea;
mod packages;
mod round_trip;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
const SOURCE: &str = "source-01";
