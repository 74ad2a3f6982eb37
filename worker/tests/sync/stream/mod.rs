//! Reading the source's binlog, directly or through a relay log.

mod binlog_over_4gib;
mod binlog_stream;
mod event_formats;
mod idle_source;
pub(crate) mod relay;
pub(crate) mod source_changes;
mod source_crashes;
mod source_switchover;
pub(crate) mod start_time;
