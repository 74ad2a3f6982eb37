//! DM's relay unit: one stream feeds all subtasks of a source, from the worker's disk.
//!
//! It belongs to the source, not to a subtask, and nothing waits for it: where it has not got what a subtask needs, the subtask reads
//! from the source, and changes over when the relay log has come up to it.
mod actor;
mod begin;
mod desired;
mod ending;
mod folder;
mod follow;
mod keep;
mod shared_writer;
mod watch;

pub use actor::RelayActor;
pub use desired::DesiredRelay;
pub use keep::purge_by_hand;
