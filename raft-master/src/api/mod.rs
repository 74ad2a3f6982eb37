//! The gRPC service of the masters.
//!
//! `service` lists every RPC with its role and its handler, and `forward` takes each call to the leader. The
//! handlers are grouped by what they act on, and most commands have their own file.

mod access;
mod binlog;
mod checks;
mod cluster;
mod config;
mod cutover;
mod diff;
mod doctor;
mod etcd_stub;
mod forward;
mod locks;
mod passwords;
mod quorum_loss;
mod report;
mod roles;
mod service;
mod sources;
mod status;
pub(crate) mod tasks;
mod validation;
pub(crate) mod workers;

pub(crate) use cutover::unconfirmed_marks;
pub(crate) use diff::{check_diff_workers, normalise_tables};
pub use doctor::standbys::check_standbys;
pub(crate) use etcd_stub::EtcdStub;
pub(crate) use forward::MAX_MESSAGE_BYTES;
pub(crate) use locks::lock_source;
pub(crate) use roles::role_for_path;
pub(crate) use service::MasterService;
pub use sources::transfer_source::check_destination_worker;
pub(crate) use sources::transfer_source::move_source;
pub(crate) use status::binlog_ends::BinlogEnds;
