//! `dmctl diff`: compares every row of a subtask's tables while the task runs, and repairs the rows that differ.
mod background;
mod compare;
mod context;
mod details;
mod error;
mod objects;
mod plan;
mod progress;
mod repair_record;
mod run;
mod servers;
mod session;
mod snapshots;
mod supervisor;
mod table;
mod verifier;

pub use self::{
    background::{initial_background_state, verify_in_background},
    details::diff_details,
    repair_record::read_repaired_rows,
    supervisor::{LoadedSubtask, supervise_diffs},
    verifier::{SettledTable, TableVerifier},
};
