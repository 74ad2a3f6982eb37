//! Tables that a task takes in by other rules than those by which it has run. Their rows up to now were never copied, and the stream
//! brings only what changes: the task would run, and the target lack rows.
//!
//! No new ones are those that the part of the binlog makes which the task has still to read, or that the target has under another
//! name.
mod followed;
mod made;

use std::collections::BTreeSet;

use dm_proto::{
    config::{SourceConfig, SubtaskConfig, TaskMode},
    error::{Code, Scope},
};
use dm_schema::{TableName, quote_string};
use dm_target::{Attachment, CheckpointUpdate, ExecutedSet, Resume};
use mysql_async::{Conn, prelude::Queryable};
use tracing::{info, warn};

pub use self::followed::{Followed, Former};
use self::made::Made;
use super::{
    load::{Found, look},
    rules::Rules,
    rules_of, rules_text,
    sync::statements_since,
    target_failure,
};
use crate::{
    context::SubtaskContext,
    downstream,
    failure::{Failure, from_mysql},
    upstream::{self, SourceIdentity, binlog_end},
};

/// Name of the pre-check; in `ignore-checking-items` it says that the target has the rows.
pub const ADDED_TABLES: &str = "added_tables";
/// Tables that a message names.
const MOST_NAMES: usize = 20;
const BASE_TABLES: &str = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE IN \
     ('BASE TABLE', 'SYSTEM VERSIONED')";

/// A table whose rows so far are under one name at the target, while what changes would go to another.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Moved {
    source: TableName,
    from: TableName,
    to: TableName,
}

/// What other rules take in.
#[derive(Debug, Default, PartialEq, Eq)]
struct Added {
    /// Never copied.
    tables: BTreeSet<TableName>,
    moved: Vec<Moved>,
}

impl Added {
    fn between(former: &Former, before: &Rules, now: &Rules, names: &[TableName]) -> Result<Self, Failure> {
        let mut added = Self::default();
        for name in names {
            let Some(to) = now.target_of(name)? else { continue };
            match before.target_of(name)? {
                None if !former.met.contains(name) => {
                    added.tables.insert(name.clone());
                }
                Some(from) if !same(&from, &to) => {
                    added.moved.push(Moved { source: name.clone(), from, to });
                }
                _ => {}
            }
        }
        Ok(added)
    }
}

fn same(a: &TableName, b: &TableName) -> bool {
    a.schema.eq_ignore_ascii_case(&b.schema) && a.table.eq_ignore_ascii_case(&b.table)
}

/// A task that goes on, and both its ends.
pub struct GoesOn<'a> {
    pub subtask: &'a SubtaskConfig,
    pub source: &'a SourceConfig,
    pub former: &'a Former,
    pub executed: &'a ExecutedSet,
}

impl GoesOn<'_> {
    /// Why the present rules would leave rows out; `None` where they don't.
    pub async fn missing(&self, source: &mut Conn, target: &mut Conn) -> Result<Option<Failure>, Failure> {
        let Some(before) = self.former.rules.as_ref().filter(|_| !self.former.unchanged) else {
            return Ok(None);
        };
        let (before, now) = (rules_of(before)?, Rules::new(self.subtask)?);
        let doing = "fail to list the source's tables";
        let names: Vec<(String, String)> =
            source.query(BASE_TABLES).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
        let names: Vec<TableName> = names.iter().map(|(s, t)| TableName::new(s, t)).collect();
        let mut added = Added::between(self.former, &before, &now, &names)?;
        // A full copy has no stream that could bring them.
        if !added.tables.is_empty() && self.subtask.task_mode.syncs() {
            self.leave_out_made(source, &before, &mut added.tables).await?;
        }
        let mut moved = Vec::new();
        for table in added.moved {
            if let Some(remedy) = self.left_behind(target, &table, &now, &names).await? {
                moved.push((table, remedy));
            }
        }
        Ok(self.failure(&added.tables, &moved))
    }

    async fn leave_out_made(
        &self,
        source: &mut Conn,
        before: &Rules,
        tables: &mut BTreeSet<TableName>,
    ) -> Result<(), Failure> {
        let identity = SourceIdentity::read(source).await?;
        let end = binlog_end(source).await?.unwrap_or_default();
        let (mut made, until) = (Made::default(), end.at.position);
        let had = |name: &TableName| before.target_of(name).is_ok_and(|to| to.is_some());
        statements_since(self.source, &identity, self.executed, &until, |part, at| made.take(part, at, had))
            .await?;
        for name in tables.clone() {
            let at = if made.may_have(&name) { made_at(source, &name).await? } else { None };
            if made.has(&name, at) {
                tables.remove(&name);
            }
        }
        Ok(())
    }

    /// What helps where rows of the table are still under its former name at the target.
    async fn left_behind(
        &self,
        target: &mut Conn,
        table: &Moved,
        now: &Rules,
        names: &[TableName],
    ) -> Result<Option<String>, Failure> {
        let (from, to) = (&table.from, &table.to);
        if look(target, &from.quoted()).await? != Found::Rows {
            return Ok(None);
        }
        if look(target, &to.quoted()).await? == Found::Nothing {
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

    fn failure(&self, tables: &BTreeSet<TableName>, moved: &[(Moved, String)]) -> Option<Failure> {
        let (task, source) = (&self.subtask.task, &self.subtask.source_id);
        let (mut said, mut remedies) = (Vec::new(), Vec::new());
        if !tables.is_empty() {
            said.push(format!("rows that these tables have were never copied: {}", list(tables.iter())));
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
        Some(Failure::new(Code::TablesAdded, message).workaround(remedies.join(" ")))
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
    let sql = format!(
        "SELECT CAST(UNIX_TIMESTAMP(CREATE_TIME) AS UNSIGNED) FROM information_schema.TABLES WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        quote_string(&name.schema),
        quote_string(&name.table)
    );
    let doing = format!("fail to ask when {name} was made");
    let at: Option<Option<u64>> =
        conn.query_first(sql).await.map_err(|e| from_mysql(&e, Scope::Upstream, doing))?;
    Ok(at.flatten())
}

/// Before a task goes on: refuses rules that would leave rows out, and remembers by which it runs from here on.
pub async fn go_on(
    context: &SubtaskContext,
    attachment: Option<&Attachment>,
    resume: &Resume,
) -> Result<(), Failure> {
    let now = rules_text(&context.subtask);
    let executed = resume.executed.to_string();
    let note = resume.load.as_ref().map(|load| load.note.as_slice()).unwrap_or_default();
    let schemas = resume.checkpoint.as_ref().map(|c| c.schemas.as_slice()).unwrap_or_default();
    let former = Former::read(&now, &resume.rules, note, schemas, &executed)?;
    if former.unchanged {
        return Ok(());
    }
    if former.rules.as_ref().is_some_and(|rules| *rules != now) {
        let (subtask, source) = (&context.subtask, &context.source);
        let task = GoesOn { subtask, source, former: &former, executed: &resume.executed };
        info!("the task's rules are others than before: looking for tables that they add");
        let mut source = upstream::connect(source).await?;
        let mut target = downstream::connect(subtask).await?;
        let missing = task.missing(&mut source, &mut target).await?;
        for conn in [source, target] {
            // It was only read from.
            drop(conn.disconnect().await);
        }
        if let Some(failure) = missing {
            // What an older build has let pass, or a person has answered for, goes on.
            if former.certain && !subtask.ignore_checks.contains(ADDED_TABLES) {
                return Err(failure);
            }
            warn!(%failure, "it can't be checked which tables the task's new rules add; the task goes on");
        }
    }
    let Some(attachment) = attachment else { return Ok(()) };
    let rules = Some(former.then(now, &executed).encode());
    let stored = attachment.checkpoint(CheckpointUpdate { rules, ..CheckpointUpdate::default() }).await;
    stored.map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))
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
        assert_eq!(added.moved, [Moved { from: source.clone(), source, to }]);
        assert_eq!(Added::between(&former, &both, &both, &names).unwrap(), Added::default());
        assert!(Added::between(&former, &both, &one, &names).unwrap().tables.is_empty());
    }
}
