//! Renders the masters' overview of the cluster, diffs and cutovers for a terminal.

mod blocks;
pub(crate) mod cutover;
mod diff;
mod events;
mod failed_transaction;
mod findings;
mod live;
mod loads;
mod members;
mod migrations;
mod pages;
mod quorum;
mod standby;
mod subtasks;
mod verification;

pub(crate) use diff::{render_diff, render_repair_plan};
pub(crate) use failed_transaction::render_failed_transactions;
pub(crate) use findings::render_finding;
pub(crate) use live::LiveView;
pub(crate) use members::render_cluster;
pub(crate) use pages::{render_doctor_report, render_plain_findings, render_status};
pub(crate) use quorum::render_quorum_loss;
