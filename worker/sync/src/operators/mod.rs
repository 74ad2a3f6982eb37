//! Manual interventions: the binlog operators (`dmctl binlog skip`, `replace`, `inject`, `overwrite`) and
//! `dmctl binlog-schema`.
pub(super) mod binlog_schema;
pub(super) mod executor;
mod given_definition;
mod risks;
