//! Errors that several phases of the load report.
use std::fmt;

use dm_proto::error::{Code, Scope};
use dm_schema::{TableName, WriteError};
use dm_target::TargetError;

use super::plan::LoadTable;
use crate::{
    checkpoint::reload_advice::load_anew, context::SubtaskContext, failure::Failure,
    target::errors::target_failure,
};

/// Converts an error of the target attachment into a failure of this subtask.
pub fn target_error(context: &SubtaskContext, error: &TargetError) -> Failure {
    target_failure(&context.process, &context.task, &context.source_id, error)
}

/// Converts the error of a DDL statement into a failure with `message`, which names the object. For errors other than
/// a rejected statement, the original message is appended.
pub fn ddl_error(context: &SubtaskContext, error: &TargetError, message: String) -> Failure {
    let mut failure = target_error(context, error);
    if !matches!(error, TargetError::Sql { .. }) {
        return failure.context(message);
    }
    failure.error.message = message;
    failure
}

pub fn other_rules(context: &SubtaskContext) -> Failure {
    let (task, source) = (&context.task, &context.source_id);
    let message = format!(
        "the load of task {task} from source {source} was cut, and its block-allow-list, routes, online-ddl rules or \
         case-sensitive are others now: tables that they add would never be copied"
    );
    let workaround = format!("Please start the task with its former rules. Or: {}", load_anew());
    Failure::new(Code::LoadNotRestartable, message).reload_workaround(workaround)
}

/// The record is of another form, or damaged.
pub fn unreadable_note(error: impl fmt::Display) -> Failure {
    Failure::new(Code::CheckpointBroken, "the record of the load that was cut can't be read")
        .cause(error)
        .reload_workaround(load_anew())
}

/// A key refuses rows that are there already; without one they would be there twice, and nobody would be told.
pub fn not_twice(target: &TableName) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!("{target} has rows at the target and no key: those copied now could not be told from them"),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "Please empty {target} at the target if it holds an earlier copy, then execute `resume-task`."
    ))
}

pub fn unwritable(table: &LoadTable, error: &WriteError) -> Failure {
    if matches!(error, WriteError::DoesNotFit(_) | WriteError::Extracted { .. }) {
        return crate::tables::unwritable(&table.source, &table.target, error.clone());
    }
    Failure::new(Code::LoadFailed, format!("{} can't be copied", table.source)).cause(error)
}
