//! Renders the masters' overview of the cluster, and the result of a diff, for a terminal.

mod diff;
mod events;
mod findings;
mod live;
mod loads;
mod members;
mod pages;
mod subtasks;
mod verification;

pub use diff::{render_diff, render_repair_plan};
pub use live::LiveView;
pub use pages::{render_doctor_report, render_plain_findings, render_status};
