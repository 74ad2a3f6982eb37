//! `dmctl diff`: compares every row of a subtask's tables while the task runs, and repairs the rows that differ.
//!
//! Each target table is split into chunks ([`plan`]). A *survey* hashes a chunk on both servers. If the hashes disagree,
//! an *inspection* reads the suspect rows in a pair of snapshots ([`compare`]), and the binlog shows which of them
//! changed between the two ([`snapshots`]). All other differences are real, and can be repaired ([`compare::repair`]).
//! `docs/internals/decisions/028-diff.md` explains why this is exact.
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
