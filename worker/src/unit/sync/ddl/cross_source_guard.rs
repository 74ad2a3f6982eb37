//! What the task's other sources do while a statement is decided. One that removes a table at the target and one that makes a table of
//! the same name there would not see each other: so both are stored before they are executed, and look for the other one then.
use std::time::Duration;

use dm_proto::error::Code;
use dm_schema::TableName;

use super::{
    facts::{Facts, Stop},
    planning::other_writers::{is_in, others_with},
    rule_runner::RuleRunner,
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    unit::sync::{
        apply_state::ApplyState,
        tables::{
            catalog::Catalog,
            stored::{PendingDdl, StoredTable},
        },
    },
};

/// How long a new table waits for the end of another source's statement, before the attempt ends.
const WAIT: Duration = Duration::from_secs(10);
const LOOK_AGAIN: Duration = Duration::from_millis(200);

const NO_ACTION: &str = "No action is needed: the task evaluates the statement again.";

/// Ends the attempt because of another source's statement. Nothing is wrong with this event, and skipping it would lose a
/// table, so the task keeps retrying as it does for an unreachable server, and no `binlog` command is advised.
fn retried(message: impl Into<String>, advice: &str) -> Failure {
    Failure::new(Code::DdlUnparseable, message).next(Next::Unreachable).workaround(advice)
}

/// Between storing what a statement leaves and executing it.
pub async fn check_other_sources(
    context: &SubtaskContext,
    state: &mut ApplyState<'_>,
    runner: &mut RuleRunner<'_>,
    pending: &PendingDdl,
) -> Result<(), Failure> {
    if state.catalog().others.is_empty() {
        return Ok(());
    }
    let removed: Vec<TableName> = pending.removes.iter().map(|(s, t)| TableName::new(s, t)).collect();
    let found = runner.run(state, |facts| {
        removed.iter().map(|target| others_with(facts, target)).find_map(Result::transpose).transpose()
    });
    if let Some(other) = found.await? {
        let message = format!("{other} has come to a table that is about to be removed at the target");
        return Err(retried(message, NO_ACTION));
    }
    let made = shared_targets_of_new_tables(state.catalog(), pending)?;
    if made.is_empty() {
        return Ok(());
    }
    let (until, mut waited) = (tokio::time::Instant::now() + WAIT, false);
    while let Some((source, target)) = runner.run(state, |facts| removing(facts, &made)).await? {
        if tokio::time::Instant::now() > until || context.drain.is_cancelled() {
            let message = format!(
                "source {source} is removing {target} at the target, which this source makes anew, and does not come to an end"
            );
            let advice = format!(
                "This source continues by itself when source {source} has executed its statement. If that source is paused, resolve its error and resume it."
            );
            return Err(retried(message, &advice));
        }
        waited = true;
        tokio::time::sleep(LOOK_AGAIN).await;
    }
    if waited {
        // What is left to do of the statement was decided with the former table.
        let message = "another source has removed a table at the target that this one makes: the statement is looked at again";
        return Err(retried(message, NO_ACTION));
    }
    Ok(())
}

/// Which other source removes one of these tables of the target, or their database.
fn removing(facts: &Facts<'_>, made: &[TableName]) -> Result<Option<(String, TableName)>, Stop> {
    for (id, source) in facts.other_sources()? {
        let mut removes = source.iter().flat_map(|source| &source.removes);
        if let Some(target) = removes.find(|target| made.iter().any(|made| is_in(made, target))) {
            return Ok(Some((id.clone(), target.clone())));
        }
    }
    Ok(None)
}

/// Tables of the target that get rows of a new table, and that other sources may write to.
fn shared_targets_of_new_tables(catalog: &Catalog, pending: &PendingDdl) -> Result<Vec<TableName>, Failure> {
    let mut made = Vec::new();
    for name in pending.after.iter().map(StoredTable::name).filter(|name| catalog.get(name).is_none()) {
        made.extend(catalog.rules.target_of(&name)?.filter(|target| catalog.others_write_to(target)));
    }
    Ok(made)
}
