//! Merges the DDL of shards that are routed to one target table.
//!
//! The target table must accept the rows of every shard's current definition, so each statement is split into
//! clauses. A clause that is compatible with all other shards runs immediately. Some clauses are deferred
//! until the last shard reaches them. An incompatible clause blocks the shard until the others catch up. See
//! `docs/internals/decisions/019-shard-merge.md`.

mod already_applied;
mod alter_statement;
mod clauses;
mod column_reset;
mod columns;
mod compatibility;
mod forced;
mod interim_type;
mod keys;
mod lossless_change;
mod numbered_keys;
mod partitions;
mod remedy;
mod renames;
mod result;
mod shape;
mod shard_merge;
mod shard_state;
mod split;
mod staging;
#[cfg(test)]
mod tests;

pub(crate) use already_applied::same_initial_value;
pub use already_applied::{DefinitionConflict, RemainingDdl, describe_table_mismatch, remaining_ddl};
pub use alter_statement::column_name_after;
pub(crate) use alter_statement::{AlterStatement, Clause, ClauseKind, classify_clause, without_position};
pub use clauses::AlterClauses;
pub use column_reset::ColumnReset;
pub use compatibility::{lost_values, shard_load_problems};
pub use lossless_change::{LosslessChange, add_for_one_shard, lossless_change};
pub use numbered_keys::resolve_numbered_foreign_keys;
pub use remedy::ConflictRemedy;
pub use shard_merge::{OtherShard, PlannedReset, ShardMerge, ShardSourceState};
pub use shard_state::{MergeTurn, ShardMergeState, added_columns};
pub use split::split_alter;
pub use staging::{is_staging_column, recreated_column};
