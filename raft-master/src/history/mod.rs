//! The recent history of the cluster: the lag and throughput of each subtask, source moves, and the start
//! times of states and findings.
//!
//! The history is observed state, so it is not stored in Raft. Followers copy it from the leader, and it is
//! lost only if all masters are down at the same time.

mod incidents;
mod samples;
mod store;

pub(crate) use incidents::is_subtask_error;
pub(crate) use samples::SAMPLE_INTERVAL_MS;
pub(crate) use store::{AnnouncedMove, History};
