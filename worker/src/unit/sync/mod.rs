//! The sync unit: follows the source's binlog and applies it at the target, exactly once.
//!
//! [`transaction`] puts whole transactions together out of the events that come, and [`pipeline`] hands each to the job that it is for: [`rows`],
//! [`ddl`] or [`operators`]. These change the target through one [`applier`]. [`start`] says where the stream begins, [`checkpoint`] what is
//! stored beside the rows, [`tables`] by which definitions rows are read and written.
mod applier;
mod checkpoint;
mod ddl;
mod ddl_origins;
pub mod operators;
mod pipeline;
mod rows;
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
pub use operators::edit::edit_definition;
pub use operators::stop::is_of_one_event;
pub use start::same_source::same_source;
pub use start::statements_since::statements_since;
pub use tables::at_target::AtTarget;
pub use tables::stored::StoredTables;
pub use tables::{unwritable, usable};
pub use unit::SyncUnit;
