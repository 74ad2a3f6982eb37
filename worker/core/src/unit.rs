//! The units, which are the stages of a subtask.
//!
//! A unit starts directly after a takeover, with the new attachment and the state that the takeover has read.
//! It runs until it finishes, is asked to drain, or fails, and leaves none of its async tasks running. A
//! failed unit is never resumed: the next attempt performs a new takeover and continues from the target's
//! meta rows.
use dm_target::{Attachment, ResumeState};
use dm_worker_db::failure::Failure;

use crate::context::SubtaskContext;

/// How a unit ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnitEnd {
    /// All work of the unit is done and recorded on the target, so the next unit may start.
    Finished,
    /// The stream has switched from GTIDs to positions, or tables are to be rebuilt. A new takeover must follow.
    Restart,
    /// `context.drain` was cancelled. All submitted work is committed, the checkpoint is written, and the
    /// attachment is closed.
    Drained,
}

/// One stage of a subtask.
#[tonic::async_trait]
pub trait Unit: Send {
    /// Returns DM's name for this unit (`Load` or `Sync`), for the log.
    fn name(&self) -> &'static str;

    /// Runs the unit on a new attachment, and closes the attachment before returning successfully.
    async fn run(
        self: Box<Self>,
        context: &SubtaskContext,
        attachment: Attachment,
        resume: ResumeState,
    ) -> Result<UnitEnd, Failure>;
}
