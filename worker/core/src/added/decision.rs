//! Decides whether a task with changed rules can continue, must load tables first, or is rejected.
use std::collections::BTreeSet;

use dm_proto::{
    config::{OnDuplicate, SourceConfig, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{TableName, ddl::DdlKind};
use dm_target::ExecutedSet;
use dm_worker_db::{
    catalog::{self, Occupancy},
    failure::{Failure, from_mysql},
    server::ServerInfo,
    source::read_binlog_status,
};
use mysql_async::Conn;

use super::{
    created_tables::CreatedTables,
    obstacles::{LoadCandidates, LoadObstacle, Remedy, may_be_same_table, target_occupancy},
    rule_change::RuleChange,
};
use crate::{
    checkpoint::{PreviousRules, read_lookalikes, scan_unapplied_ddl},
    rules::{Rules, load_rules_text, parse_rules_text},
};

/// The name of the pre-check. By listing it in `ignore-checking-items`, the operator confirms that the target
/// has the rows.
pub const ADDED_TABLES: &str = "added_tables";
/// The maximum number of tables that a message lists.
const MAX_LISTED_TABLES: usize = 20;

/// A table whose existing rows are in one target table, while the new routes send its changes to another.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReroutedTable {
    source: TableName,
    from: TableName,
    to: TableName,
}

/// The tables that a change of rules adds or reroutes.
#[derive(Debug, Default, PartialEq, Eq)]
struct TableChanges {
    /// The tables that were never copied.
    tables: BTreeSet<TableName>,
    rerouted: Vec<ReroutedTable>,
    /// The tables that were never copied and no longer exist. Replication must skip their last changes, and
    /// only a finished load records that.
    removed: BTreeSet<TableName>,
}

impl TableChanges {
    /// Finds the tables among `names` that the new rules add, or route to another target table.
    fn between(
        previous: &PreviousRules,
        old_rules: &Rules,
        new_rules: &Rules,
        names: &[TableName],
    ) -> Result<Self, Failure> {
        let mut added = Self::default();
        for name in names {
            let Some(to) = new_rules.target_of(name)? else { continue };
            match old_rules.target_of(name)? {
                None if previous.from_checkpoint || !previous.tracked_tables.contains(name) => {
                    added.tables.insert(name.clone());
                }
                Some(from) if !may_be_same_table(&from, &to) => {
                    added.rerouted.push(ReroutedTable { source: name.clone(), from, to });
                }
                _ => {}
            }
        }
        Ok(added)
    }
}

/// The result of checking a task's changed rules.
pub enum RuleChangeDecision {
    /// Every row is either on the target or in the unread binlog.
    Continue,
    /// The listed tables must be loaded before replication resumes.
    Load(String),
    /// Rows would be missing on the target.
    Reject(Failure),
}

/// The inputs for checking the rules of a task that resumes from a checkpoint.
pub struct RuleChangeCheck<'a> {
    pub subtask: &'a SubtaskConfig,
    /// The subtasks of the task's other sources.
    pub others: &'a [SubtaskConfig],
    pub source: &'a SourceConfig,
    pub previous: &'a PreviousRules,
    pub executed: &'a ExecutedSet,
}

impl RuleChangeCheck<'_> {
    /// Compares the current rules with the previous rules, and decides whether the task can continue, must
    /// load tables first, or would miss rows. Only reads from both servers.
    pub async fn decide(&self, source: &mut Conn, target: &mut Conn) -> Result<RuleChangeDecision, Failure> {
        let Some(before) = &self.previous.rules else { return Ok(RuleChangeDecision::Continue) };
        if self.previous.unchanged {
            return Ok(RuleChangeDecision::Continue);
        }

        let rules = RuleChange { previous: parse_rules_text(before)?, newer: Rules::new(self.subtask)? };
        let message = "cannot list the tables on the source";
        let names =
            catalog::list_user_tables(source).await.map_err(|e| from_mysql(&e, Scope::Upstream, message))?;
        let rules = self.with_lookalikes(rules, &names).await?;
        let mut added = TableChanges::between(self.previous, &rules.previous, &rules.newer, &names)?;

        let can_load = self.subtask.task_mode == TaskMode::All
            && self.previous.from_checkpoint
            && !self.subtask.ignore_checks.contains(ADDED_TABLES);
        let load = RuleChangeDecision::Load(format_table_list(added.tables.iter()));
        // An interrupted load of added tables has the current rules, so it resumes without further checks.
        if can_load && self.previous.resumable_load_rules == Some(load_rules_text(self.subtask)) {
            return Ok(load);
        }

        let identity = ServerInfo::of_source(source).await?;
        let candidates = LoadCandidates::new(&rules, &added.tables)?;
        let mut obstacle = None;
        // A `full` task does not replicate, so the binlog cannot supply the rows.
        if (can_load || added != TableChanges::default()) && self.subtask.task_mode.syncs() {
            obstacle = self.scan_unread_ddl(source, &identity, &candidates, &mut added).await?;
        }

        let mut missing = added.tables;
        let mut rerouted = Vec::new();
        for table in added.rerouted {
            if let Some(remedy) = self.sql_to_move_rows(target, &table, &rules.newer, &names).await? {
                rerouted.push((table, remedy));
            }
        }

        if !can_load || (missing.is_empty() && added.removed.is_empty()) {
            return Ok(self
                .missing_rows_error(&missing, None, &rerouted)
                .map_or(RuleChangeDecision::Continue, RuleChangeDecision::Reject));
        }

        if obstacle.is_none() {
            obstacle = self.find_load_obstacle(source, target, &identity, &candidates, &names).await?;
        }
        if obstacle.is_none() {
            // The load will copy these tables.
            missing.clear();
        }
        Ok(self.missing_rows_error(&missing, obstacle, &rerouted).map_or(load, RuleChangeDecision::Reject))
    }

    /// Returns the first obstacle to a load in the task's settings, the source's foreign keys or the target's rows.
    async fn find_load_obstacle(
        &self,
        source: &mut Conn,
        target: &mut Conn,
        identity: &ServerInfo,
        candidates: &LoadCandidates<'_>,
        source_tables: &[TableName],
    ) -> Result<Option<LoadObstacle>, Failure> {
        if let Some(obstacle) = candidates.setting_obstacle() {
            return Ok(Some(obstacle));
        }
        if let Some(obstacle) = candidates.foreign_key_obstacle(source, identity, self.subtask).await? {
            return Ok(Some(obstacle));
        }

        let keeps_rows = self.subtask.loader.on_duplicate == OnDuplicate::Ignore;
        let tracked = &self.previous.tracked_tables;
        candidates.existing_rows_obstacle(target, source_tables, self.others, tracked, keeps_rows).await
    }

    /// Gives both sets of rules the stored lookalikes, and those among the added tables.
    async fn with_lookalikes(&self, rules: RuleChange, tables: &[TableName]) -> Result<RuleChange, Failure> {
        read_lookalikes(&rules.previous, self.subtask, tables).await?;
        let lookalikes = rules.previous.lookalikes.clone();

        let mut found = rules.newer.find_lookalikes(tables);
        found.retain(|name| !rules.previous.allow.allows_table(&name.schema, &name.table));
        lookalikes.extend(found);
        Ok(rules.with_lookalikes(&lookalikes))
    }

    /// Scans the DDL in the unread part of the binlog, and returns the first obstacle to a load. Removes the
    /// tables that the DDL creates from `added`, and records there the added tables that it drops or renames.
    async fn scan_unread_ddl(
        &self,
        source: &mut Conn,
        identity: &ServerInfo,
        candidates: &LoadCandidates<'_>,
        added: &mut TableChanges,
    ) -> Result<Option<LoadObstacle>, Failure> {
        let until = read_binlog_status(source).await?.unwrap_or_default().location.position;

        // Both collections have the tables that the binlog creates. `complete` also has the migrated tables that the
        // binlog renames, whose rows the target has under the previous name.
        let mut created = CreatedTables::default();
        let mut complete = CreatedTables::default();
        let mut removed = BTreeSet::new();
        let mut obstacle = None;
        let is_migrated = |name: &TableName| candidates.rules.previous.migrates(name);
        scan_unapplied_ddl(self.source, identity, self.executed, &until, |statement, at| {
            for part in statement {
                let removes = matches!(part.kind, DdlKind::DropTable | DdlKind::DropDatabase)
                    || part.new_name.is_some();
                if removes
                    && let Some(name) = part.subject()
                    && candidates.rules.adds(name)
                    && !complete.contains(name, None)
                {
                    removed.insert(name.clone());
                }
                complete.record(part, at, is_migrated);
                created.record(part, at, |_| false);
            }
            if obstacle.is_none() {
                obstacle = candidates.statement_obstacle(statement);
            }
        })
        .await?;

        added.rerouted.retain(|table| !created.contains(&table.source, None));
        for name in added.tables.clone() {
            let at = if complete.needs_create_time(&name) {
                source_create_time(source, &name).await?
            } else {
                None
            };
            if complete.contains(&name, at) {
                added.tables.remove(&name);
            }
        }
        added.removed = removed;
        Ok(obstacle)
    }

    /// Returns the SQL that moves a rerouted table's rows to its new target table. Returns `None` if the old
    /// target table is empty, or if the new one exists and other tables still write to the old one.
    async fn sql_to_move_rows(
        &self,
        target: &mut Conn,
        table: &ReroutedTable,
        new_rules: &Rules,
        names: &[TableName],
    ) -> Result<Option<String>, Failure> {
        let ReroutedTable { from, to, .. } = table;
        if target_occupancy(target, from).await? != Occupancy::HasRows {
            return Ok(None);
        }
        if target_occupancy(target, to).await? == Occupancy::Missing {
            let schema = TableName::schema_only(to.schema.as_str());
            return Ok(Some(format!("CREATE DATABASE IF NOT EXISTS {schema}; RENAME TABLE {from} TO {to};")));
        }

        // If other tables write to the old target table, its rows cannot be attributed to one source table, so no SQL
        // can move them.
        let shared = names.iter().any(|name| {
            *name != table.source
                && new_rules.target_of(name).is_ok_and(|to| to.is_some_and(|to| may_be_same_table(&to, from)))
        });
        if shared {
            return Ok(None);
        }

        let backup = TableName::new(from.schema.as_str(), format!("{}_copied", from.table));
        Ok(Some(format!("INSERT INTO {to} SELECT * FROM {from}; RENAME TABLE {from} TO {backup};")))
    }

    /// Builds the failure that lists the uncopied and the rerouted tables with their workarounds. Returns
    /// `None` if there is nothing to report.
    fn missing_rows_error(
        &self,
        tables: &BTreeSet<TableName>,
        obstacle: Option<LoadObstacle>,
        rerouted: &[(ReroutedTable, String)],
    ) -> Option<Failure> {
        let mut problems = Vec::new();
        let mut remedies = Vec::new();

        if !tables.is_empty() {
            problems.push(format!(
                "the existing rows of these tables were never copied: {}",
                format_table_list(tables.iter())
            ));
        }
        let advises_reload = matches!(obstacle, Some(LoadObstacle { remedy: Remedy::ReloadTask, .. }));
        if let Some(LoadObstacle { reason, remedy }) = obstacle {
            problems.push(format!("the added tables cannot be loaded because {reason}"));
            remedies.push(remedy.into_text());
        } else if !tables.is_empty() {
            let mode = match self.subtask.task_mode {
                TaskMode::Incremental => {
                    "`task-mode: incremental` with the binlog position of their copy as `meta`"
                }
                TaskMode::Full => "`task-mode: full`",
                _ => "`task-mode: all`",
            };
            remedies.push(format!(
                "Start this task with its previous block-allow-list, and migrate the tables in a separate \
                 task: use another `name`, {mode}, and a block-allow-list with `do-tables: [{}]`.",
                format_do_tables(tables)
            ));
        }

        if !rerouted.is_empty() {
            let mut texts = Vec::new();
            let mut sql = Vec::new();
            for (ReroutedTable { source, from, to }, move_rows) in rerouted.iter().take(MAX_LISTED_TABLES) {
                texts
                    .push(format!("the rows of {source} are in {from}, but the table is now routed to {to}"));
                sql.push(move_rows.as_str());
            }
            problems.push(format!("{}{}", texts.join("; "), format_omitted_count(rerouted.len())));
            remedies.push(format!(
                "Start the task with its previous routes, or first run this on the target: {}",
                sql.join(" ")
            ));
        }

        if problems.is_empty() {
            return None;
        }

        remedies.push(format!(
            "If the target already has all these rows as of the task's checkpoint, set \
             `ignore-checking-items: [{ADDED_TABLES}]`."
        ));
        let SubtaskConfig { task, source_id: source, .. } = self.subtask;
        let message = format!(
            "the rules of task {task} for source {source} have changed, and rows would be missing on the \
             target: {}",
            problems.join("; ")
        );
        let failure = Failure::new(Code::TablesAdded, message);
        let text = remedies.join(" ");
        Some(if advises_reload { failure.reload_workaround(text) } else { failure.workaround(text) })
    }
}

/// Joins the first [`MAX_LISTED_TABLES`] names for a message, and appends the number of the others.
fn format_table_list<'n>(names: impl ExactSizeIterator<Item = &'n TableName>) -> String {
    let count = names.len();
    let names: Vec<String> = names.take(MAX_LISTED_TABLES).map(ToString::to_string).collect();
    format!("{}{}", names.join(", "), format_omitted_count(count))
}

/// Returns " and N more" if `count` exceeds [`MAX_LISTED_TABLES`], or else an empty string.
fn format_omitted_count(count: usize) -> String {
    if count > MAX_LISTED_TABLES { format!(" and {} more", count - MAX_LISTED_TABLES) } else { String::new() }
}

/// Formats tables as `do-tables` entries of a task file. A long list is shortened to one wildcard per
/// database.
fn format_do_tables(tables: &BTreeSet<TableName>) -> String {
    let text = |name: &str| format!("'{}'", name.replace('\'', "''"));
    let entry =
        |schema: &str, table: &str| format!("{{db-name: {}, tbl-name: {}}}", text(schema), text(table));

    let all: Vec<String> = if tables.len() <= MAX_LISTED_TABLES {
        tables.iter().map(|t| entry(&t.schema, &t.table)).collect()
    } else {
        let schemas: BTreeSet<&str> = tables.iter().map(|t| t.schema.as_str()).collect();
        schemas.into_iter().map(|schema| entry(schema, "*")).collect()
    };
    all.join(", ")
}

/// Returns the Unix time at which a source table was created or last rebuilt, if the server knows it.
async fn source_create_time(conn: &mut Conn, name: &TableName) -> Result<Option<u64>, Failure> {
    let message = format!("cannot read the creation time of table {name} from the source");
    catalog::table_create_time(conn, name).await.map_err(|e| from_mysql(&e, Scope::Upstream, message))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn rules(list: &str, routes: &str) -> Rules {
        parse_rules_text(&format!("[false,[{list},[]],[[],[]],{routes},null]")).unwrap()
    }

    #[test]
    fn changed_rules_add_and_reroute_tables() {
        let names =
            ["a.t", "b.t", "b.u"].map(|n| n.split_once('.').unwrap()).map(|(s, t)| TableName::new(s, t));
        let route = r#"[["a",null,"m",null,[]]]"#;
        let (one, both) = (rules(r#"["a"]"#, "[]"), rules(r#"["a","b"]"#, route));
        let mut previous = PreviousRules::default();
        previous.tracked_tables.insert(TableName::new("b", "u"));
        let added = TableChanges::between(&previous, &one, &both, &names).unwrap();
        assert_eq!(added.tables, BTreeSet::from([TableName::new("b", "t")]));
        let (source, to) = (TableName::new("a", "t"), TableName::new("m", "t"));
        assert_eq!(added.rerouted, [ReroutedTable { from: source.clone(), source, to }]);
        assert_eq!(TableChanges::between(&previous, &both, &both, &names).unwrap(), TableChanges::default());
        assert!(TableChanges::between(&previous, &both, &one, &names).unwrap().tables.is_empty());
    }
}
