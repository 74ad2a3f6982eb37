//! `dmctl diff`: compares every row of a subtask's tables while the task runs, and repairs the rows that differ.
mod compare;
mod context;
mod details;
mod error;
mod objects;
mod plan;
mod progress;
mod run;
mod servers;
mod session;
mod snapshots;
mod supervisor;
mod table;
mod verifier;

pub use self::{
    details::diff_details,
    supervisor::{LoadedSubtask, supervise_diffs},
    verifier::{SettledTable, TableVerifier},
};
