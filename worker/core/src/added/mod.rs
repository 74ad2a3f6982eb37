//! Handles tables that changed rules add to an existing task. Their rows were never copied, and the binlog
//! contains only changes, so either the tables are loaded first or the rules are rejected.
//!
//! A table does not count as added if the unread part of the binlog creates it, or if the target has it under
//! another name.
mod created_tables;
mod decision;
mod obstacles;
mod resume;
mod rule_change;

pub use self::{
    decision::{ADDED_TABLES, RuleChangeCheck, RuleChangeDecision},
    resume::{check_added_tables, store_rules},
    rule_change::{AffectedTables, RuleChange, changed_tables, moves_partition, objects_changed_by},
};
