//! Reads from the meta schema who else has written to the task's target tables.
use std::collections::BTreeSet;

use dm_schema::{TableName, quote_string};
use dm_table_state::{Obstacle, OtherOrigins, TargetHistory};
use dm_target::{MetaTable, RULES_ROW};
use dm_worker_core::{
    checkpoint::{StoredRules, checkpoint_tables_sql},
    context::SubtaskContext,
    guards::SwitchedTables,
    rules::{Rules, parse_rules_text},
    tables::OtherSources,
};
use dm_worker_db::{connection::BatchQuery, failure::Failure};
use futures::future::BoxFuture;
use tracing::warn;

use crate::{
    manifest::{EndedRuns, LoadManifest},
    target_queries::TARGET_SCAN_TIMEOUT,
};

const READ_ERROR: &str = "cannot read the meta tables on the target";

/// The writes so far of one source of another task.
struct OtherRun {
    task: String,
    /// A text that changes with each takeover and each write.
    id: String,
    /// The folded target tables.
    tables: BTreeSet<TableName>,
    /// The subset of `tables` that the other task has copied from a different source table than this subtask does.
    foreign_tables: BTreeSet<TableName>,
}

impl OtherRun {
    /// Returns whether a load of this subtask has found a table empty after the run's last write.
    fn has_ended(&self, manifest: &LoadManifest, table: &TableName) -> bool {
        manifest.ended_runs.get(&self.id).is_some_and(|names| names.contains(&table.quoted()))
    }
}

/// Another source of this task.
struct OtherSource {
    id: String,
    /// The source's ID with its last epoch and attempt.
    last_run: String,
}

pub fn read_target_history(context: &SubtaskContext) -> BoxFuture<'_, Result<TargetHistory, Failure>> {
    Box::pin(async move {
        let manifest = read_manifest(context).await?;
        let has_load = manifest.is_some();
        let manifest = manifest.unwrap_or_default();
        let removed_sources = read_removed_sources(context).await?;

        let mut history = TargetHistory {
            has_removed_sources: !removed_sources.is_empty(),
            tables_of_removed_sources: read_tables_of(context, &removed_sources).await?,
            has_load,
            shared_targets: manifest.all_shared_targets().iter().map(|name| name.to_lowercase()).collect(),
            ..TargetHistory::default()
        };

        for run in read_other_runs(context, None).await? {
            let remaining = run.tables.iter().filter(|table| !run.has_ended(&manifest, table));
            history.other_tasks.extend(remaining.map(|table| (table.clone(), run.task.clone())));
        }
        Ok(history)
    })
}

/// Finds the target tables that hold the rows of another task or of an absent source of this task. With `targets`,
/// the result may lack other tables. An earlier task that has copied the same source table does not count.
pub fn read_other_origins<'a>(
    context: &'a SubtaskContext,
    targets: Option<&'a [&'a TableName]>,
) -> BoxFuture<'a, Result<OtherOrigins, Failure>> {
    Box::pin(async move {
        let mut origins = OtherOrigins::new();
        for source in read_other_sources(context).await? {
            if !is_absent(context, &source.id) {
                continue;
            }
            let tables = read_tables_of(context, std::slice::from_ref(&source)).await?.unwrap_or_default();
            let obstacle =
                Obstacle::OtherOrigin(format!("source {}, which the task no longer reads", source.id));
            origins.extend(tables.into_iter().map(|table| (table, obstacle.clone())));
        }

        let mut runs = read_other_runs(context, targets).await?;
        runs.retain(|run| !run.foreign_tables.is_empty());
        if runs.is_empty() {
            return Ok(origins);
        }

        let manifest = read_manifest(context).await?.unwrap_or_default();
        for run in runs {
            let remaining = run.foreign_tables.iter().filter(|table| !run.has_ended(&manifest, table));
            let obstacle = Obstacle::OtherOrigin(format!("task {}", run.task));
            origins.extend(remaining.map(|table| (table.clone(), obstacle.clone())));
        }
        Ok(origins)
    })
}

/// Returns the manifest of the subtask's load, or `None` if the subtask has had no load. A load from dump files has a
/// manifest of another format, which is returned as an empty manifest.
async fn read_manifest(context: &SubtaskContext) -> Result<Option<LoadManifest>, Failure> {
    let sql = format!(
        "SELECT bounds FROM {} WHERE source_id = {} AND chunk < 0",
        MetaTable::Load.quoted(&context.subtask.meta_schema, &context.task),
        quote_string(&context.source_id)
    );
    let stored: Vec<Vec<u8>> =
        TARGET_SCAN_TIMEOUT.query(READ_ERROR, context.target_connection.clone().query_rows(sql)).await?;
    Ok(stored.first().map(|text| LoadManifest::parse(text).unwrap_or_default()))
}

/// The writes of other tasks so far. Read them before checking which tables are empty, so that a write in between is
/// not taken for one whose rows are gone.
pub(crate) struct EarlierWrites(Vec<OtherRun>);

impl EarlierWrites {
    /// Reads the runs whose rules can write to one of `targets`.
    pub(crate) async fn read(context: &SubtaskContext, targets: &[&TableName]) -> Self {
        match Box::pin(read_other_runs(context, Some(targets))).await {
            Ok(runs) => Self(runs),
            // The load can proceed without this knowledge, and then treats those tasks as writers.
            Err(failure) => {
                warn!(%failure, "cannot read the checkpoints of other tasks");
                Self(Vec::new())
            }
        }
    }

    /// Records in `ended` that nothing of these writes remains in the `empty` tables, as after a rehearsal.
    pub(crate) fn end_for(&self, empty: &[&TableName], ended: &mut EndedRuns) {
        for run in &self.0 {
            let emptied = empty.iter().map(|table| table.folded()).filter(|table| run.tables.contains(table));
            for table in emptied {
                ended.entry(run.id.clone()).or_default().insert(table.quoted());
            }
        }
    }
}

/// Removes tables that the user has dropped or emptied from the records of earlier cutovers.
pub(crate) async fn release_switched_tables(
    context: &SubtaskContext,
    empty: &[&TableName],
) -> Result<(), Failure> {
    let mut conn = context.target_connection.clone();
    let releasing = async {
        let records = SwitchedTables::read_all(&mut conn, &context.subtask.meta_schema).await?;
        let statements = Vec::from_iter(records.into_iter().filter_map(|record| record.release_sql(empty)));
        if !statements.is_empty() {
            conn.query_batch(&statements).await?;
        }
        Ok(())
    };
    TARGET_SCAN_TIMEOUT.query("cannot update the record of an earlier cutover on the target", releasing).await
}

/// Returns the query for the stored rules of each source of a task.
fn rules_sql(schema: &str, task: &str) -> String {
    let checkpoints = MetaTable::Checkpoint.quoted(schema, task);
    format!("SELECT source_id, table_schemas FROM {checkpoints} WHERE stream = {RULES_ROW}")
}

/// Returns the query for a value that changes whenever a source of a task writes.
fn progress_sql(schema: &str, task: &str, source_id: &str) -> String {
    format!(
        "SELECT CONCAT_WS(' ', MAX(epoch), MAX(attempt), SUM(seq)) FROM {} WHERE source_id = {}",
        MetaTable::Lane.quoted(schema, task),
        quote_string(source_id)
    )
}

/// Reads the runs of all other tasks, or only of those whose rules can write to one of `targets`.
async fn read_other_runs(
    context: &SubtaskContext,
    targets: Option<&[&TableName]>,
) -> Result<Vec<OtherRun>, Failure> {
    let schema = context.subtask.meta_schema.as_str();
    let mut conn = context.target_connection.clone();
    let names: Vec<String> =
        TARGET_SCAN_TIMEOUT.query(READ_ERROR, conn.query_rows(checkpoint_tables_sql(schema))).await?;

    let tasks = names.iter().filter_map(|name| MetaTable::Checkpoint.task_of(name));
    let tasks: Vec<&str> = tasks.filter(|task| !task.eq_ignore_ascii_case(&context.task)).collect();

    let statements = Vec::from_iter(tasks.iter().map(|task| rules_sql(schema, task)));
    let reading = conn.query_each::<(String, Vec<u8>)>(&statements);
    let own_rules = Rules::new(&context.subtask)?;
    let sources_of_tasks = TARGET_SCAN_TIMEOUT.query(READ_ERROR, reading).await?;

    let mut runs = Vec::new();
    for (task, sources) in tasks.into_iter().zip(sources_of_tasks) {
        for (source_id, rules) in sources {
            let Some(rules) = StoredRules::parse(&rules)? else { continue };
            let rules = parse_rules_text(&rules.rules)?;
            // Reading a run's tables takes a new connection and a dozen requests, so skip a run that cannot write to
            // any of `targets`.
            if targets.is_some_and(|targets| !targets.iter().any(|target| rules.may_write_to(target))) {
                continue;
            }

            let reading = conn.query_rows::<String>(progress_sql(schema, task, &source_id));
            // The other task's meta tables may have been removed meanwhile. Its run is then skipped.
            let Some(progress) = TARGET_SCAN_TIMEOUT.query(READ_ERROR, reading).await?.pop() else {
                continue;
            };

            let mut tables = BTreeSet::new();
            let mut foreign_tables = BTreeSet::new();
            for table in OtherSources::of_task(context, task, &source_id).read_known_tables().await? {
                let Some(target) = rules.target_of(&table)? else { continue };
                let is_same_copy =
                    source_id == context.source_id && own_rules.target_of(&table)?.as_ref() == Some(&target);
                if !is_same_copy {
                    foreign_tables.insert(target.folded());
                }
                tables.insert(target.folded());
            }

            runs.push(OtherRun {
                task: task.to_owned(),
                id: format!("{task} {source_id} {progress}"),
                tables,
                foreign_tables,
            });
        }
    }
    Ok(runs)
}

/// Lists the sources that have written to the target but are no longer part of the task, each with its last
/// epoch and attempt.
pub(crate) async fn list_removed_sources(context: &SubtaskContext) -> Result<Vec<String>, Failure> {
    Ok(read_removed_sources(context).await?.into_iter().map(|source| source.last_run).collect())
}

/// Returns the folded target tables of removed sources, or `None` if the rules of one of them are unknown.
async fn read_tables_of(
    context: &SubtaskContext,
    removed_sources: &[OtherSource],
) -> Result<Option<BTreeSet<TableName>>, Failure> {
    let mut tables = BTreeSet::new();
    if removed_sources.is_empty() {
        return Ok(Some(tables));
    }

    let sql = rules_sql(&context.subtask.meta_schema, &context.task);
    let stored: Vec<(String, Vec<u8>)> =
        TARGET_SCAN_TIMEOUT.query(READ_ERROR, context.target_connection.clone().query_rows(sql)).await?;

    for OtherSource { id: source_id, .. } in removed_sources {
        let Some((_, rules)) = stored.iter().find(|(id, _)| id == source_id) else { return Ok(None) };
        let Some(rules) = StoredRules::parse(rules)? else { return Ok(None) };
        let rules = parse_rules_text(&rules.rules)?;
        for table in OtherSources::of_task(context, &context.task, source_id).read_known_tables().await? {
            tables.extend(rules.target_of(&table)?.map(|target| target.folded()));
        }
    }
    Ok(Some(tables))
}

/// Returns the sources that the task file no longer names.
async fn read_removed_sources(context: &SubtaskContext) -> Result<Vec<OtherSource>, Failure> {
    let mut sources = read_other_sources(context).await?;
    sources.retain(|source| !is_configured(context, &source.id));
    Ok(sources)
}

fn is_configured(context: &SubtaskContext, source_id: &str) -> bool {
    context.other_subtasks.iter().any(|other| other.source_id == source_id)
}

/// Returns whether the user has stopped the task on another source, or has removed that source from the task file.
fn is_absent(context: &SubtaskContext, source_id: &str) -> bool {
    let desired = context.desired.borrow();
    let present = desired.as_ref().map_or(&[][..], |desired| &desired.task_sources);
    let is_stopped = !present.is_empty() && !present.iter().any(|id| id == source_id);
    is_stopped || !is_configured(context, source_id)
}

/// Returns the other sources that have taken over the target for this task.
async fn read_other_sources(context: &SubtaskContext) -> Result<Vec<OtherSource>, Failure> {
    let message = "cannot read the task's previous sources from the target's meta schema";
    let lanes = TableName::new(context.subtask.meta_schema.as_str(), MetaTable::Lane.name(&context.task));
    let sql = format!(
        "SELECT source_id, CONCAT_WS(' ', source_id, epoch, attempt) FROM {} WHERE lane = -1 ORDER BY source_id",
        lanes.quoted()
    );
    let found: Vec<(String, String)> =
        TARGET_SCAN_TIMEOUT.query(message, context.target_connection.clone().query_rows(sql)).await?;
    let sources = found.into_iter().map(|(id, last_run)| OtherSource { id, last_run });
    Ok(sources.filter(|source| source.id != context.source_id).collect())
}
