//! The sync unit reads the source's binlog and applies each transaction to the target exactly once.
//!
//! [`start`] finds the position at which the stream starts. [`pipeline`] assembles events into transactions and
//! dispatches each to [`rows`], [`ddl`] or [`operators`]. These three share the open batch and the table
//! definitions through [`apply_state`]. [`checkpoint`] stores the progress on the target.
mod apply_state;
mod checkpoint;
mod ddl;
pub mod operators;
mod pipeline;
mod rows;
mod shard_report;
mod start;
mod tables;
mod target;
mod unit;

pub use crate::transaction::assembler::Assembler;
pub use crate::transaction::excluded::Excluded;
pub use crate::transaction::spool::Held;
pub use crate::transaction::spool_space::{MEMORY_BYTES, SpoolSpace};
pub use crate::transaction::text::charset_of;
pub use crate::transaction::xid::{Xa, Xid};
pub use crate::transaction::{Transaction, text::short};
pub use checkpoint::dm_checkpoint::DmTables;
pub use operators::binlog_schema::edit_definition;
pub use operators::stop::is_of_one_event;
pub use start::same_source::same_source;
pub use start::statements_since::statements_since;
pub use tables::at_target::AtTarget;
pub use tables::stored::StoredTables;
pub use tables::{unwritable, usable};
pub use unit::SyncUnit;
