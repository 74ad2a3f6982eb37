//! Tests dmctl on a real terminal (tmux), against a cluster with injected faults.

mod cutover;
mod diff;
mod doctor;
mod status;
mod tasks;
mod tmux;
mod top;
