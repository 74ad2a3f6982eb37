//! Tables that a task takes in by other rules than those by which it has run. Their rows up to now were never copied, and the stream
//! brings only what changes: they are loaded first, or the rules are refused.
//!
//! No new ones are those that the part of the binlog makes which the task has still to read, or that the target has under another
//! name.
mod addition;
mod go_on;
mod made;
mod obstacles;
mod verdict;

pub use self::{
    addition::{Addition, Changed, changed_by},
    go_on::{store_rules, to_load},
    verdict::{ADDED_TABLES, GoesOn, Verdict},
};

pub use crate::checkpoint::followed::Former; // SHIM
