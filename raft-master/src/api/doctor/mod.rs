//! `dmctl doctor`: looks for problems in the cluster, its sources and its targets.

mod access;
pub(super) mod diagnose;
pub(super) mod members;
pub(super) mod requests;
pub(super) mod standbys;
