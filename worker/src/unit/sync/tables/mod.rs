//! The tables that are replicated: their definitions at this position of the binlog, and how their rows are written.
//!
//! [`registry::Tables`] answers for a TABLE_MAP which table it is and how rows of it are written. It is made of
//! [`catalog::Catalog`] (what is known without asking a server), [`servers::Servers`] (what the source and the target say when they are
//! asked), [`foreign_keys::ForeignKeys`] and [`writers::Writers`].
pub(in crate::unit::sync) mod at_target;
#[cfg(test)]
mod at_target_tests;
pub(in crate::unit::sync) mod catalog;
pub(in crate::unit::sync) mod comparison;
mod compatibility;
mod foreign_keys;
mod listed;
pub(in crate::unit::sync) mod names;
pub(in crate::unit::sync) mod other_sources;
pub(in crate::unit::sync) mod registry;
mod row_definition;
mod running_ddl;
pub(in crate::unit::sync) mod servers;
pub(in crate::unit::sync) mod stored;
pub(in crate::unit::sync) mod table;
mod token_modes;
mod unverified;
mod writers;

pub use compatibility::{unwritable, unwritable_value, usable};
