//! Tests of `dm_worker_objects::accounts` between real servers.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod copying;
mod fixture;
mod ownership;
mod restrictions;
mod writers;
