//! Replication of DDL statements.

pub(crate) mod barrier;
mod barrier_source_lost;
mod consecutive_ddl;
mod cross_flavor_ddl;
mod database_ddl;
mod ddl_already_applied;
mod ddl_context;
mod ddl_implicit_effects;
mod ddl_recovery;
mod ddl_replication;
mod ddl_special_cases;
mod definition_translation;
mod engines;
mod implicit_effects;
pub(crate) mod online_ddl;
mod online_ddl_errors;
mod online_ddl_swaps;
pub(crate) mod online_ddl_tool;
