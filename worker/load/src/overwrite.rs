//! Collects the facts that decide whether the load may overwrite the rows of a target table.
use std::collections::HashMap;

use dm_schema::{Dialect, Difference, Key, KeyPart, TableModel, TableName};
use dm_table_state::{Consent, Obstacle, Permit, TableFacts, action::Replace};
use dm_worker_core::{
    context::SubtaskContext, rules::Rules, tables::parse_definition, target_server::TargetCatalog,
    translation::target_definition,
};
use dm_worker_db::failure::Failure;

use super::plan::LoadTable;

/// The source tables that may write to each target table, according to the rules.
pub(crate) struct TargetWriters {
    others: Vec<Rules>,
    /// This source's migrated tables, by their lower-case target name.
    own: HashMap<TableName, Vec<TableName>>,
}

impl TargetWriters {
    /// Combines this source's `migrated` tables, as (source, target) pairs, with the rules of the task's
    /// other sources.
    pub(crate) fn new(
        context: &SubtaskContext,
        migrated: Vec<(TableName, TableName)>,
    ) -> Result<Self, Failure> {
        let mut own: HashMap<_, Vec<_>> = HashMap::new();
        for (source, target) in migrated {
            own.entry(target.folded()).or_default().push(source);
        }

        let others = context.other_subtasks.iter().map(Rules::new).collect::<Result<_, _>>()?;
        Ok(Self { others, own })
    }

    /// Returns the facts that these writers establish about `target`.
    pub(crate) fn facts(&self, source: &TableName, target: &TableName) -> TableFacts {
        let mut facts = TableFacts::new(target);
        facts.add_if(!self.is_sole_writer(source, target), Obstacle::SeveralWriters);
        facts
    }

    /// Returns whether `source` is the only table of the task that can write to `target`.
    pub(crate) fn is_sole_writer(&self, source: &TableName, target: &TableName) -> bool {
        !self.others.iter().any(|rules| rules.may_write_to(target))
            && self.own.get(&target.folded()).is_none_or(|own| own.iter().all(|name| name == source))
    }
}

/// Returns whether `REPLACE` on the target can only overwrite the same row, or rows that have since changed
/// on the source.
///
/// Both tables must have an identifying key, the target must have no additional stored data, and each of its
/// unique keys must also be unique on the source. `created_by_load` means that the target's definition is the
/// load's translation of the source's.
pub(crate) fn is_replace_safe(source: &TableModel, target: &TableModel, created_by_load: bool) -> bool {
    let same_values = |name: &str| {
        created_by_load
            || source.column(name).zip(target.column(name)).is_some_and(|(a, b)| {
                !a.is_generated() && !b.is_generated() && a.charset == b.charset && a.collation == b.collation
            })
    };
    let same_part = |(a, b): (&KeyPart, &KeyPart)| match (&a.column, &b.column) {
        (Some(a_name), Some(b_name)) => {
            a_name.eq_ignore_ascii_case(b_name) && a.prefix == b.prefix && same_values(a_name)
        }
        _ => created_by_load && a == b,
    };
    let is_at_source = |key: &Key| {
        let same =
            |own: &Key| own.parts.len() == key.parts.len() && own.parts.iter().zip(&key.parts).all(same_part);
        source.unique_keys().any(same)
    };

    let has_added_column = source
        .diff(target)
        .iter()
        .any(|difference| matches!(difference, Difference::ColumnAdded(column) if !column.is_generated()));
    source.identity_key().is_some()
        && target.identity_key().is_some()
        && !has_added_column
        && target.unique_keys().all(is_at_source)
}

/// Decides whether the load may replace rows that the target has from a previous run of the task.
pub(crate) struct ExistingRows<'a> {
    rules: &'a Rules,
    dialect: Dialect,
    /// Removed sources may have written to any table.
    has_removed_sources: bool,
}

impl<'a> ExistingRows<'a> {
    pub(crate) fn new(rules: &'a Rules, dialect: Dialect, removed_sources: &[String]) -> Self {
        Self { rules, dialect, has_removed_sources: !removed_sources.is_empty() }
    }

    /// Returns the permit to replace rows if each row of `table` can only replace its own earlier copy.
    pub(crate) async fn replace_permit(
        &self,
        table: &LoadTable,
        writers: &TargetWriters,
        target_catalog: &mut TargetCatalog,
    ) -> Result<Option<Permit<Replace>>, Failure> {
        let mut facts = writers.facts(&table.source, &table.target);
        facts.add_if(self.has_removed_sources, Obstacle::RemovedSource);
        if facts.permit::<Replace>(Consent::EarlierCopy).is_err() {
            return Ok(None);
        }

        let Some(found) = target_catalog.read_model(&table.target).await? else { return Ok(None) };
        let translated = target_definition(
            &table.definition.create,
            &table.source,
            &table.target,
            self.rules,
            &self.dialect,
        )?;

        // A rule's collation can make keys equal, but the writer never replaces a row that differs on the source.
        let is_safe = is_replace_safe(&parse_definition(&translated, &table.target)?, &found, false);
        facts.add_if(!is_safe, Obstacle::OtherKeys);
        Ok(facts.permit(Consent::EarlierCopy).ok())
    }
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, TableDefaults};

    use super::*;

    #[test]
    fn replace_is_safe_only_if_unique_keys_match() {
        let model = |columns: &str| {
            let create = format!("CREATE TABLE t ({columns}) DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin");
            TableModel::parse_create(&create, SqlMode::default(), "d", &TableDefaults::default()).unwrap()
        };
        let source = model("id int PRIMARY KEY, u varchar(9) UNIQUE, v int");
        let is_safe =
            |columns: &str, created_by_load| is_replace_safe(&source, &model(columns), created_by_load);
        assert!(is_safe("id int PRIMARY KEY, u varchar(9) UNIQUE, v int", false));
        assert!(is_safe("id int PRIMARY KEY, u varchar(9), v int, KEY (v)", false));
        assert!(
            !is_safe("id int PRIMARY KEY, u varchar(9) UNIQUE, v int UNIQUE", false),
            "a key that only the target has"
        );
        assert!(!is_safe("id int PRIMARY KEY, u varchar(9), v int, UNIQUE (u(3))", false), "a prefix key");
        assert!(
            !is_safe("id int PRIMARY KEY, u varchar(9), v int, x int", false),
            "a column that only the target has"
        );
        assert!(!is_safe("id int, u varchar(9) UNIQUE, v int", false), "no identifying key");
        let case_insensitive = "id int PRIMARY KEY, u varchar(9) COLLATE utf8mb4_general_ci UNIQUE, v int";
        assert!(!is_safe(case_insensitive, false), "values that are equal only on the target");
        assert!(is_safe(case_insensitive, true), "the load has translated the collation");
        assert!(
            !is_safe("id int PRIMARY KEY, u varchar(9), v int UNIQUE", true),
            "a key that the operator added later"
        );
    }
}
