#![cfg_attr(doc, doc = include_str!("../README.md"))]
mod background;
mod compare;
mod context;
mod details;
mod error;
mod exclusions;
mod findings;
mod loaded_subtask;
mod method;
mod objects;
mod pacer;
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
    loaded_subtask::LoadedSubtask,
    repair_record::read_repaired_rows,
    supervisor::supervise_diffs,
    verifier::{SettledTable, TableVerifier},
};
