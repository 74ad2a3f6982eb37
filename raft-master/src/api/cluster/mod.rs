//! The commands about the cluster itself: its members, its leader, its key, its snapshots and its audit log.

pub mod audit;
pub mod list_member;
mod member_readiness;
pub mod offline_member;
pub mod operate_cluster;
pub mod operate_leader;
pub mod register;
mod rotate_key;
pub mod snapshot;
