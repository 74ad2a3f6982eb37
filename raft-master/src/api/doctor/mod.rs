//! `dmctl doctor`: looks for problems in the cluster, its sources and its targets.

pub mod diagnose;
mod members;
mod requests;
pub mod standbys;
