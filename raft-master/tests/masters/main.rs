//! Tests real dm-master processes with scripted workers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod addresses;
mod bad_input;
mod balance;
mod certificates;
mod cluster;
mod config;
mod cutover;
mod cutover_checks;
mod diff;
mod diff_http;
mod failover;
mod fake_cutover;
mod fake_diff;
mod fake_worker;
mod files;
mod formats;
mod gateway;
mod http;
mod leases;
mod lifecycle;
mod openapi;
mod recovery;
mod relay;
mod secrets;
mod stopping;
mod synced;
mod transfer;
#[cfg(feature = "test-switches")]
mod upgrade;
mod wait;
