//! Tests the crate against real servers, and with random input.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod corpus;
mod fuzz;
mod oracle;
mod round_trip;
mod shard_staging;
