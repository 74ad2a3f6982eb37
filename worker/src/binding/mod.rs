//! The sources bound to this worker.
mod binlog_end;
mod manager;
mod source_actors;

pub(crate) use manager::SourceManager;
