//! Conditions outside the binlog that leave wrong data on the target although every event is applied.
//!
//! The pre-check, `doctor` and the running task ([`GuardWatch`]) share the code that detects these conditions.
mod automation;
mod binlog_filters;
pub mod cascades;
pub mod condition_cascades;
pub mod damage;
mod hazard;
mod idle_side;
pub mod loops;
mod migrated;
pub mod replica;
pub mod roles;
mod switched_tables;
mod timeout;
pub mod unlogged_copy;
mod unseen_triggers;
pub mod visibility;
mod watch;

pub use self::{
    automation::{Offenders, StatementCounts, TriggersAndEvents},
    binlog_filters::unlogged_databases,
    hazard::{Hazard, format_name_list, is_ignored},
    idle_side::has_no_foreign_write,
    migrated::MigratedTables,
    switched_tables::{SwitchedTables, keep_removed_seal, keep_seals},
    timeout::with_guard_timeout,
    watch::GuardWatch,
};
