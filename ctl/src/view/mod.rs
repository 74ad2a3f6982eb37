//! Renders the masters' overview of the cluster, diffs and cutovers for a terminal.

mod blocks;
pub mod cutover;
mod diff;
mod events;
mod failed_transaction;
mod findings;
mod live;
mod loads;
mod members;
mod pages;
mod quorum;
mod standby;
mod subtasks;
mod verification;

pub use diff::{render_diff, render_repair_plan};
pub use failed_transaction::render_failed_transactions;
pub use findings::render_finding;
pub use live::LiveView;
pub use members::render_cluster;
pub use pages::{render_doctor_report, render_plain_findings, render_status};
pub use quorum::render_quorum_loss;
