//! What the steps of one load share.
use std::sync::Arc;

use dm_target::Attachment;

use super::{progress::Progress, throttle::Throttle};
use crate::{context::SubtaskContext, unit::added::AddedTo};

pub struct Load<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: Arc<Progress>,
    pub throttle: Throttle<'a>,
    /// Its rows take the place of those with the same keys: a person has asked for it, or has had the progress of an earlier life
    /// removed, whose rows they are.
    pub replaces: bool,
    /// It copies the tables that are added to a task which has run.
    pub added: Option<AddedTo>,
}
