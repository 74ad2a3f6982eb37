//! The tables that are replicated: their definitions at this position of the binlog, and how their rows are written.
//!
//! [`registry::Tables`] answers for a TABLE_MAP which table it is and how rows of it are written. It is made of
//! [`catalog::Catalog`] (what is known without asking a server), [`servers::Servers`] (what the source and the target say when they are
//! asked), [`foreign_keys::ForeignKeys`] and [`writers::Writers`].
pub mod at_target;
#[cfg(test)]
mod at_target_tests;
pub mod catalog;
pub mod comparison;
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
