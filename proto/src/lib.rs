#![cfg_attr(doc, doc = include_str!("../README.md"))]

// The generated code refers to other packages by path, so the modules nest as the packages do.
#[allow(clippy::all, missing_docs, rustdoc::all)]
mod generated {
    pub mod pb {
        tonic::include_proto!("pb");
    }
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    pub(crate) mod raftdm {
        pub(crate) mod worker {
            pub mod v1 {
                tonic::include_proto!("raftdm.worker.v1");
            }
        }
        pub(crate) mod raft {
            pub mod v1 {
                tonic::include_proto!("raftdm.raft.v1");
            }
        }
        pub(crate) mod peer {
            pub mod v1 {
                tonic::include_proto!("raftdm.peer.v1");
            }
        }
    }
}

/// The only etcd request that DM's `dmctl` sends.
pub use generated::etcdserverpb as etcd;
/// DM's protocol (package `pb`), which `dmctl` and DM's tools use to call a master.
pub use generated::pb;
/// The protocol between the members of the Raft group.
pub use generated::raftdm::peer::v1 as peer;
/// Commands and snapshots of the replicated log.
pub use generated::raftdm::raft::v1 as raft;
/// raft-dm's versioned protocol between the leader and its workers.
pub use generated::raftdm::worker::v1 as worker;

pub mod advice;
pub mod balance;
pub mod config;
mod config_cache;
pub mod cutover;
mod ddl_text;
pub mod diff;
pub mod error;
pub mod error_text;
pub mod finding;
mod kinds;
mod last_assignment;
mod lock_wait;
mod log_history;
pub mod masking;
pub mod metadata;
mod public_key;
pub mod status;
pub mod tables;
pub mod validation_status;

/// prost does not derive `Eq` for a message with a repeated message field.
impl Eq for worker::Validation {}

pub use config_cache::SessionConfigCache;
pub use ddl_text::normalise_ddl;
pub use kinds::{CheckState, FindingKind, MasterRole, MemberKind, RuleKind, UnitKind, WorkerStage};
pub use last_assignment::subtask_digest;
pub use public_key::{is_key_fingerprint, key_fingerprint};

/// The kind of the documents with which `dm-chaos attack` checks the masters' responses. Nothing else reads them.
pub const CHAOS_DOCUMENT_KIND: &str = "dm-chaos probe";

/// All `.proto` files as an encoded `FileDescriptorSet`, for printing messages by reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

// prost does not derive `Eq` for these either, although they contain no floats.
impl Eq for worker::ShardReport {}
impl Eq for worker::ShardOrder {}
impl Eq for worker::ShardTurn {}
impl Eq for worker::LogHistory {}
impl Eq for raft::WitnessedEntry {}
