//! The relay unit: stores a source's binlog on the worker's disk, so that one stream serves all its subtasks.
//!
//! The unit belongs to the source, and no subtask waits for it. If the relay log lacks the events that a
//! subtask needs, the subtask reads from the source and switches over once the log has caught up.
mod actor;
mod desired;
mod directory;
mod follow;
mod interruption;
mod retention;
mod shared_writer;
mod start_position;
mod watch;

pub(crate) use actor::RelayActor;
pub(crate) use desired::DesiredRelay;
pub(crate) use retention::purge_on_request;
