//! The sources bound to this worker.
mod binlog_end;
mod manager;
mod source_actors;

pub use manager::SourceManager;
