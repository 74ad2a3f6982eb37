//! Reads the task file that a request carries.
use dm_proto::{
    config::{SubtaskConfig, TaskConfig},
    error::Code,
};
use dm_worker_db::failure::Failure;

/// The subtasks of a task, as one of its sources sees them.
pub(crate) struct Subtasks {
    pub own: SubtaskConfig,
    /// The subtasks of the other sources.
    pub others: Vec<SubtaskConfig>,
}

/// Parses a task file. Fails if the task does not use the source `source_id`.
pub(crate) fn parse_subtasks(task_config: &str, source_id: &str) -> Result<Subtasks, Failure> {
    let task = TaskConfig::parse(task_config)?;

    let own = task.subtask(source_id).ok_or_else(|| {
        Failure::new(
            Code::SubtaskNotFound,
            format!("source {source_id} is not listed in the task's `mysql-instances`"),
        )
    })?;
    let others = task.subtasks.into_iter().filter(|other| other.source_id != source_id).collect();
    Ok(Subtasks { own, others })
}
