//! What the leaders have seen in the last hours: lag and speed of each subtask, moves of sources, and since when something is as it is.
//!
//! It is observed, not wanted, so it is not in Raft. Followers copy it from the leader, and it is lost only when all masters are down at once.

mod samples;
mod store;

pub use samples::STEP_MS;
pub use store::{Announced, History};
