//! Conditions outside the binlog that leave wrong data on the target although every event is applied.
//!
//! The pre-check, `doctor` and the running task ([`GuardWatch`]) share the code that detects these conditions.
pub mod automation;
pub mod binlog_filters;
pub mod cascades;
pub mod damage;
mod hazard;
pub mod idle_side;
pub mod loops;
mod migrated;
pub mod replica;
pub mod roles;
pub mod switched_tables;
mod timeout;
mod unseen_triggers;
pub mod visibility;
mod watch;

pub use hazard::{Hazard, format_name_list, is_ignored};
pub use migrated::MigratedTables;
pub use timeout::with_guard_timeout;
pub use watch::GuardWatch;
