//! Renders the masters' overview of the cluster for a terminal.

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
