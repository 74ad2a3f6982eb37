//! The sources bound to this worker.
mod binlog_end;
mod bound;
mod manager;

pub use manager::SourceManager;
