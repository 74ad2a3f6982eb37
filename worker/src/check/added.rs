//! Pre-check of the tables that a task takes in which has run by other rules.
use std::time::Duration;

use dm_dial::Query as _;
use dm_proto::{
    config::{SourceConfig, SubtaskConfig},
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_string};
use dm_target::ExecutedSet;
use mysql_async::Conn;

use super::Items;
use crate::{
    checkpoint::followed::Former,
    connection::is_missing_object,
    failure::{Failure, from_mysql},
    rules::stored::rules_text,
    unit::added::{ADDED_TABLES, GoesOn, Verdict},
};

/// The binlog that the task has still to read is looked through for so long; a slow link must not use up the deadline of the
/// whole check.
const LONGEST: Duration = Duration::from_secs(8);

/// Says nothing of a task that has not begun to follow the binlog.
pub async fn check(
    source: &SourceConfig,
    subtask: &SubtaskConfig,
    others: &[SubtaskConfig],
    conn: &mut Conn,
    target: &mut Conn,
    items: &mut Items,
) {
    let (executed, former) = match read(subtask, target).await {
        Ok(Some(found)) => found,
        Ok(None) => return,
        Err(failure) => return items.fail(ADDED_TABLES, &failure),
    };
    let task = GoesOn { subtask, others, source, former: &former, executed: &executed };
    match tokio::time::timeout(LONGEST, task.verdict(conn, target)).await {
        Ok(Ok(Verdict::GoOn)) => items.pass(ADDED_TABLES),
        Ok(Ok(Verdict::Load(tables))) => items.warn(
            ADDED_TABLES,
            format!("the task loads the tables that its rules add, and changes of its other tables wait meanwhile: {tables}"),
            "Please give them a task of their own if the other tables must not fall behind for so long.",
        ),
        Ok(Ok(Verdict::Refuse(failure)) | Err(failure)) => items.fail(ADDED_TABLES, &failure),
        Err(_) => items.warn(
            ADDED_TABLES,
            format!("the task's rules add tables, and the source's binlog could not be looked through within {LONGEST:?}: the task will say whether they come whole"),
            "Please look at `query-status` after the start.",
        ),
    }
}

/// What is applied, and by which rules it was chosen.
async fn read(subtask: &SubtaskConfig, target: &mut Conn) -> Result<Option<(ExecutedSet, Former)>, Failure> {
    let id = quote_string(&subtask.source_id);
    let table = |suffix: &str| {
        TableName::new(subtask.meta_schema.as_str(), format!("{}_{suffix}", subtask.task)).quoted()
    };
    let checkpoint = format!(
        "SELECT executed, table_schemas FROM {} WHERE source_id = {id} AND stream = {}",
        table("checkpoint"),
        dm_target::MAIN_STREAM
    );
    let Some((executed, mut schemas)) = first::<(String, Vec<u8>)>(target, checkpoint).await? else {
        return Ok(None);
    };
    if dm_target::has_moved(&schemas) {
        let all = format!(
            "SELECT definition FROM {} WHERE source_id = {id} AND schema_name = '' AND table_name = {}",
            table("definition"),
            quote_string(dm_target::ALL_DEFINITIONS)
        );
        schemas = first(target, all).await?.unwrap_or_default();
    }
    let rules = format!(
        "SELECT table_schemas FROM {} WHERE source_id = {id} AND stream = {}",
        table("checkpoint"),
        dm_target::RULES_ROW
    );
    let rules: Vec<u8> = first(target, rules).await?.unwrap_or_default();
    let note = format!("SELECT bounds FROM {} WHERE source_id = {id} AND chunk < 0", table("load"));
    let note: Vec<u8> = first(target, note).await?.unwrap_or_default();
    let former = Former::read(&rules_text(subtask), &rules, &note, &schemas, &executed)?;
    let executed = ExecutedSet::parse(&executed)
        .map_err(|e| Failure::new(Code::CheckpointBroken, "the checkpoint can't be read").cause(e))?;
    Ok(Some((executed, former)))
}

async fn first<T>(target: &mut Conn, sql: String) -> Result<Option<T>, Failure>
where
    T: mysql_async::prelude::FromRow + Send + 'static,
{
    match target.query_first(sql).await {
        Err(e) if is_missing_object(&e) => Ok(None),
        other => other.map_err(|e| from_mysql(&e, Scope::Downstream, "fail to read the task's checkpoint")),
    }
}
