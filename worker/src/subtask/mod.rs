//! One subtask, that is one task's part for one source: its attempts, one after another.
mod actor;
mod attempt;
mod failures;
mod purpose;
mod state;
mod take_overs;

pub use actor::SubtaskActor;
