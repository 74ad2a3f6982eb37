//! The context of a unit: the process, its subtask and the hints from previous attempts.
mod authority;
mod backoff;
mod checked_target;
mod contact;
mod lessons;
mod process;
mod subtask;
mod target_spec;

#[cfg(feature = "simulation")]
pub use authority::OBEY_STALE_LEADERS;
pub use authority::{AuthorityStore, Refused};
pub use backoff::Backoff;
pub use checked_target::CheckedTarget;
pub use contact::Contact;
pub use lessons::Lessons;
pub use process::Process;
pub use subtask::SubtaskContext;
pub use target_spec::{foreign_key_checks, lanes, target_address, target_spec};
