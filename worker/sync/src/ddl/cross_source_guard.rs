//! Prevents one source of a task from removing a target table while another source creates a table of the
//! same name.
//!
//! Neither source would see the other's statement during planning. So each stores its intent in its
//! checkpoint, and reads the other checkpoints before it executes the statement.
use std::time::Duration;

use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_core::{
    checkpoint::{PendingDdl, StoredTable},
    context::SubtaskContext,
    tables::SchemaTracker,
};
use dm_worker_db::failure::{Failure, RetryPolicy};

use super::{
    facts::{Facts, RuleError},
    planning::other_writers::{OtherWriter, find_other_sources, is_within},
    rule_runner::RuleRunner,
};
use crate::apply_state::ApplyState;

/// How long the creation of a table waits for another source's removal before the attempt fails.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(200);

const NO_ACTION_ADVICE: &str = "No action is needed: the task evaluates the statement again.";

/// Ends the attempt because of another source's statement. Nothing is wrong with this event, and skipping it would lose a
/// table, so the task keeps retrying as it does for an unreachable server, and no `binlog` command is advised.
fn cross_source_conflict(message: impl Into<String>, advice: &str) -> Failure {
    Failure::new(Code::DdlUnparseable, message).retry_policy(RetryPolicy::Unreachable).workaround(advice)
}

/// Fails with a retryable error if another source uses a target table that this statement removes, or removes
/// one that it creates. In the second case, first waits up to [`REMOVAL_TIMEOUT`] for the removal. Must be
/// called after `pending` is stored in the checkpoint and before the statement is executed.
pub(super) async fn check_other_sources(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
    runner: &mut RuleRunner<'_>,
    pending: &PendingDdl,
) -> Result<(), Failure> {
    if state.catalog().others.is_empty() {
        return Ok(());
    }

    let removed: Vec<TableName> =
        pending.removes.iter().map(|(schema, table)| TableName::new(schema, table)).collect();
    if let Some(other) = runner.run(state, |facts| find_user_of(facts, &removed)).await? {
        let message = format!("cannot remove a table on the target yet: it is now also used by {other}");
        return Err(cross_source_conflict(message, NO_ACTION_ADVICE));
    }

    let created = shared_targets_of_new_tables(state.catalog(), pending)?;
    if created.is_empty() {
        return Ok(());
    }

    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    let mut waited = false;
    while let Some((source, target)) =
        runner.run(state, |facts| find_conflicting_removal(facts, &created)).await?
    {
        if tokio::time::Instant::now() > deadline || context.drain.is_cancelled() {
            let message = format!(
                "cannot create a table on the target yet: source {source} is still removing {target}"
            );
            let advice = format!(
                "This source continues by itself when source {source} has executed its statement. If that source is paused, resolve its error and resume it."
            );
            return Err(cross_source_conflict(message, &advice));
        }
        waited = true;
        tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
    }

    if waited {
        // The plan is out of date, because it was made while the removed table still existed.
        let message = "the DDL statement must be planned again: another source has just removed the target table that \
         it creates";
        return Err(cross_source_conflict(message, NO_ACTION_ADVICE));
    }
    Ok(())
}

/// Returns the other sources that may have rows in one of the `removed` target tables or databases.
fn find_user_of(facts: &Facts<'_>, removed: &[TableName]) -> Result<Option<OtherWriter>, RuleError> {
    for target in removed {
        if let Some(other) = find_other_sources(facts, target)? {
            return Ok(Some(other));
        }
    }
    Ok(None)
}

/// Returns the id of another source that is removing one of the `created` target tables or its database, and
/// the removed object.
fn find_conflicting_removal(
    facts: &Facts<'_>,
    created: &[TableName],
) -> Result<Option<(String, TableName)>, RuleError> {
    for (id, source) in facts.other_sources()? {
        let mut removes = source.iter().flat_map(|source| &source.removes);
        if let Some(target) = removes.find(|target| created.iter().any(|created| is_within(created, target)))
        {
            return Ok(Some((id.clone(), target.clone())));
        }
    }
    Ok(None)
}

/// Returns the target tables of the source tables that a statement creates, if other sources may write to
/// them too.
fn shared_targets_of_new_tables(
    catalog: &SchemaTracker,
    pending: &PendingDdl,
) -> Result<Vec<TableName>, Failure> {
    let mut created = Vec::new();
    for name in pending.after.iter().map(StoredTable::name).filter(|name| catalog.get(name).is_none()) {
        created.extend(catalog.rules.target_of(&name)?.filter(|target| catalog.others_write_to(target)));
    }
    Ok(created)
}
