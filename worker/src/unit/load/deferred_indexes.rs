//! Plain keys of the tables that the load makes come after their rows: sorted at once they cost the target less than row by
//! row, and far less where a table is larger than its memory.
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    iter,
};

use dm_proto::error::Scope;
use dm_schema::{Dialect, Key, TableModel, TableName, quote_identifier};
use dm_target::{Attachment, DdlClass, DdlStep, DdlTracking};
use futures::FutureExt as _;
use tokio::sync::mpsc::UnboundedReceiver;
use tracing::info;

use super::{
    errors::{ddl_error, target_error},
    manifest::{LoadManifest, ManifestTable},
    plan::LoadPlan,
};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    rules::Rules,
    scan::{Progress, parse_definition},
    target::TargetDefinitions,
    translation::{self, SESSION, rename},
};

/// For fewer rows the ALTER TABLE costs more than it saves.
const LEAST_ROWS: u64 = 2000;
/// Tables that are ready share one record, and so its round trips, up to so many rows: the keys of more take longer than those.
const TOGETHER_ROWS: u64 = 500_000;
const TOGETHER: usize = 20;

/// A table of which every row has been handed to the target's queue.
pub struct CopiedTable {
    pub source: TableName,
    /// In the progress; its batches carry it as their table.
    pub index: usize,
    /// About.
    pub rows: u64,
}

/// Notes whose keys can come later: of tables that the load makes, where nobody else writes, and to which nobody refers.
pub async fn postpone(
    context: &SubtaskContext,
    plan: &LoadPlan,
    note: &mut LoadManifest,
) -> Result<(), Failure> {
    for (noted, table) in note.tables.iter_mut().zip(&plan.tables).filter(|(t, _)| t.made && t.may_empty) {
        let (model, small) = (table.model(), table.chunks.len() <= 1 && table.rows_estimate < LEAST_ROWS);
        noted.keys_later =
            !small && model.foreign_keys.is_empty() && model.keys.iter().any(|key| can_wait(key, model));
    }
    if !note.tables.iter().any(|t| t.keys_later) {
        return Ok(());
    }
    let mut parents = BTreeSet::new();
    for noted in note.tables.iter().filter(|t| t.create.contains("FOREIGN KEY")) {
        for key in parse_definition(&noted.create, &noted.source())?.foreign_keys {
            parents
                .insert(TableName::new(key.parent_schema.unwrap_or(noted.schema.clone()), key.parent_table));
        }
    }
    // A child may be there already, and wait for its parent.
    let there = TargetDefinitions::new(context).foreign_keys().await?;
    let there: BTreeSet<TableName> = there.into_iter().map(|(_, parent, _)| parent).collect();
    for noted in &mut note.tables {
        noted.keys_later &= !parents.contains(&noted.source()) && !there.contains(&noted.target());
    }
    Ok(())
}

/// Its absence only makes reading slower.
fn can_wait(key: &Key, model: &TableModel) -> bool {
    let first = key.parts.first().and_then(|part| part.column.as_ref());
    // The server wants a key for it.
    let counts = first.and_then(|name| model.column(name)).is_some_and(|column| column.auto_increment);
    !key.unique && !key.special && !counts
}

/// The line of a definition, as a server prints it, that has one of these keys; gives its name.
fn late<'m>(line: &str, model: &'m TableModel) -> Option<&'m str> {
    let key = line.strip_prefix("  KEY ")?;
    let is = |k: &&Key| key.starts_with(&(quote_identifier(&k.name) + " "));
    model.keys.iter().filter(|k| can_wait(k, model)).find(is).map(|k| k.name.as_str())
}

/// The definition, as a server prints it, without the keys that can wait.
pub fn without_late(create: &str, model: &TableModel) -> String {
    let mut kept: Vec<&str> = Vec::new();
    let mut open = true;
    for line in create.lines().filter(|line| late(line, model).is_none()) {
        if open && line.starts_with(')') {
            open = false;
            if let Some(last) = kept.last_mut() {
                *last = last.strip_suffix(',').unwrap_or(last);
            }
        }
        kept.push(line);
    }
    kept.join("\n")
}

/// Adds the deferred indexes to the target tables.
pub struct IndexBuilder<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub progress: &'a Progress,
}

impl IndexBuilder<'_> {
    /// Makes the keys of each table that has become whole while others are still copied, and in the end those that an earlier
    /// attempt has left out.
    pub async fn run(
        &self,
        note: &LoadManifest,
        mut whole: UnboundedReceiver<CopiedTable>,
    ) -> Result<(), Failure> {
        let target = translation::of(self.context);
        let later = note.tables.iter().filter(|t| t.keys_later && !t.gone);
        let mut left: BTreeMap<TableName, &ManifestTable> = later.map(|t| (t.source(), t)).collect();
        let mut definitions = TargetDefinitions::new(self.context);
        // A job is found by the record of its own statement.
        let most = if self.context.profile.ddl == DdlTracking::Jobs { 1 } else { TOGETHER };
        let mut waiting = VecDeque::new();
        loop {
            let first = match waiting.pop_front() {
                Some(first) => first,
                None => match whole.recv().await {
                    Some(first) => first,
                    None => break,
                },
            };
            if !left.contains_key(&first.source) {
                continue;
            }
            self.attachment
                .settled(&[first.index as u64])
                .await
                .map_err(|e| target_error(self.context, &e))?;
            waiting.extend(iter::from_fn(|| whole.try_recv().ok()).filter(|t| left.contains_key(&t.source)));
            let mut ready = vec![first];
            while let Some(next) = waiting.front() {
                let rows = next.rows + ready.iter().map(|t| t.rows).sum::<u64>();
                let is_in =
                    matches!(self.attachment.settled(&[next.index as u64]).now_or_never(), Some(Ok(())));
                if !is_in || rows > TOGETHER_ROWS || ready.len() >= most {
                    break;
                }
                ready.extend(waiting.pop_front());
            }
            let tables: Vec<&ManifestTable> = ready.iter().filter_map(|t| left.remove(&t.source)).collect();
            self.add_keys(&tables, &target, &mut definitions).await?;
            ready.iter().for_each(|table| self.progress.has_keys(table.index));
        }
        for noted in left.into_values() {
            self.add_keys(&[noted], &target, &mut definitions).await?;
        }
        Ok(())
    }

    async fn add_keys(
        &self,
        tables: &[&ManifestTable],
        dialect: &Dialect,
        definitions: &mut TargetDefinitions,
    ) -> Result<(), Failure> {
        let targets: Vec<TableName> = tables.iter().map(|noted| noted.target()).collect();
        definitions.read_ahead(targets.iter().collect()).await?;
        let (mut names, mut statements) = (Vec::new(), Vec::new());
        for (noted, target) in tables.iter().zip(&targets) {
            let there = definitions.model(target).await?.map(|there| there.keys).unwrap_or_default();
            let mut changes = missing(noted, &there, self.rules, dialect)?;
            if changes.is_empty() {
                continue;
            }
            if self.context.lessons.makes_keys_by_copy() {
                changes.push("ALGORITHM=COPY".to_owned());
            }
            info!(table = %target, changes = %changes.join(", "), "the rows are in: the table gets its keys");
            names.push(target.to_string());
            statements.push(format!("ALTER TABLE {} {}", target.quoted(), changes.join(", ")));
        }
        let Some((first, more)) = statements.split_first() else { return Ok(()) };
        self.progress.set_keys_of(Some(names.join(", ")));
        let step = DdlStep {
            txn: None,
            ordinal: 0,
            last: true,
            sql: first.clone().into_bytes(),
            // After a crash the load looks which keys are missing.
            class: DdlClass::Neither,
            objects: Vec::new(),
            session: SESSION.iter().map(|&s| s.to_owned()).collect(),
            beside: true,
        };
        self.attachment.ddl_beside(step, more).await.map_err(|e| {
            let name = names.get(self.attachment.refused_statement()).unwrap_or(&names[0]);
            let message = format!("cannot add the secondary indexes of table {name} on the target");
            ddl_error(self.context, &e, message).scope(Scope::Downstream)
        })?;
        self.progress.set_keys_of(None);
        Ok(())
    }
}

/// `ADD KEY ..` for each key that was left for later, and is not `there`.
fn missing(
    noted: &ManifestTable,
    there: &[Key],
    rules: &Rules,
    dialect: &Dialect,
) -> Result<Vec<String>, Failure> {
    let source = noted.source();
    let model = parse_definition(&noted.create, &source)?;
    let create = translation::translate(dialect, &rename(&noted.create, &source, &noted.target(), rules)?);
    let is_missing = |line: &&str| {
        late(line, &model).is_some_and(|name| !there.iter().any(|k| k.name.eq_ignore_ascii_case(name)))
    };
    let add = |line: &str| format!("ADD {}", line.trim_start().trim_end_matches(','));
    Ok(create.lines().filter(is_missing).map(add).collect())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn model(create: &str) -> TableModel {
        parse_definition(create, &TableName::new("d", "t")).unwrap()
    }

    #[test]
    fn plain_keys_wait_and_the_rest_stays() {
        let create = "CREATE TABLE `t` (\n  `id` int NOT NULL AUTO_INCREMENT,\n  `a` int DEFAULT NULL COMMENT '),\\n  KEY `a` (`a`)',\n  \
                      `b` text,\n  PRIMARY KEY (`a`),\n  UNIQUE KEY `u` (`b`(9)),\n  KEY `count` (`id`),\n  KEY `a` (`a`),\n  \
                      FULLTEXT KEY `f` (`b`),\n  KEY `a``b` (`a`,`b`(3))\n) ENGINE=InnoDB";
        let without = without_late(create, &model(create));
        let kept = create.replace(",\n  KEY `a` (`a`),\n  FULLTEXT", ",\n  FULLTEXT");
        assert_eq!(without, kept.replace(",\n  KEY `a``b` (`a`,`b`(3))\n", "\n"));
        assert_eq!(model(&without).keys.len(), 4);
    }
}
