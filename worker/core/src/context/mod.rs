//! The context of a unit: the process, its subtask and the hints from previous attempts.
mod apply_gate;
mod authority;
mod authority_file;
mod backoff;
mod last_assignments;
mod leader_contact;
mod login_limits;
mod message_file;
mod process;
mod profile_cache;
mod recent_servers;
mod retry_hints;
mod subtask;
mod target_spec;

pub use apply_gate::{ApplyGate, HeldAt, Hold, HoldRequest, SnapshotBounds};
pub(crate) use authority::AuthorityError;
pub use authority::AuthorityStore;
#[cfg(feature = "simulation")]
pub(crate) use authority::OBEY_STALE_LEADERS;
pub use backoff::Backoff;
pub use leader_contact::LEADER_SILENCE_TIMEOUT;
pub(crate) use leader_contact::LeaderContact;
pub use process::Process;
pub use profile_cache::ProfileCache;
pub use retry_hints::{IndexMethod, RetryHints};
pub use subtask::SubtaskContext;
pub use target_spec::{foreign_key_checks, lane_count, target_address, target_spec};
