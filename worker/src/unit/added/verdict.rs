//! What becomes of rules that differ from those by which a task has run.
use std::collections::BTreeSet;

use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{TableName, ddl::DdlKind};
use dm_target::ExecutedSet;
use mysql_async::Conn;

use super::{
    addition::Addition,
    made::CreatedTables,
    obstacles::{Candidates, Obstacle, Remedy, same, target_occupancy},
};
use crate::{
    catalog::{self, Occupancy},
    checkpoint::{followed::Former, statements_since},
    failure::{Failure, from_mysql},
    rules::{
        Rules,
        stored::{copy_rules_text, rules_of},
    },
    source::{SourceIdentity, binlog_end},
};

/// Name of the pre-check; in `ignore-checking-items` it says that the target has the rows.
pub const ADDED_TABLES: &str = "added_tables";
/// Tables that a message names.
const MOST_NAMES: usize = 20;

/// A table whose rows so far are under one name at the target, while what changes would go to another.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ReroutedTable {
    source: TableName,
    from: TableName,
    to: TableName,
}

/// What other rules take in.
#[derive(Debug, Default, PartialEq, Eq)]
struct Added {
    /// Never copied.
    tables: BTreeSet<TableName>,
    moved: Vec<ReroutedTable>,
    /// Never copied, and gone since: the stream has to pass over their last changes, which only the record of a load tells it.
    removed: BTreeSet<TableName>,
}

impl Added {
    fn between(former: &Former, before: &Rules, now: &Rules, names: &[TableName]) -> Result<Self, Failure> {
        let mut added = Self::default();
        for name in names {
            let Some(to) = now.target_of(name)? else { continue };
            match before.target_of(name)? {
                None if former.certain || !former.met.contains(name) => {
                    added.tables.insert(name.clone());
                }
                Some(from) if !same(&from, &to) => {
                    added.moved.push(ReroutedTable { source: name.clone(), from, to });
                }
                _ => {}
            }
        }
        Ok(added)
    }
}

/// What the present rules need.
pub enum Verdict {
    /// The target has, or the stream brings, all rows.
    GoOn,
    /// Tables are loaded before the stream goes on; says which.
    Load(String),
    /// Rows would be left out.
    Refuse(Failure),
}

/// A task that goes on, and both its ends.
pub struct GoesOn<'a> {
    pub subtask: &'a SubtaskConfig,
    /// Of the task's other sources.
    pub others: &'a [SubtaskConfig],
    pub source: &'a SourceConfig,
    pub former: &'a Former,
    pub executed: &'a ExecutedSet,
}

impl GoesOn<'_> {
    pub async fn verdict(&self, source: &mut Conn, target: &mut Conn) -> Result<Verdict, Failure> {
        let Some(before) = self.former.rules.as_ref().filter(|_| !self.former.unchanged) else {
            return Ok(Verdict::GoOn);
        };
        let rules = Addition { former: rules_of(before)?, newer: Rules::new(self.subtask)? };
        let doing = "fail to list the source's tables";
        let names =
            catalog::list_base_tables(source).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
        let mut added = Added::between(self.former, &rules.former, &rules.newer, &names)?;
        let loads = self.subtask.task_mode == TaskMode::All
            && self.former.certain
            && !self.subtask.ignore_checks.contains(ADDED_TABLES);
        let load = Verdict::Load(list(added.tables.iter()));
        if loads && self.former.loading == Some(copy_rules_text(self.subtask)) {
            return Ok(load);
        }
        let identity = SourceIdentity::read(source).await?;
        let candidates = Candidates::new(&rules, &added.tables)?;
        let mut obstacle = None;
        // A full copy has no stream that could bring them.
        if (loads || added != Added::default()) && self.subtask.task_mode.syncs() {
            obstacle = self.read_binlog(source, &identity, &candidates, &mut added).await?;
        }
        let mut missing = added.tables;
        let mut moved = Vec::new();
        for table in added.moved {
            if let Some(remedy) = self.left_behind(target, &table, &rules.newer, &names).await? {
                moved.push((table, remedy));
            }
        }
        if !loads || (missing.is_empty() && added.removed.is_empty()) {
            return Ok(self.failure(&missing, None, &moved).map_or(Verdict::GoOn, Verdict::Refuse));
        }
        if obstacle.is_none() {
            obstacle = candidates.setting(self.subtask, &names)?;
        }
        if obstacle.is_none() {
            obstacle = candidates.foreign_key(source, &identity, self.subtask).await?;
        }
        if obstacle.is_none() {
            obstacle = candidates.former_rows(target, &names, self.others, &self.former.met).await?;
        }
        if obstacle.is_none() {
            missing.clear();
        }
        Ok(self.failure(&missing, obstacle, &moved).map_or(load, Verdict::Refuse))
    }

    /// Looks through what the stream has still to read: takes the tables that it makes out of `added`, and gives the first statement that
    /// is in the way of a load.
    async fn read_binlog(
        &self,
        source: &mut Conn,
        identity: &SourceIdentity,
        candidates: &Candidates<'_>,
        added: &mut Added,
    ) -> Result<Option<Obstacle>, Failure> {
        let until = binlog_end(source).await?.unwrap_or_default().at.position;
        let (mut made, mut created, mut obstacle) =
            (CreatedTables::default(), CreatedTables::default(), None);
        let had = |name: &TableName| candidates.rules.former.migrates(name);
        let mut removed = BTreeSet::new();
        statements_since(self.source, identity, self.executed, &until, |statement, at| {
            for part in statement {
                let removes = matches!(part.kind, DdlKind::DropTable | DdlKind::DropDatabase)
                    || part.new_name.is_some();
                let was_there =
                    |name: &&TableName| removes && candidates.rules.has(name) && !made.has(name, None);
                removed.extend(part.subject().filter(was_there).cloned());
                made.take(part, at, had);
                created.take(part, at, |_| false);
            }
            obstacle = obstacle.take().or_else(|| candidates.statement(statement));
        })
        .await?;
        added.moved.retain(|table| !created.has(&table.source, None));
        for name in added.tables.clone() {
            let at = if made.may_have(&name) { made_at(source, &name).await? } else { None };
            if made.has(&name, at) {
                added.tables.remove(&name);
            }
        }
        added.removed = removed;
        Ok(obstacle)
    }

    /// What helps where rows of the table are still under its former name at the target.
    async fn left_behind(
        &self,
        target: &mut Conn,
        table: &ReroutedTable,
        now: &Rules,
        names: &[TableName],
    ) -> Result<Option<String>, Failure> {
        let (from, to) = (&table.from, &table.to);
        if target_occupancy(target, from).await? != Occupancy::HasRows {
            return Ok(None);
        }
        if target_occupancy(target, to).await? == Occupancy::Missing {
            let schema = TableName::schema_only(to.schema.as_str());
            return Ok(Some(format!("CREATE DATABASE IF NOT EXISTS {schema}; RENAME TABLE {from} TO {to};")));
        }
        // Others fill it: whose rows are in it nobody can say.
        let shared = names.iter().any(|name| {
            *name != table.source && now.target_of(name).is_ok_and(|to| to.is_some_and(|to| same(&to, from)))
        });
        let aside = TableName::new(from.schema.as_str(), format!("{}_copied", from.table));
        Ok((!shared)
            .then(|| format!("INSERT INTO {to} SELECT * FROM {from}; RENAME TABLE {from} TO {aside};")))
    }

    fn failure(
        &self,
        tables: &BTreeSet<TableName>,
        obstacle: Option<Obstacle>,
        moved: &[(ReroutedTable, String)],
    ) -> Option<Failure> {
        let (task, source) = (&self.subtask.task, &self.subtask.source_id);
        let (mut said, mut remedies) = (Vec::new(), Vec::new());
        if !tables.is_empty() {
            said.push(format!("rows that these tables have were never copied: {}", list(tables.iter())));
        }
        let advises_reload = matches!(obstacle, Some(Obstacle { remedy: Remedy::ReloadTask, .. }));
        if let Some(Obstacle { why, remedy }) = obstacle {
            said.push(format!("they can't be loaded now, since {why}"));
            remedies.push(remedy.into_text());
        } else if !tables.is_empty() {
            let mode = match self.subtask.task_mode {
                TaskMode::Incremental => "`task-mode: incremental` and the place of their copy as `meta`",
                TaskMode::Full => "`task-mode: full`",
                _ => "`task-mode: all`",
            };
            remedies.push(format!(
                "Please start this task with its former block-allow-list, and give the tables a task of their own: a file with another `name`, {mode}, and a \
                 block-allow-list with `do-tables: [{}]`.",
                entries(tables)
            ));
        }
        if !moved.is_empty() {
            let each = moved.iter().take(MOST_NAMES);
            let texts: Vec<_> = each
                .map(|(m, _)| format!("{} has its rows in {} and goes to {} now", m.source, m.from, m.to))
                .collect();
            said.push(format!("{}{}", texts.join("; "), more(moved.len())));
            let sql: Vec<_> = moved.iter().take(MOST_NAMES).map(|(_, sql)| sql.as_str()).collect();
            remedies.push(format!(
                "Please start the task with its former routes, or execute this at the target first: {}",
                sql.join(" ")
            ));
        }
        if said.is_empty() {
            return None;
        }
        remedies.push(format!(
            "If the target has all these rows as of the place where the task goes on, say so with `ignore-checking-items: [{ADDED_TABLES}]`."
        ));
        let message = format!(
            "task {task} has run on source {source} by other rules, and its target would lack rows: {}",
            said.join("; ")
        );
        let (failure, text) = (Failure::new(Code::TablesAdded, message), remedies.join(" "));
        Some(if advises_reload { failure.reload_workaround(text) } else { failure.workaround(text) })
    }
}

fn list<'n>(names: impl ExactSizeIterator<Item = &'n TableName>) -> String {
    let count = names.len();
    let names: Vec<String> = names.take(MOST_NAMES).map(ToString::to_string).collect();
    format!("{}{}", names.join(", "), more(count))
}

fn more(count: usize) -> String {
    if count > MOST_NAMES { format!(" and {} more", count - MOST_NAMES) } else { String::new() }
}

/// As a task file has them. Many tables of one database are named by it.
fn entries(tables: &BTreeSet<TableName>) -> String {
    let text = |name: &str| format!("'{}'", name.replace('\'', "''"));
    let entry =
        |schema: &str, table: &str| format!("{{db-name: {}, tbl-name: {}}}", text(schema), text(table));
    let all: Vec<String> = match tables.len() <= MOST_NAMES {
        true => tables.iter().map(|t| entry(&t.schema, &t.table)).collect(),
        false => {
            let schemas: BTreeSet<&str> = tables.iter().map(|t| t.schema.as_str()).collect();
            schemas.into_iter().map(|schema| entry(schema, "*")).collect()
        }
    };
    all.join(", ")
}

/// When the server says that the table was made, or last copied.
async fn made_at(conn: &mut Conn, name: &TableName) -> Result<Option<u64>, Failure> {
    let message = format!("cannot read the creation time of table {name} from the source");
    catalog::table_create_time(conn, name).await.map_err(|e| from_mysql(&e, Scope::Upstream, message))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn rules(list: &str, routes: &str) -> Rules {
        rules_of(&format!("[false,[{list},[]],[[],[]],{routes},null]")).unwrap()
    }

    #[test]
    fn what_other_rules_take_in() {
        let names =
            ["a.t", "b.t", "b.u"].map(|n| n.split_once('.').unwrap()).map(|(s, t)| TableName::new(s, t));
        let route = r#"[["a",null,"m",null,[]]]"#;
        let (one, both) = (rules(r#"["a"]"#, "[]"), rules(r#"["a","b"]"#, route));
        let mut former = Former::default();
        former.met.insert(TableName::new("b", "u"));
        let added = Added::between(&former, &one, &both, &names).unwrap();
        assert_eq!(added.tables, BTreeSet::from([TableName::new("b", "t")]));
        let (source, to) = (TableName::new("a", "t"), TableName::new("m", "t"));
        assert_eq!(added.moved, [ReroutedTable { from: source.clone(), source, to }]);
        assert_eq!(Added::between(&former, &both, &both, &names).unwrap(), Added::default());
        assert!(Added::between(&former, &both, &one, &names).unwrap().tables.is_empty());
    }
}
