//! Injects faults into real servers and processes under continuous writes. Afterwards all tables must match,
//! including one without a key. Negative controls show that the checks detect damage.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod attack;
mod benchmarks;
mod controls;
mod cutover_faults;
mod demo;
mod diff;
mod dropped_tables;
mod failpoints;
mod failpoints_masters;
mod failpoints_workers;
mod fixture;
mod incidents;
mod kills;
mod load;
mod locks;
mod maintenance;
mod partitions;
mod pause;
mod plain_build;
mod promises;
mod run;
mod stale_ddl;
mod stale_requests;
mod target;
mod target_rows;
mod two_owners;
