//! Merges the DDL of shards that are routed to one target table.
//!
//! The target table must accept the rows of every shard's current definition, so each statement is split into
//! clauses. A clause that is compatible with all other shards runs immediately. Some clauses are deferred
//! until the last shard reaches them. An incompatible clause blocks the shard until the others catch up. See
//! `docs/decisions/019-shard-merge.md`.

mod clauses;
mod holds;
mod keys;
mod notes;
mod parts;
mod present;
mod renames;
mod shape;
mod split;
mod start;
#[cfg(test)]
mod tests;
mod verdict;

pub use clauses::AlterClauses;
pub use notes::{MergeNotes, MergeTurn};
pub use present::{Differs, Left, left_of, same_table};
pub use renames::renames_of;
pub use split::split_alter;
pub(crate) use start::is_left_out;
pub use verdict::{Merge, OtherShard, SourceOf};
