//! The gRPC service of the masters. `service` lists all RPCs, and most commands have their own module.

mod audit;
mod binlog_ends;
mod binlog_schema;
mod check;
mod check_task;
mod check_text;
mod diagnose;
mod diagnose_ask;
mod diagnose_members;
mod export;
mod forward;
mod get_cfg;
mod handle_error;
mod inspect_task;
mod limit_load;
mod list_member;
mod offline_member;
mod operate_document;
mod operate_leader;
mod operate_source;
mod operate_task;
mod overview;
mod query_status;
mod register;
mod relay;
mod relay_workers;
mod roles;
mod rows;
mod service;
mod shared_rules;
mod show_locks;
mod sources;
mod start_from_file;
mod start_task;
mod subtask_toml;
mod tables;
mod tasks;
mod transfer_source;
mod unlock_lock;
mod update_source;
mod update_task;
mod validated_tasks;
mod validation;
mod wait;

pub use binlog_ends::BinlogEnds;
pub use forward::MAX_MESSAGE_BYTES;
pub use relay_workers::RelayWorkers;
pub use service::MasterService;
pub use transfer_source::{check_worker, hand_over, lock_source};

/// The document kind of task templates.
pub const TASK_TEMPLATE: &str = "task template";
