#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod apply_state;
mod checkpoint;
mod ddl;
mod definition_text;
mod failed_transaction;
mod hold;
mod operators;
mod pending_operators;
mod pipeline;
mod rows;
mod shard_report;
mod shard_state;
mod start;
mod stop_point;
mod target;
mod unit;
mod validate;

pub use ddl::removes_rows;
pub use operators::binlog_schema::edit_definition;
pub use start::unfinished_ddl::resolve_pending_definitions;
pub use unit::{SyncUnit, run_stream};
