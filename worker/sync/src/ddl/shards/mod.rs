//! DDL of shards, which are source tables that the task merges into one target table.
//! See `docs/internals/decisions/019-shard-merge.md`.
mod column_reset;
mod conflict;
pub mod coordinator;
mod decision;
pub mod registration;
pub mod request;
