//! The commands that unblock a task's binlog stream: `binlog`, `binlog-schema` and `shard-ddl-lock`.

pub(super) mod binlog_schema;
pub(super) mod failed_transactions;
pub(super) mod handle_error;
mod operator_statements;
pub(super) mod show_locks;
mod skip_statements;
pub(super) mod unlock_lock;
