//! Manual interventions: the binlog operators (`dmctl binlog skip`, `replace`, `inject`, `overwrite`) and
//! `dmctl binlog-schema`.
pub(super) mod binlog_schema;
pub(super) mod executor;
pub(super) mod failed;
mod given_definition;
pub mod pending;
mod risks;
pub(super) mod stop;
