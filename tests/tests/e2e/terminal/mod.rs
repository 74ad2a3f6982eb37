//! Tests dmctl on a real terminal (tmux), against a cluster with injected faults.

mod cutover;
mod decision;
mod diff;
mod doctor;
mod formats;
mod help;
mod migrate;
mod prompt;
mod quorum;
mod reload;
mod status;
mod tasks;
pub(crate) mod tmux;
mod top;
