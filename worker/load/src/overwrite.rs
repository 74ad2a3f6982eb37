//! Decides whether the load may empty a target table or overwrite its rows. Both are safe only if the table
//! contains nothing but the rows of one source table.
use std::{collections::HashMap, time::Duration};

use dm_proto::error::Code;
use dm_schema::{Dialect, Difference, Key, KeyPart, TableModel, TableName};
use dm_worker_core::{
    context::SubtaskContext, rules::Rules, scan::parse_definition, target_server::TargetCatalog,
    translation::target_definition,
};
use dm_worker_db::{
    catalog::{self, Occupancy},
    connection::{BatchQuery as _, QueryTimeout},
    failure::Failure,
};

use super::plan::LoadTable;

const TARGET_QUERY_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(30)).with_code(Code::LoadFailed);
/// The timeout for a query about all tables of the load on the target.
pub const TARGET_SCAN_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(600)).with_code(Code::LoadFailed);

/// Checks for each target table whether it exists and contains rows. The results are in the order of `tables`.
pub async fn target_occupancies(
    context: &SubtaskContext,
    tables: &[&TableName],
) -> Result<Vec<Occupancy>, Failure> {
    let message = "cannot check which tables are empty on the target";
    TARGET_SCAN_TIMEOUT
        .query(message, catalog::table_occupancies(&mut context.target_connection.clone(), tables))
        .await
}

/// The source tables that may write to each target table, according to the rules.
pub struct TargetWriters {
    others: Vec<Rules>,
    /// This source's migrated tables, by their lower-case target name.
    own: HashMap<TableName, Vec<TableName>>,
}

impl TargetWriters {
    /// Combines this source's `migrated` tables, as (source, target) pairs, with the rules of the task's
    /// other sources.
    pub fn new(context: &SubtaskContext, migrated: Vec<(TableName, TableName)>) -> Result<Self, Failure> {
        let mut own: HashMap<_, Vec<_>> = HashMap::new();
        for (source, target) in migrated {
            own.entry(lowercase_name(&target)).or_default().push(source);
        }
        Ok(Self { others: context.other_subtasks.iter().map(Rules::new).collect::<Result<_, _>>()?, own })
    }

    /// Returns whether `source` is the only table of the task that can write to `target`.
    pub fn is_sole_writer(&self, source: &TableName, target: &TableName) -> bool {
        !self.others.iter().any(|rules| rules.may_write_to(target))
            && self.own.get(&lowercase_name(target)).is_none_or(|own| own.iter().all(|name| name == source))
    }
}

fn lowercase_name(name: &TableName) -> TableName {
    TableName::new(name.schema.to_ascii_lowercase(), name.table.to_ascii_lowercase())
}

/// Lists the sources that have written to the target but are no longer part of the task, each with its last
/// epoch and attempt. It is unknown which tables they wrote to.
pub async fn list_removed_sources(context: &SubtaskContext) -> Result<Vec<String>, Failure> {
    let message = "cannot read the task's previous sources from the target's meta schema";
    let lanes = TableName::new(context.subtask.meta_schema.as_str(), format!("{}_lane", context.task));
    let sql = format!(
        "SELECT source_id, CONCAT_WS(' ', source_id, epoch, attempt) FROM {} WHERE lane = -1 ORDER BY source_id",
        lanes.quoted()
    );
    let found: Vec<(String, String)> =
        TARGET_QUERY_TIMEOUT.query(message, context.target_connection.clone().query_rows(sql)).await?;
    let known =
        |id: &str| id == context.source_id || context.other_subtasks.iter().any(|o| o.source_id == id);
    Ok(found.into_iter().filter(|(id, _)| !known(id)).map(|(_, last_run)| last_run).collect())
}

/// Returns whether `REPLACE` on the target can only overwrite the same row, or rows that have since changed
/// on the source.
///
/// Both tables must have an identifying key, the target must have no additional stored data, and each of its
/// unique keys must also be unique on the source. `created_by_load` means that the target's definition is the
/// load's translation of the source's.
pub fn is_replace_safe(source: &TableModel, target: &TableModel, created_by_load: bool) -> bool {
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
    source.identity_key().is_some()
        && target.identity_key().is_some()
        && !source.diff(target).iter().any(|d| matches!(d, Difference::ColumnAdded(c) if !c.is_generated()))
        && target.unique_keys().all(is_at_source)
}

/// Decides whether the load may replace rows that the target has from a previous run of the task.
pub struct ExistingRows<'a> {
    rules: &'a Rules,
    dialect: Dialect,
    /// Removed sources may have written to any table.
    has_removed_sources: bool,
}

impl<'a> ExistingRows<'a> {
    pub fn new(rules: &'a Rules, dialect: Dialect, removed_sources: &[String]) -> Self {
        Self { rules, dialect, has_removed_sources: !removed_sources.is_empty() }
    }

    /// Returns whether each row of `table` can only replace its own earlier copy. The caller must have
    /// checked that `table` is the target table's sole writer.
    pub async fn can_replace(
        &self,
        table: &LoadTable,
        target_catalog: &mut TargetCatalog,
    ) -> Result<bool, Failure> {
        if self.has_removed_sources {
            return Ok(false);
        }
        let Some(found) = target_catalog.read_model(&table.target).await? else { return Ok(false) };
        let translated = target_definition(
            &table.definition.create,
            &table.source,
            &table.target,
            self.rules,
            &self.dialect,
        )?;
        Ok(is_replace_safe(&parse_definition(&translated, &table.target)?, &found, false))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dm_schema::{SqlMode, TableDefaults};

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
