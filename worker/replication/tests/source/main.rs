//! The replication client and the decoder against both real servers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod compression;
mod connection;
mod crashed_files;
mod defects;
mod fidelity;
mod stream;
mod support;
mod tls;
