//! The gRPC service of the masters. `service` lists all RPCs, and most commands have their own module.

mod audit;
mod binlog_ends;
mod binlog_schema;
mod check;
mod check_report;
mod check_task;
mod cutover;
mod diff;
mod doctor;
mod doctor_members;
mod doctor_requests;
mod etcd_stub;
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
mod roles;
mod service;
mod shared_rules;
mod show_locks;
mod source_results;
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
mod validation;
mod validation_resolve;
mod validation_selection;
mod wait;

pub use binlog_ends::BinlogEnds;
pub use diff::{check_diff_workers, normalise_tables};
pub use etcd_stub::EtcdStub;
pub use forward::MAX_MESSAGE_BYTES;
pub use service::MasterService;
pub use transfer_source::{check_destination_worker, lock_source, move_source};

/// The document kind of task templates.
pub const TASK_TEMPLATE: &str = "task template";
