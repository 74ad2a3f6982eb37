//! The cluster for people: the masters' overview as lines of a terminal.

mod findings;
mod live;
mod loads;
mod members;
mod moves;
mod pages;
mod subtasks;
mod units;

pub use live::Live;
pub use pages::{diagnosis, findings_only, status};
