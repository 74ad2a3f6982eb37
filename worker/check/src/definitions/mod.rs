//! Pre-check that the target accepts the definitions of the tables that the load will create.
//!
//! Translation rules are never complete, so the target itself decides: each distinct definition is created as a scratch
//! table and dropped again.
mod counters;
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
    failure::{Failure, from_mysql},
    server::ServerInfo,
};
use mysql_async::Conn;
use tokio::time::{Instant, timeout_at};

pub use self::shards::report_shard_definitions;
use self::{
    shapes::{DefinitionGroup, DefinitionGroups, Route},
    trial::Candidate,
};
use super::{CatalogCache, CheckItems, items::PRE_CHECK_TIMEOUT};

const ITEM: &str = "target_definitions";
/// The part of the pre-check's timeout that is reserved for the last request and for the later checks.
const TIME_RESERVE: Duration = Duration::from_secs(4);
/// The reserve for a task with a checkpoint, whose later checks read the binlog.
const TIME_RESERVE_WITH_CHECKPOINT: Duration = Duration::from_secs(12);
/// How long the check waits for the request that was sent last.
const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for definitions that only combine columns, indexes and options that others have shown to work.
const COMBINATIONS_TIMEOUT: Duration = Duration::from_secs(3);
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
    /// The number of tables that the load will create.
    missing: usize,
    /// The number of those tables for which the check has a result.
    decided: usize,
    /// The error that ended the trial early, if any.
    error: Option<Failure>,
}

/// Checks that the target accepts the definitions of the tables that the load will create, by creating and
/// dropping scratch tables there. Runs only in the task modes `all` and `full`, and warns if time runs out.
///
/// If the task `resumes` from a checkpoint, a rejection is only a warning, because a statement in the unread
/// binlog may still create the table.
pub async fn check_target_definitions(
    subtask: &SubtaskConfig,
    profile: &Profile,
    resumes: bool,
    source: (&mut Conn, &CatalogCache),
    target: &mut Conn,
    items: &mut CheckItems,
) {
    let is_ignored = [ITEM, "all"].iter().any(|name| subtask.ignore_checks.contains(*name));
    // The other modes take their definitions from the binlog or from files. Another item reports a missing
    // profile.
    if is_ignored
        || !matches!(subtask.task_mode, TaskMode::All | TaskMode::Full)
        || profile.version.is_empty()
    {
        return;
    }
    let reserve = if resumes { TIME_RESERVE_WITH_CHECKPOINT } else { TIME_RESERVE };
    let time = PRE_CHECK_TIMEOUT.saturating_sub(items.elapsed() + reserve);
    if time.is_zero() {
        // Even listing the tables could exceed the deadline, which fails the pre-check.
        let advice = "No action is needed. The load stops at a table that the target rejects.";
        return items.warn(
            ITEM,
            "the table definitions were not tested on the target because the pre-check ran out of time",
            advice,
        );
    }
    let deadline = Instant::now() + time;
    let mut report = TrialReport::default();
    if let Err(failure) =
        Box::pin(try_definitions(subtask, profile, source, target, deadline, &mut report)).await
    {
        report.error = Some(failure);
    }
    report.add_to(items, resumes);
}

/// Creates each distinct definition as a scratch table on the target until `deadline`, and records the
/// results in `report`.
async fn try_definitions(
    subtask: &SubtaskConfig,
    profile: &Profile,
    (source, cache): (&mut Conn, &CatalogCache),
    target: &mut Conn,
    deadline: Instant,
    report: &mut TrialReport,
) -> Result<(), Failure> {
    let rules = Rules::new(subtask)?;
    let missing = missing_tables(&rules, profile, cache.list_tables(source).await?, target).await?;
    report.missing = missing.len();
    if missing.is_empty() {
        return Ok(());
    }
    let dialect = translation::definition_dialect(ServerInfo::of_source(source).await?.flavor, profile);
    // A third of the time is kept for the target.
    let read_end = Instant::now() + deadline.saturating_duration_since(Instant::now()) * 2 / 3;
    let groups = read_definitions(missing, &dialect, (source, cache), read_end, report).await?;
    let (mut tried, mut candidates) = (Vec::new(), Vec::new());
    let translate_end = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 3;
    for group in groups.iter().take_while(|_| Instant::now() < translate_end) {
        match report.translate(group, &rules, &dialect)? {
            Some(sql) => {
                tried.push(group);
                candidates.push((sql, group.is_new_kind));
            }
            None => report.decided += group.tables.len(),
        }
    }
    if candidates.is_empty() {
        return Ok(());
    }
    let combinations_end = deadline.min(Instant::now() + COMBINATIONS_TIMEOUT);
    let candidates = candidates.into_iter().map(|(sql, is_new_kind)| Candidate {
        sql,
        deadline: if is_new_kind { deadline } else { combinations_end },
    });
    let mut verdicts = trial::start_trial(subtask, profile, candidates.collect());
    let scratch = trial::scratch_table(subtask);
    for group in tried {
        let Ok(Some(verdict)) = timeout_at(deadline + LAST_REQUEST_TIMEOUT, verdicts.recv()).await else {
            break;
        };
        if let (Some(error), Some((_, first))) = (verdict?, group.tables.first()) {
            let message =
                error.message.replace(&scratch.schema, &first.schema).replace(&scratch.table, &first.table);
            report.reject(group, &format!("Error {} ({}): {message}", error.code, error.state));
        }
        report.decided += group.tables.len();
    }
    // The trial closes the channel after it has removed a meta schema that it created. The task must not start before.
    if let Ok(Some(Err(failure))) = timeout_at(deadline + LAST_REQUEST_TIMEOUT, verdicts.recv()).await {
        return Err(failure);
    }
    Ok(())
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

/// Reads the source's definitions until `deadline`, and groups equivalent ones. Also reports constraint names
/// that conflict between tables, which a single scratch table cannot reveal.
async fn read_definitions(
    routes: Vec<Route>,
    dialect: &Dialect,
    (source, cache): (&mut Conn, &CatalogCache),
    deadline: Instant,
    report: &mut TrialReport,
) -> Result<Vec<DefinitionGroup>, Failure> {
    let (mut groups, mut constraints) = (DefinitionGroups::default(), HashMap::new());
    for batch in routes.chunks(READ_BATCH_SIZE) {
        if Instant::now() >= deadline {
            break;
        }
        let names: Vec<&TableName> = batch.iter().map(|(name, _)| name).collect();
        let results = cache.read_definitions(source, &names).await;
        let results =
            results.map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the source's definitions"))?;
        for (route @ (_, to), result) in batch.iter().zip(results) {
            let Some(create) = result else {
                // The table was dropped after it was listed.
                report.decided += 1;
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
    Ok(groups.in_trial_order())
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
        self.reject(group, &reason);
        Ok(None)
    }

    /// Records that the tables of `group` cannot be created on the target.
    fn reject(&mut self, group: &DefinitionGroup, reason: &str) {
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
        } else if self.decided < self.missing {
            items.warn(
                ITEM,
                format!("the pre-check ran out of time after testing the definitions of {} of {} tables", self.decided, self.missing),
                "No action is needed. Unusual definitions were tried first, and the load stops at a table that the \
                 target rejects.",
            );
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
            items.fail(
                ITEM,
                &Failure::new(Code::DefinitionRejected, message).scope(Scope::Downstream).workaround(advice),
            );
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
