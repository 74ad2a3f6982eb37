//! The commands that unblock a task's binlog stream: `binlog`, `binlog-schema` and `shard-ddl-lock`.

pub mod binlog_schema;
pub mod failed_transactions;
pub mod handle_error;
mod operator_statements;
pub mod show_locks;
pub mod unlock_lock;
