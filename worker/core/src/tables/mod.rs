//! The replicated tables: their definitions at the stream's binlog position, and how their rows are written.
//!
//! [`registry::TableRegistry`] resolves a TABLE_MAP event to a table and its row writer. It combines the
//! tracked definitions ([`schema_tracker`]), the servers' current definitions ([`live_catalogs`]), the
//! target's foreign keys and a cache of row writers.
mod compatibility;
mod concurrent_changes;
mod foreign_keys;
mod listed;
pub mod live_catalogs;
pub mod named_objects;
pub mod names;
pub mod other_sources;
mod parse;
pub mod persisted;
#[cfg(test)]
mod persisted_tests;
pub mod provenance;
pub mod registry;
pub mod removed;
mod row_definition;
mod running_ddl;
pub mod schema_tracker;
pub mod table;
pub mod target_definitions;
mod token_modes;
pub mod unexplained;
mod unverified;
mod writers;

pub use compatibility::{
    check_replicable, tracked_definition_advice, unwritable_table_error, unwritable_value_error,
};
pub use parse::parse_definition;
pub use persisted::PersistedDefinitions;
pub use unverified::suspect_unchecked_tables;
