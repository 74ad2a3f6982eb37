//! Tests of `dm_worker::accounts` between real servers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod copying;
mod fixture;
mod ownership;
mod restrictions;
mod writers;
