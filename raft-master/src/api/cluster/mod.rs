//! The commands about the cluster itself: its members, its leader, its key, its snapshots and its audit log.

pub(super) mod audit;
pub(super) mod list_member;
mod member_readiness;
pub(super) mod offline_member;
pub(super) mod operate_cluster;
pub(super) mod operate_leader;
pub(super) mod register;
mod rotate_key;
pub(super) mod snapshot;
