//! Refuses the settings of a task under which its `transform` would not be exact.

use super::invalid;
use crate::{
    config::{OnDuplicate, SubtaskConfig, TaskMode},
    error::Error,
};

/// Fails if the subtask has rules, and a setting with which the target could differ from their result.
pub(crate) fn check_settings(subtask: &SubtaskConfig) -> Result<(), Error> {
    let transform = &subtask.transform;
    if transform.is_empty() {
        return Ok(());
    }

    if subtask.shard_mode.is_some() {
        return Err(invalid(
            "the rules cannot be combined with `shard-mode`, because a merged table has several sources",
        )
        .with_workaround("Remove `transform`, and create the merged tables on the target yourself."));
    }
    if transform.is_reversed {
        check_reverse_task(subtask)?;
    } else {
        check_copies_tables(subtask)?;
    }
    if transform.charset.is_some() {
        check_keeps_colliding_rows(subtask)?;
    }
    Ok(())
}

/// Only a copy from the source's tables applies the rules to the existing rows.
fn check_copies_tables(subtask: &SubtaskConfig) -> Result<(), Error> {
    if subtask.is_restored {
        return Err(invalid(
            "the rules cannot be applied to a restored backup, which has the source's tables",
        )
        .with_workaround("Let the task copy the tables into an empty target, or remove the rules."));
    }

    let reason = match subtask.task_mode {
        TaskMode::All | TaskMode::Full => return Ok(()),
        TaskMode::Incremental => "which does not copy the existing rows",
        TaskMode::Dump | TaskMode::Load | TaskMode::LoadSync => "whose dump files have the source's tables",
    };
    Err(invalid(format!(
        "the rules cannot be applied in task-mode `{}`, {reason}",
        subtask.task_mode.as_str()
    ))
    .with_workaround("Set `task-mode` to `all` or `full`, or remove `transform`."))
}

fn check_reverse_task(subtask: &SubtaskConfig) -> Result<(), Error> {
    if subtask.task_mode != TaskMode::Incremental {
        return Err(invalid("`reversed` needs task-mode `incremental`, because it creates no tables")
            .with_workaround("Remove `reversed`, which only the reverse task of a cutover has."));
    }
    if subtask.transform.omits_data() {
        return Err(invalid("rules that leave rows or columns behind cannot be reversed")
            .with_workaround("Switch without a reverse task."));
    }
    Ok(())
}

/// Two keys that differ on the source can be equal under the target's collation. The task must then stop.
fn check_keeps_colliding_rows(subtask: &SubtaskConfig) -> Result<(), Error> {
    let (key, value, safe_value) = match subtask.loader.on_duplicate {
        OnDuplicate::Ignore => ("on-duplicate-logical", "ignore", "error"),
        OnDuplicate::Replace => ("on-duplicate-logical", "replace", "error"),
        OnDuplicate::Error if subtask.syncer.safe_mode => ("safe-mode", "true", "false"),
        OnDuplicate::Error => return Ok(()),
    };

    Err(invalid(format!("`{key}: {value}` would drop one of two rows whose keys become equal in utf8mb4"))
        .with_workaround(format!("Set `{key}` to `{safe_value}`.")))
}
