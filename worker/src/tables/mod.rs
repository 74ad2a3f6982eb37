//! The replicated tables: their definitions at the stream's binlog position, and how their rows are written.
//!
//! [`registry::TableRegistry`] resolves a TABLE_MAP event to a table and its row writer. It combines the
//! tracked definitions ([`schema_tracker`]), the servers' current definitions ([`live_catalogs`]), the
//! target's foreign keys and a cache of row writers.
pub mod at_target;
#[cfg(test)]
mod at_target_tests;
pub mod catalog;
mod compatibility;
mod foreign_keys;
mod listed;
pub mod names;
pub mod other_sources;
pub mod registry;
mod row_definition;
mod running_ddl;
pub mod servers;
pub mod table;
mod token_modes;
mod unverified;
mod writers;

pub use at_target::AtTarget;
pub use compatibility::{unwritable, unwritable_value, usable};
