//! Benchmarks that print a table, each figure beside its rival where there is one.
pub mod all;
mod clients;
pub mod ddl;
pub mod elections;
pub mod failover;
mod lag;
pub mod load;
mod replica;
pub mod scale;
mod setting;
pub mod speed;
mod spent;
pub mod sync;
pub mod target;
pub mod updates;
mod usage;
pub mod workload;

use std::time::Duration;

use dm_tests::DatabaseOptions;

pub use setting::Servers;

/// Servers sized as in production for the data at hand: in the 32 MiB of log of a test's server, both sides would measure
/// how fast its pages are written out.
fn database() -> DatabaseOptions {
    // MySQL 8 sizes its redo log by the last option, which the other servers ignore.
    let options = DatabaseOptions::default().line("innodb-buffer-pool-size=512M");
    options.line("loose-innodb-log-file-size=512M").line("loose-innodb-redo-log-capacity=512M")
}

/// The value below or at which so many percent of the times are (nearest rank); `None` without a value.
fn percentile(times: &[Duration], percent: usize) -> Option<Duration> {
    let mut sorted = times.to_vec();
    sorted.sort();
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied()
}
