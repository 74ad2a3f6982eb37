//! Replaces the general workaround of a failure with the exact statement that removes its cause.
//!
//! The code that creates a failure only marks it with a [`Repair`]. The servers are queried here, after the unit has ended.
mod grants;
mod table;

use std::{sync::Arc, time::Duration};

use dm_proto::{
    advice::{Advice, Mark},
    config::{SourceConfig, SubtaskConfig},
    error::shell_word,
};
use dm_schema::TableName;
use dm_worker_core::{context::SubtaskContext, rules::Rules};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::{Failure, Repair, RetryPolicy, TableDefect},
    source::SourceCatalog,
};
use tracing::warn;

/// Limits how long the report of a failure is delayed.
const ADVICE_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(5));
const ADVICE_ERROR: &str = "cannot build the statement that fixes the error";
/// The advice for a new foreign key to a column that is wider on the side in charge. The general advice would lead to a
/// foreign write on the idle side, and without the key, that side would miss its cascades.
const FOREIGN_KEY_ON_IDLE_SIDE_ADVICE: &str = "If the statement adds a foreign key, check the type and the collation \
    that the referenced column has on the target. Use binlog replace to replace the statement with one that gives the \
    referencing column that type and collation, with a MODIFY clause if that column exists. Keep the key, because its \
    cascades are not in the binlog.";

/// Advises the statement to run if the definition of a target table has caused `failure`.
pub(crate) async fn with_table_statement(failure: Failure, context: &SubtaskContext) -> Failure {
    if manual_repair(&failure) == Some(&Repair::ForeignKey) && context.writes_to_idle_side() {
        return replace_general_advice(failure, Ok(Some(FOREIGN_KEY_ON_IDLE_SIDE_ADVICE.to_owned())));
    }

    let Some(Repair::Table { target, defect, tracked }) = manual_repair(&failure) else { return failure };
    if context.subtask.transform.is_reversed && matches!(defect, TableDefect::Narrow(_)) {
        return replace_general_advice(failure, Ok(Some(narrower_way_back_advice(&context.task))));
    }

    let advice = Box::pin(table::advise(context, target, defect, tracked.as_deref()));
    let advice = ADVICE_TIMEOUT.run(ADVICE_ERROR, advice).await;
    replace_general_advice(failure, advice)
}

/// Returns the advice of a reverse task for a value that the original column cannot hold. An ALTER TABLE would be a
/// foreign write on the idle side, and a resume would fail again, because the correction follows the failed transaction.
fn narrower_way_back_advice(task: &str) -> String {
    let mut advice =
        "Change or delete the row on the side that is in charge, then skip the transaction and repair its tables.".to_owned();
    // The cutover belongs to the forward task, from whose name the masters derive that of the reverse task.
    if let Some((forward, _)) = task.rsplit_once("_reverse") {
        let forward = shell_word(forward);
        advice += &format!(
            " To keep the value instead, give up the way back with `dmctl cutover {forward} --finish`."
        );
    }
    advice
}

/// Advises the GRANT statements if a missing privilege has caused `failure`.
pub(crate) async fn with_grant_statements(
    failure: Failure,
    source: &Arc<SourceConfig>,
    subtask: &SubtaskConfig,
) -> Failure {
    let Some(Repair::Privileges) = manual_repair(&failure) else { return failure };
    let advice = Box::pin(grants::advise(failure.error.scope(), source, subtask));
    let advice = ADVICE_TIMEOUT.run(ADVICE_ERROR, advice).await;
    replace_general_advice(failure, advice)
}

fn manual_repair(failure: &Failure) -> Option<&Repair> {
    if failure.retry_policy == RetryPolicy::Manual { failure.repair.as_deref() } else { None }
}

fn replace_general_advice(mut failure: Failure, exact: Result<Option<String>, Failure>) -> Failure {
    failure.repair = None;
    match exact {
        Ok(Some(exact)) => {
            failure.edit_workaround(|advice| advice.replace_marked(Mark::General, |_| Advice::from(&exact)))
        }
        Ok(None) => failure,
        Err(error) => {
            warn!(%error, "{ADVICE_ERROR}");
            failure
        }
    }
}

/// Returns each migrated table of the source with its name on the target.
async fn routed_tables(
    source: &mut SourceCatalog,
    rules: &Rules,
) -> Result<Vec<(TableName, TableName)>, Failure> {
    let mut routed = Vec::new();
    for table in source.list_tables().await? {
        if let Some(target) = rules.target_of(&table)? {
            routed.push((table, target));
        }
    }
    Ok(routed)
}
