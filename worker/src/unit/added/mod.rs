//! Handles tables that changed rules add to an existing task. Their rows were never copied, and the binlog
//! contains only changes, so either the tables are loaded first or the rules are rejected.
//!
//! A table does not count as added if the unread part of the binlog creates it, or if the target has it under
//! another name.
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
