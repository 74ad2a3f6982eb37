//! The input of the checks of the application.
use dm_proto::config::ObjectGroup;
use dm_schema::TableName;
use dm_worker_objects::names_object;

use crate::{checklist::survey::Survey, topology::Channel};

/// The two servers of one subtask.
pub(crate) struct Sides<'a> {
    pub channel: &'a Channel,
    pub old: &'a Survey,
    pub new: &'a Survey,
    /// The operator accepts a switch without the objects that the new side rejects.
    pub omits_rejected_objects: bool,
    /// A task has replicated to the old side, whose digests therefore include statements of ours.
    pub was_replicated_to: bool,
    /// The old side as a short message names it.
    pub old_name: String,
}

impl Sides<'_> {
    /// Returns whether the task copies a routine of the old side. The line `objects` reports it if that fails.
    pub(super) fn migrates_routine(&self, routine: &TableName) -> bool {
        let subtask = &self.channel.subtask;
        subtask.objects.contains(&ObjectGroup::Routines)
            && self.old.schemas.contains(&routine.schema)
            && !subtask.exclude_objects.iter().any(|entry| names_object(entry, routine))
    }
}
