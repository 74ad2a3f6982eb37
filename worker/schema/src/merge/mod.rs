//! DDL of a table that is one of several behind one table of the target.
//!
//! The target's table has to take the rows of every shard's present definition. So a shard's statement is taken apart: what all
//! others can live with is executed at once, what only the last one may bring waits for it, and what can't be joined holds the
//! shard up until the others have come as far. See `docs/decisions/019-shard-merge.md`.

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
pub use verdict::{Merge, Other, SourceOf};
