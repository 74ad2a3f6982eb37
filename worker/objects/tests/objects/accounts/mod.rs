//! Tests of `dm_worker_objects::accounts` between real servers.

mod copying;
mod fixture;
mod ownership;
mod restrictions;
mod writers;
