//! `dmctl doctor`: looks for problems in the cluster, its sources and its targets.

pub(super) mod diagnose;
mod members;
mod requests;
pub(super) mod standbys;
