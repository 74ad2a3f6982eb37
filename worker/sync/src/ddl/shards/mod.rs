//! DDL of shards, which are source tables that the task merges into one target table.
//! See `docs/internals/decisions/019-shard-merge.md`.
mod column_reset;
mod conflict;
pub(super) mod coordinator;
mod decision;
pub(super) mod registration;
pub(super) mod request;
