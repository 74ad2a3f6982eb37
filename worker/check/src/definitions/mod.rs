//! Pre-check that the target accepts the definitions of the tables that the load will create.
//!
//! Translation rules are never complete, so the target itself decides: each distinct definition is created as a scratch
//! table and dropped again.
mod counters;
mod objects;
mod shapes;
mod shards;
pub mod trial;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use dm_proto::{
    config::{SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{
    Dialect, SqlMode, TableDefaults, TableModel, TableName,
    ddl::{self, SequenceUse},
    quote_identifier,
};
use dm_target::Profile;
use dm_worker_core::{
    rules::Rules,
    translation::{self, unsupported_table_reason},
};
use dm_worker_db::{
    catalog,
    connection::QueryTimeout,
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use mysql_async::Conn;
use tokio::sync::mpsc::Receiver;

use self::shapes::{DefinitionGroup, DefinitionGroups, Route};
pub use self::{objects::rehearse_objects, shards::report_shard_definitions};
use super::{CatalogCache, CheckItems};

const ITEM: &str = "target_definitions";

/// A target whose DDL is blocked, for example by a backup, causes a warning before the whole pre-check times out.
const STALL_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(15));
/// Definitions that one request reads from the source.
const READ_BATCH_SIZE: usize = 200;
/// Limits of a message: its entries, and the tables that one entry names.
const MAX_ENTRIES: usize = 200;
const MAX_NAMES: usize = 20;

/// What the check has found. Tables have their names on the target.
#[derive(Debug, Default)]
struct TrialReport {
    rejected: Vec<String>,
    /// The clauses that the translation omits, each with the affected tables.
    omitted: BTreeMap<String, Vec<TableName>>,
    /// The CREATE TABLE of each entry of `rejected` that has one, as the basis of a substitute.
    rejected_sql: String,
    /// The error that ended the trial early, if any.
    error: Option<Failure>,
}

/// Checks that the target accepts the definitions of the tables that the load will create, by creating and
/// dropping scratch tables there. Runs only in the task modes `all` and `full`.
///
/// If the task `resumes` from a checkpoint, a rejection is only a warning, because a statement in the unread
/// binlog may still create the table.
pub async fn check_target_definitions(
    subtask: &SubtaskConfig,
    profile: &Profile,
    resumes: bool,
    source: (&mut Conn, &CatalogCache),
    target: &mut Conn,
    trial_conn: Option<Conn>,
    items: &mut CheckItems,
) {
    if !is_tried(ITEM, subtask, profile) {
        return;
    }
    let mut report = TrialReport::default();
    if let Err(failure) =
        Box::pin(try_definitions(subtask, profile, source, target, trial_conn, &mut report)).await
    {
        report.error = Some(failure);
    }
    report.add_to(items, resumes);
}

/// Opens the connection for [`check_target_definitions`] in advance. After an error, that check connects and reports it.
pub async fn connect_for_trial(subtask: &SubtaskConfig, profile: &Profile, resumes: bool) -> Option<Conn> {
    // A task that resumes rarely has a table to create.
    if resumes || !is_tried(ITEM, subtask, profile) {
        return None;
    }
    dm_worker_core::target_server::connect(subtask).await.ok()
}

fn is_tried(item: &str, subtask: &SubtaskConfig, profile: &Profile) -> bool {
    let is_ignored = [item, "all"].iter().any(|name| subtask.ignore_checks.contains(*name));
    // The other modes take their definitions from the binlog or from files. Another item reports a missing profile.
    !is_ignored && matches!(subtask.task_mode, TaskMode::All | TaskMode::Full) && !profile.version.is_empty()
}

/// Creates each distinct definition as a scratch table on the target, and records the
/// results in `report`.
async fn try_definitions(
    subtask: &SubtaskConfig,
    profile: &Profile,
    (source, cache): (&mut Conn, &CatalogCache),
    target: &mut Conn,
    trial_conn: Option<Conn>,
    report: &mut TrialReport,
) -> Result<(), Failure> {
    let rules = Rules::new(subtask)?;
    let missing = missing_tables(&rules, profile, cache.list_tables(source).await?, target).await?;

    if missing.is_empty() {
        return Ok(());
    }
    let dialect = translation::definition_dialect(ServerInfo::of_source(source).await?.flavor, profile);
    let groups = read_definitions(missing, &dialect, (source, cache), report).await?;
    let mut tried = Vec::new();
    for group in &groups {
        tried.extend(report.translate(group, &rules, &dialect)?.map(|sql| (group, sql)));
    }
    if tried.is_empty() {
        return Ok(());
    }
    let mut verdicts =
        trial::start_trial(subtask, profile, trial_conn, tried.iter().map(|(_, sql)| sql.clone()).collect());
    let scratch = trial::scratch_table(subtask);
    for (group, sql) in tried {
        let verdict = next_verdict(&mut verdicts)
            .await?
            .ok_or_else(|| Failure::internal("the trial has ended early"))?;
        if let (Some(error), Some((_, first))) = (verdict?, group.tables.first()) {
            let message =
                error.message.replace(&scratch.schema, &first.schema).replace(&scratch.table, &first.table);
            report.reject(group, &sql, &format!("Error {} ({}): {message}", error.code, error.state));
        }
    }
    // The trial closes the channel after it has removed a meta schema that it created. The task must not start before.
    if let Some(Err(failure)) = next_verdict(&mut verdicts).await? {
        return Err(failure);
    }
    Ok(())
}

async fn next_verdict(
    verdicts: &mut Receiver<trial::TrialResult>,
) -> Result<Option<trial::TrialResult>, Failure> {
    STALL_TIMEOUT.run("cannot create a scratch table", async { Ok(verdicts.recv().await) }).await
}

/// Lists the tables that the load would create. For merged shards, the first shard supplies the definition.
async fn missing_tables(
    rules: &Rules,
    profile: &Profile,
    source_tables: Vec<TableName>,
    target: &mut Conn,
) -> Result<Vec<Route>, Failure> {
    let mut routes = routed_tables(rules, source_tables)?;
    let mut seen = HashSet::new();
    routes.retain(|(_, to)| seen.insert(to.clone()));
    without_existing(routes, profile, target).await
}

/// Lists the migrated tables whose target table the load may create, sorted by name.
fn routed_tables(rules: &Rules, mut listed: Vec<TableName>) -> Result<Vec<Route>, Failure> {
    listed.sort();
    let mut routes = Vec::new();
    for name in listed {
        // The user creates the tables to which a route adds columns.
        if let Some(to) = rules.target_of(&name)?
            && rules.extracted_columns(&name)?.is_empty()
        {
            routes.push((name, to));
        }
    }
    Ok(routes)
}

/// Removes the routes whose target table exists.
async fn without_existing(
    mut routes: Vec<Route>,
    profile: &Profile,
    target: &mut Conn,
) -> Result<Vec<Route>, Failure> {
    let names: Vec<&TableName> = routes.iter().map(|(_, to)| to).collect();
    let existing = catalog::existing_tables(target, &names, profile.folds_names).await;
    let existing =
        existing.map_err(|e| from_mysql(&e, Scope::Downstream, "cannot list the target's tables"))?;
    routes.retain(|(_, to)| !existing.contains(to));
    Ok(routes)
}

/// Reads the source's definitions, and groups equivalent ones. Also reports constraint names
/// that conflict between tables, which a single scratch table cannot reveal.
async fn read_definitions(
    routes: Vec<Route>,
    dialect: &Dialect,
    (source, cache): (&mut Conn, &CatalogCache),
    report: &mut TrialReport,
) -> Result<Vec<DefinitionGroup>, Failure> {
    let (mut groups, mut constraints) = (DefinitionGroups::default(), HashMap::new());
    for batch in routes.chunks(READ_BATCH_SIZE) {
        let names: Vec<&TableName> = batch.iter().map(|(name, _)| name).collect();
        let results = cache.read_definitions(source, &names).await;
        let results =
            results.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the source's definitions"))?;
        for (route @ (_, to), result) in batch.iter().zip(results) {
            let Some(create) = result else {
                // The table was dropped after it was listed.

                continue;
            };
            for name in dialect.database_wide_check_names(&create) {
                if let Some(other) = constraints.insert((&to.schema, name.to_lowercase()), to) {
                    report.rejected.push(format!(
                        "{to}: {other} also has a CHECK constraint {}, and on the target the name must be unique in the database",
                        quote_identifier(&name)
                    ));
                }
            }
            groups.add(route.clone(), create);
        }
    }
    Ok(groups.groups)
}

/// Returns whether the trial skips a table, because another item reports it or because it depends on a
/// sequence that the load has yet to create.
fn is_exempt(create: &str, name: &TableName) -> bool {
    let model = TableModel::parse_create(create, SqlMode::default(), &name.schema, &TableDefaults::default());
    let parsed = ddl::parse(create, SqlMode::default(), &name.schema);
    model.is_ok_and(|model| unsupported_table_reason(&model).is_some())
        || parsed.is_ok_and(|all| all.iter().any(|statement| statement.sequences != SequenceUse::None))
}

impl TrialReport {
    /// Returns the CREATE TABLE that the load would send for `group`, and records the clauses that it omits.
    /// Returns `None` if the table is exempt from the test, or if the target is known to reject it, which is
    /// recorded too.
    fn translate(
        &mut self,
        group: &DefinitionGroup,
        rules: &Rules,
        dialect: &Dialect,
    ) -> Result<Option<String>, Failure> {
        let Some((name, to)) = group.tables.first().filter(|(name, _)| !is_exempt(&group.create, name))
        else {
            return Ok(None);
        };
        let sql =
            translation::preview_target_definition(&group.create, (name, to), rules, dialect, |what| {
                self.omitted
                    .entry(what.to_owned())
                    .or_default()
                    .extend(group.tables.iter().map(|(_, to)| to.clone()));
            })?;
        let Some(reason) = dialect.rejection_reason(&sql) else { return Ok(Some(sql)) };
        self.reject(group, &sql, &reason);
        Ok(None)
    }

    /// Records that the tables of `group` cannot be created on the target.
    fn reject(&mut self, group: &DefinitionGroup, sql: &str, reason: &str) {
        if self.rejected.len() < MAX_ENTRIES {
            self.rejected_sql += &format!("{sql};\n");
        }
        let names: Vec<&TableName> = group.tables.iter().map(|(_, to)| to).collect();
        self.rejected.push(format!("{}: {reason}", join_truncated(&names, ", ", MAX_NAMES)));
    }

    /// Converts the report into pre-check items. If the task `resumes`, rejected definitions are only a
    /// warning.
    fn add_to(self, items: &mut CheckItems, resumes: bool) {
        if !self.omitted.is_empty() {
            let entries: Vec<String> = self
                .omitted
                .iter()
                .map(|(what, tables)| format!("{what} ({})", join_truncated(tables, ", ", MAX_NAMES)))
                .collect();
            items.warn(
                ITEM,
                format!(
                    "the target's tables are created without {}",
                    join_truncated(&entries, "; ", MAX_ENTRIES)
                ),
                "The rows are not affected. If the definition matters, create the tablespace or the table \
                 on the target before you start the task.",
            );
        }
        if let Some(obstacle) = &self.error {
            let message = format!(
                "the table definitions were not tested on the target: {}",
                obstacle.message_with_cause()
            );
            items.warn(ITEM, message, "The load stops at a table that the target rejects, and names it.");
        }
        if self.rejected.is_empty() {
            return items.pass(ITEM);
        }
        let message = format!(
            "tables cannot be created on the target: {}",
            join_truncated(&self.rejected, "; ", MAX_ENTRIES)
        );
        let advice = "Create these tables on the target with definitions that it supports (the load keeps a table that \
                      exists), or exclude them with block-allow-list.";
        if resumes {
            items.warn(ITEM, message, advice);
        } else {
            let failure =
                Failure::new(Code::DefinitionRejected, message).scope(Scope::Downstream).workaround(advice);
            items.add(Problem { rejected_sql: self.rejected_sql, ..Problem::from_failure(ITEM, &failure) });
        }
    }
}

/// Joins the first `max` entries, and appends the number of remaining entries.
fn join_truncated(entries: &[impl ToString], separator: &str, max: usize) -> String {
    let mut shown: Vec<String> = entries.iter().take(max).map(ToString::to_string).collect();
    if entries.len() > max {
        shown.push(format!("and {} more", entries.len() - max));
    }
    shown.join(separator)
}
