//! Pre-check of the tables that changed rules add to a task that has already run.
use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::quote_string;
use dm_target::{ExecutedSet, MetaTable};
use dm_worker_core::{
    added::{ADDED_TABLES, RuleChangeCheck, RuleChangeDecision},
    checkpoint::PreviousRules,
    rules::rules_text,
};
use dm_worker_db::{
    connection::is_missing_object,
    failure::{Failure, from_mysql},
};
use mysql_async::Conn;

use crate::{context::CheckContext, items::CheckItems};

/// Limits the scan of the binlog that the task has not applied yet, so that a slow link does not use up the
/// timeout of the entire pre-check.
const BINLOG_SCAN_TIMEOUT: Duration = Duration::from_secs(8);

/// Reports whether the task can resume with the tables that its changed rules add. Reports nothing if the
/// task has no checkpoint.
pub(crate) async fn check_added_tables(context: &mut CheckContext<'_>, items: &mut CheckItems) {
    let previous_run = match read_previous_run(context.subtask, context.target).await {
        Ok(Some(found)) => found,
        Ok(None) => return,
        Err(failure) => return items.fail(ADDED_TABLES, &failure),
    };

    let check = RuleChangeCheck {
        subtask: context.subtask,
        others: context.other_subtasks,
        source: context.source_config,
        previous: &previous_run.rules,
        executed: &previous_run.executed,
    };
    match tokio::time::timeout(BINLOG_SCAN_TIMEOUT, check.decide(context.source, context.target)).await {
        Ok(Ok(RuleChangeDecision::Continue)) => items.pass(ADDED_TABLES),
        Ok(Ok(RuleChangeDecision::Load(tables))) => items.pass_with_message(
            ADDED_TABLES,
            format!(
                "the task will load the tables that its new rules add, while \
                 its other tables keep replicating: {tables}"
            ),
        ),
        Ok(Ok(RuleChangeDecision::Reject(failure)) | Err(failure)) => items.fail(ADDED_TABLES, &failure),
        Err(_) => items.warn(
            ADDED_TABLES,
            format!(
                "cannot tell whether the tables that the new rules add will be complete: the scan of the \
             source's binlog timed out after {BINLOG_SCAN_TIMEOUT:?}"
            ),
            "The task repeats this check when it starts. Run `query-status` to see the result.",
        ),
    }
}

/// What a task has applied, and under which rules.
struct PreviousRun {
    executed: ExecutedSet,
    rules: PreviousRules,
}

/// Reads the task's previous run from the target. Returns `None` if there is no checkpoint.
async fn read_previous_run(
    subtask: &SubtaskConfig,
    target: &mut Conn,
) -> Result<Option<PreviousRun>, Failure> {
    let id = quote_string(&subtask.source_id);
    let table = |table: MetaTable| table.quoted(&subtask.meta_schema, &subtask.task);

    let checkpoint = format!(
        "SELECT executed, table_schemas FROM {} WHERE source_id = {id} AND stream = {}",
        table(MetaTable::Checkpoint),
        dm_target::MAIN_STREAM
    );
    let Some((executed, mut schemas)) = query_meta_row::<(String, Vec<u8>)>(target, checkpoint).await? else {
        return Ok(None);
    };
    if dm_target::definitions_have_moved(&schemas) {
        let all = format!(
            "SELECT definition FROM {} WHERE source_id = {id} AND schema_name = '' AND table_name = {}",
            table(MetaTable::Definition),
            quote_string(dm_target::ALL_DEFINITIONS)
        );
        schemas = query_meta_row(target, all).await?.unwrap_or_default();
    }

    let rules = format!(
        "SELECT table_schemas FROM {} WHERE source_id = {id} AND stream = {}",
        table(MetaTable::Checkpoint),
        dm_target::RULES_ROW
    );
    let rules: Vec<u8> = query_meta_row(target, rules).await?.unwrap_or_default();

    let manifest =
        format!("SELECT bounds FROM {} WHERE source_id = {id} AND chunk < 0", table(MetaTable::Load));
    let manifest: Vec<u8> = query_meta_row(target, manifest).await?.unwrap_or_default();

    let previous = PreviousRules::read(&rules_text(subtask), &rules, &manifest, &schemas, &executed)?;
    let executed = ExecutedSet::parse(&executed).map_err(|e| {
        Failure::new(Code::CheckpointBroken, "cannot parse the executed set in the task's checkpoint")
            .cause(e)
    })?;
    Ok(Some(PreviousRun { executed, rules: previous }))
}

/// Returns the first row of a query on a meta table, or `None` if the row or the table does not exist.
async fn query_meta_row<T>(target: &mut Conn, sql: String) -> Result<Option<T>, Failure>
where
    T: mysql_async::prelude::FromRow + Send + 'static,
{
    match target.query_first(sql).await {
        Err(e) if is_missing_object(&e) => Ok(None),
        other => other.map_err(|e| {
            from_mysql(&e, Scope::Downstream, "cannot read the task's checkpoint on the target")
        }),
    }
}
