//! Turns confirmed differences into statements, and runs them on the target or stores them as a script.
mod script;
mod statements;
mod write;

use std::sync::Arc;

pub(crate) use self::{
    script::{append_to_script, finish_script},
    write::apply,
};

/// The result of repairing the differences of one identity.
#[derive(Debug, Clone)]
pub(crate) enum RepairOutcome {
    /// The target is unchanged, as requested.
    NotAttempted,
    Repaired,
    /// The fence has rejected the statements, because the task has committed something meanwhile.
    Overtaken,
    /// The rows must be read again.
    Postponed,
    /// The target cannot store the source's row. `is_collision` means that another row has its value in a unique key.
    Rejected {
        reason: Arc<str>,
        is_collision: bool,
    },
}
