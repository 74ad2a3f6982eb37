#![cfg_attr(doc, doc = include_str!("../README.md"))]

mod admission;
mod bootstrap;
mod candidacy;
mod clones;
mod codec;
mod config;
mod consensus;
mod data_dir;
mod disk;
mod envelope;
mod error;
mod fatal;
mod identity;
mod joint_membership;
mod latency;
mod later_version;
mod leader_exit;
mod leadership;
mod log_guard;
mod machine;
mod member;
mod membership;
mod network;
mod ownership;
mod preflight;
mod recover;
mod rejections;
mod removal;
mod revocations;
mod snapshot;
mod state;
mod store;
mod timers;
mod transfer;
mod types;

pub use candidacy::Eligibility;
pub use config::ConsensusConfig;
pub use consensus::{Consensus, PeerProbe, Proposed, SHUTDOWN_TIMEOUT};
pub use error::{EXIT_FATAL, EXIT_REFUSED, FatalError, MembershipError, ProposeError, ReadError, StartError};
pub use machine::{Incompatible, Machine, RestoreError};
pub use member::{Leadership, Member};
pub use ownership::Owner;
pub use recover::{SurvivingState, create_recovered};
pub use rejections::{MasterRejection, RecentRejections, Rejection};
#[cfg(feature = "simulation")]
pub use store::MemoryLog;

/// The parts behind [`Consensus`], for this crate's own tests only.
#[doc(hidden)]
pub mod internals {
    pub use crate::{
        data_dir::DataDir,
        fatal::FatalFlag,
        snapshot::SnapshotDir,
        state::AppliedState,
        store::LogStore,
        types::{Command, Entry, LogId, PeerNode, TypeConfig, Vote, log_id},
    };
}
