//! The servers, the worker process, the fake leader, and the workloads that several tests share.

pub(crate) mod atomicity_checker;
pub(crate) mod column_type_tables;
pub(crate) mod common_types;
pub(crate) mod fixture;
pub(crate) mod history;
mod history_ddl;
pub(crate) mod history_tables;
mod holds;
pub(crate) mod leader;
pub(crate) mod pace;
pub(crate) mod random_faults;
pub(crate) mod saved_files;
