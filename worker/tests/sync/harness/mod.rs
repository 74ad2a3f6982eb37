//! The servers, the worker process, the fake leader, and the workloads that several tests share.

pub mod atomicity_checker;
pub mod column_type_tables;
pub mod common_types;
pub mod fixture;
pub mod history;
mod history_ddl;
pub mod history_tables;
pub mod leader;
pub mod pace;
pub mod random_faults;
pub mod saved_files;
