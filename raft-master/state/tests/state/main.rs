//! Tests the replicated state through its commands.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod audit;
mod commands;
mod cutovers;
mod diffs;
mod formats;
mod holds;
mod operators;
mod properties;
mod shards;
