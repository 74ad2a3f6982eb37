//! Checks and stores a task's rules when the task resumes from a checkpoint.
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{Attachment, CheckpointUpdate, ResumeState};
use dm_worker_db::{failure::Failure, source};
use tracing::{info, warn};

use super::{
    decision::{ADDED_TABLES, RuleChangeCheck, RuleChangeDecision},
    obstacles::CATCH_UP_WORKAROUND,
};
use crate::{
    checkpoint::{BaseStream, DmTables, PreviousRules, check_source_continuity},
    context::SubtaskContext,
    rules::rules_text,
    target_server::{self, target_failure},
    transaction::abbreviate_sql,
};

/// Returns a text that changes whenever anything is applied on the target, even a part of a transaction.
fn applied_state_text(resume: &ResumeState) -> String {
    let parts = resume.parts.iter().map(|part| format!(" {}+{}", part.txn, part.ordinal));
    let statements = resume.done_ddl.iter().map(|ddl| format!(" {}+{}", ddl.txn_text, ddl.ordinal));
    resume.executed.to_string() + &parts.chain(statements).collect::<String>()
}

/// Reads the rules under which the task has run so far from the state that the takeover found.
fn read_previous_rules(current_rules: &str, resume: &ResumeState) -> Result<PreviousRules, Failure> {
    let manifest = resume.load.as_ref().map(|load| load.manifest.as_slice()).unwrap_or_default();
    let schemas = resume.checkpoint.as_ref().map(|c| c.schemas.as_slice()).unwrap_or_default();
    PreviousRules::read(current_rules, &resume.rules, manifest, schemas, &applied_state_text(resume))
}

/// Returns the previous rules and the executed set if changed rules add tables that must be loaded first, or
/// `None` if no load is needed or DM ran the task last.
///
/// Fails if the new rules would leave rows missing on the target. That is only a warning if the operator has
/// disabled the check, or if an earlier release wrote the checkpoint without rules.
pub async fn check_added_tables(
    context: &SubtaskContext,
    resume: &ResumeState,
) -> Result<Option<BaseStream>, Failure> {
    let Some(checkpoint) = &resume.checkpoint else { return Ok(None) };
    let current_rules = rules_text(&context.subtask);
    let mut previous = read_previous_rules(&current_rules, resume)?;
    let Some(rules) = previous.rules.clone() else { return Ok(None) };
    if previous.unchanged || rules == current_rules {
        return Ok(None);
    }

    let SubtaskContext { subtask, source, .. } = context;
    let executed = &resume.executed;
    // If DM's checkpoint is ahead, DM ran the task last, and its rules are unknown.
    let is_first_start = false;
    if DmTables::read(context, is_first_start).await?.checkpoint.is_some_and(|dm| dm.is_ahead_of(executed)) {
        return Ok(None);
    }

    let changed = checkpoint.definitions.iter().flatten();
    previous.tracked_tables.extend(changed.map(|row| TableName::new(&row.schema, &row.table)));
    let check =
        RuleChangeCheck { subtask, others: &context.other_subtasks, source, previous: &previous, executed };

    info!("the task's rules have changed; checking for added tables");
    let mut source = source::connect(source).await?;
    let mut target = target_server::connect(subtask).await?;
    let verdict = check.decide(&mut source, &mut target).await?;
    for conn in [source, target] {
        // The connection only read, so an error on disconnect does not matter.
        drop(conn.disconnect().await);
    }

    match verdict {
        RuleChangeDecision::Continue => Ok(None),
        RuleChangeDecision::Load(tables) => {
            if let Some(ddl) = resume.unfinished_ddl.as_ref().filter(|ddl| ddl.txn.is_some()) {
                let sql = abbreviate_sql(&String::from_utf8_lossy(&ddl.sql));
                let message = format!(
                    "cannot load the added tables {tables} while this DDL statement is unfinished: {sql}"
                );
                return Err(Failure::new(Code::TablesAdded, message).workaround(CATCH_UP_WORKAROUND));
            }

            // The snapshot must contain every transaction that has been replicated.
            check_source_continuity(context, checkpoint, executed).await?;
            info!(%tables, "loading the added tables");
            Ok(Some(BaseStream { rules, executed: applied_state_text(resume) }))
        }
        RuleChangeDecision::Reject(failure)
            if previous.from_checkpoint && !subtask.ignore_checks.contains(ADDED_TABLES) =>
        {
            Err(failure)
        }
        // Continue if an earlier release has accepted the rules, or if the operator has disabled the check.
        RuleChangeDecision::Reject(failure) => {
            warn!(%failure, "cannot verify which tables the task's new rules add; continuing");
            Ok(None)
        }
    }
}

/// Stores the task's current rules in the checkpoint, if they have changed.
pub async fn store_rules(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &ResumeState,
) -> Result<(), Failure> {
    let current_rules = rules_text(&context.subtask);
    let previous = read_previous_rules(&current_rules, resume)?;
    if previous.unchanged {
        return Ok(());
    }

    let rules = Some(previous.updated_record(current_rules, &applied_state_text(resume)).encode());
    let stored = attachment.checkpoint(CheckpointUpdate { rules, ..CheckpointUpdate::default() }).await;
    stored.map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))
}
