//! Pre-check that the target accepts the definitions of the tables that the load will create.
//!
//! Translation rules are never complete, so the target itself decides: each distinct definition is created as a scratch
//! table and dropped again.
mod counters;
mod limits;
mod objects;
mod routes;
mod shapes;
mod shards;
mod trial;

use std::collections::{BTreeMap, HashMap};

use dm_proto::{
    config::SubtaskConfig,
    error::{Code, Scope},
};
use dm_schema::{Dialect, TableName, quote_identifier};
use dm_target::Profile;
use dm_worker_core::{rules::Rules, translation};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    problem::Problem,
    server::ServerInfo,
};
use mysql_async::Conn;
use tokio::sync::mpsc::Receiver;

pub use self::trial::print_on_target;
use self::{
    limits::ExceededLimits,
    routes::missing_tables,
    shapes::{DefinitionGroup, DefinitionGroups},
    trial::{STALL_TIMEOUT, TrialVerdict, is_exempt, is_tried},
};
pub(crate) use self::{objects::rehearse_objects, shards::report_shard_definitions};
use crate::{
    catalog_cache::READ_BATCH_SIZE,
    context::{CheckContext, Route},
    items::CheckItems,
};

const ITEM: &str = "target_definitions";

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
    /// The limits of the target that tables exceed under the task's `transform`.
    limits: ExceededLimits,
    /// The error that ended the trial early, if any.
    error: Option<Failure>,
}

/// Checks that the target accepts the definitions of the tables that the load will create, by creating and
/// dropping scratch tables there. Runs only in the task modes `all` and `full`.
///
/// If the task resumes from a checkpoint, a rejection is only a warning, because a statement in the unread
/// binlog may still create the table.
pub(crate) async fn check_target_definitions(
    context: &mut CheckContext<'_>,
    trial_conn: Option<Conn>,
    items: &mut CheckItems,
) {
    if !is_tried(ITEM, context.subtask, context.servers.profile) {
        return;
    }

    let mut report = TrialReport::default();
    if let Err(failure) = Box::pin(try_definitions(context, trial_conn, &mut report)).await {
        report.error = Some(failure);
    }
    report.add_to(items, context.resumes);
}

/// Opens the connection for [`check_target_definitions`] in advance. After an error, that check connects and reports it.
pub(crate) async fn connect_for_trial(
    subtask: &SubtaskConfig,
    profile: &Profile,
    resumes: bool,
) -> Option<Conn> {
    // A task that resumes rarely has a table to create, so no connection is opened in advance for it.
    if resumes || !is_tried(ITEM, subtask, profile) {
        return None;
    }
    dm_worker_core::target_server::connect(subtask).await.ok()
}

/// Creates each distinct definition as a scratch table on the target, and records the
/// results in `report`.
async fn try_definitions(
    context: &mut CheckContext<'_>,
    trial_conn: Option<Conn>,
    report: &mut TrialReport,
) -> Result<(), Failure> {
    let subtask = context.subtask;
    let profile = context.servers.profile;

    let rules = Rules::new(subtask)?;
    let source_tables = context.cache.list_tables(context.source).await?;
    let missing = missing_tables(&rules, profile, source_tables, context.target).await?;
    if missing.is_empty() {
        return Ok(());
    }

    let source_flavor = ServerInfo::of_source(context.source).await?.flavor;
    let dialect = translation::definition_dialect(source_flavor, profile);
    let groups = read_definitions(context, &rules, missing, &dialect, report).await?;
    let mut tried = Vec::new();
    for group in &groups {
        if let Some(sql) = report.translate(group, &rules, &dialect)? {
            tried.push((group, sql));
        }
    }
    if tried.is_empty() {
        return Ok(());
    }

    let candidates = tried.iter().map(|(_, sql)| sql.clone()).collect();
    let mut verdicts = trial::start_trial(subtask, profile, trial_conn, candidates);
    let scratch = trial::scratch_table(subtask);
    for (group, sql) in tried {
        let verdict = next_verdict(&mut verdicts)
            .await?
            .ok_or_else(|| Failure::internal("the trial has ended early"))?;
        let verdict = verdict?;
        let Some(first) = group.tables.first() else { continue };
        let is_ruled = !rules.transform.rule_for(&first.source).is_identity();

        match verdict {
            TrialVerdict::Rejected(error) => {
                // The user knows the table by its real name, not by the scratch name.
                let message = error
                    .message
                    .replace(&scratch.schema, &first.target.schema)
                    .replace(&scratch.table, &first.target.table);
                report.reject(group, &sql, &format!("Error {} ({}): {message}", error.code, error.state));
                if is_ruled {
                    report.limits.add_rejection(first, &sql, error.code)?;
                }
            }
            TrialVerdict::Accepted(Some(created)) if is_ruled => {
                if let Some(reason) = report.limits.add_adjustments(group, &sql, &created)? {
                    report.reject(group, &sql, &reason);
                }
            }
            TrialVerdict::Accepted(_) => {}
        }
    }

    // The trial closes the channel after it has removed a meta schema that it created. The task must not start before
    // that, so the check waits for the channel to close.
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

/// Reads the source's definitions, and groups equivalent ones. Also reports constraint names
/// that conflict between tables, which a single scratch table cannot reveal.
async fn read_definitions(
    context: &mut CheckContext<'_>,
    rules: &Rules,
    routes: Vec<Route>,
    dialect: &Dialect,
    report: &mut TrialReport,
) -> Result<Vec<DefinitionGroup>, Failure> {
    let mut groups = DefinitionGroups::default();
    let mut constraints = HashMap::new();
    for batch in routes.chunks(READ_BATCH_SIZE) {
        let names: Vec<&TableName> = batch.iter().map(|route| &route.source).collect();
        let definitions = context
            .cache
            .read_definitions(context.source, &names)
            .await
            .map_err(|e| from_mysql(&e, Scope::Upstream, "cannot read the source's definitions"))?;

        for (route, create) in batch.iter().zip(definitions) {
            // A table may have been dropped after it was listed.
            let Some(create) = create else { continue };
            let to = &route.target;
            for name in dialect.database_wide_check_names(&create) {
                if let Some(other) = constraints.insert((&to.schema, name.to_lowercase()), to) {
                    report.rejected.push(format!(
                        "{to}: {other} also has a CHECK constraint {}, and on the target the name must be unique in the database",
                        quote_identifier(&name)
                    ));
                }
            }

            if !rules.transform.config().is_empty() {
                report.limits.add_references(&route.source, &create)?;
            }
            if rules.transform.entry_for(&route.source).is_some() {
                groups.add_alone(route.clone(), create);
            } else {
                groups.add(route.clone(), create);
            }
        }
    }
    Ok(groups.groups)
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
        let Some(first) = group.tables.first() else { return Ok(None) };
        if is_exempt(&group.create, &first.source) {
            return Ok(None);
        }

        let record_omission = |what: &str| {
            let affected = self.omitted.entry(what.to_owned()).or_default();
            affected.extend(group.tables.iter().map(|route| route.target.clone()));
        };
        let names = (&first.source, &first.target);
        let sql = match translation::preview_target_definition(
            &group.create,
            names,
            rules,
            dialect,
            record_omission,
        ) {
            Ok(sql) => sql,
            // The item `transform` reports a rule that does not apply to the table.
            Err(failure) if failure.error.is(Code::TransformRefused) => return Ok(None),
            Err(failure) => return Err(failure),
        };

        let Some(reason) = dialect.rejection_reason(&sql) else { return Ok(Some(sql)) };
        self.reject(group, &sql, &reason);
        Ok(None)
    }

    /// Records that the tables of `group` cannot be created on the target.
    fn reject(&mut self, group: &DefinitionGroup, sql: &str, reason: &str) {
        if self.rejected.len() < MAX_ENTRIES {
            self.rejected_sql += &format!("{sql};\n");
        }
        let names: Vec<&TableName> = group.tables.iter().map(|route| &route.target).collect();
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

        items.list_mut().extend(self.limits.weakened_indexes_warning(ITEM));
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
            let (advice, flag_advice) = self.limits.extend_advice(advice);
            let failure =
                Failure::new(Code::DefinitionRejected, message).scope(Scope::Downstream).workaround(advice);
            let problem = Problem::from_failure(ITEM, &failure);
            items.add(Problem { rejected_sql: self.rejected_sql, flag_advice, ..problem });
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
