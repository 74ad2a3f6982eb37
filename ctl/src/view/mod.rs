//! Renders the masters' overview of the cluster for a terminal.

mod events;
mod findings;
mod format;
mod live;
mod loads;
mod members;
mod pages;
mod subtasks;

pub use live::LiveView;
pub use pages::{render_doctor_report, render_plain_findings, render_status};
