//! Conditions outside the binlog that leave wrong data on the target although every event is applied.
//!
//! The pre-check, `doctor` and the running task ([`Watch`]) share the code that detects these conditions.
pub mod automation;
pub mod cascades;
pub mod damage;
mod deadline;
mod hazard;
pub mod loops;
mod migrated;
pub mod replica;
pub mod visibility;
mod watch;

pub use deadline::within;
pub use hazard::{Hazard, is_ignored, name_list};
pub use migrated::{MigratedTables, SourceTable};
pub use watch::Watch;
