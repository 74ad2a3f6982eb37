//! Decides whether a target table is only a copy of its source table, so that the task may overwrite it.
use dm_schema::{
    Column, ColumnAttribute, Difference, Key, SqlMode, TableModel, TableName, charset::default_collation,
    lex::tokenize, normalise_charset, quote_identifier,
};
use dm_target::Profile;
use dm_worker_db::failure::Failure;

use super::{names::lowercase_name, schema_tracker::SchemaTracker};
use crate::{
    checkpoint::stored::StoredTable,
    rules::Rules,
    status::{Ownership, SubtaskStatus, TargetHistory},
};

/// Table options that a [`TableModel`] lacks, and that a rebuild must not remove.
const KEPT_OPTIONS: [&str; 7] =
    ["PARTITION", "AUTO_RANDOM", "SHARD_ROW_ID_BITS", "ENCRYPTION", "ENCRYPTED", "COMPRESSED", "TABLESPACE"];

pub const SEVERAL_WRITERS: &str = "other tables or sources of the task may write to it";

/// Returns why the only source table of `target` may not account for all of its rows.
pub fn foreign_rows_reason(
    history: &TargetHistory,
    rules: &Rules,
    merges_shards: bool,
    (source, target): (&TableName, &TableName),
) -> Option<String> {
    let reason = if let Some(task) = history.other_tasks.get(&lowercase_name(target)) {
        &format!("task {task} has written to it")
    } else if history.has_removed_sources {
        "a source has left the task"
    } else if history.shared_targets.contains(&target.quoted()) {
        "it had rows or other writers when it was loaded"
    } else if merges_shards && rules.routes_to(target) {
        "it keeps the rows of dropped shards"
    } else if !rules.keeps_all_rows(source)
        || !rules.selects_for_load(source)
        || rules.filters_row_removal(source)
    {
        "the task's filters make it differ from the source"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

impl SchemaTracker {
    /// Returns why the rules or the history of the task exclude a table from healing.
    pub fn healing_exclusion(
        &self,
        status: &SubtaskStatus,
        source: &TableName,
        target: &TableName,
    ) -> Result<Option<String>, Failure> {
        let rules = &self.rules;
        let is_routed_here =
            |name: &TableName| rules.target_of(name).is_ok_and(|to| to.as_ref() == Some(target));
        let has_other_shard =
            rules.routes_to(target) && self.known_names().filter(|name| *name != source).any(is_routed_here);
        if has_other_shard || self.others_write_to(target) || !rules.extracted_columns(source)?.is_empty() {
            return Ok(Some(SEVERAL_WRITERS.to_owned()));
        }
        if rules.events.can_filter_table(&source.schema, &source.table) {
            return Ok(Some("an event filter applies to it".to_owned()));
        }
        let history = status.verification.history.lock();
        Ok(foreign_rows_reason(&history, rules, self.merges_shards, (source, target)))
    }
}

/// Compares a target table with the `tracked` definition at the same position. Whatever only the target has is the
/// user's work, which a rebuild would destroy.
pub fn definition_ownership(tracked: &StoredTable, target_create: &str, profile: &Profile) -> Ownership {
    let target = StoredTable::from_create(&tracked.name(), target_create.to_owned());
    let (Ok(source), Ok(actual)) = (tracked.model(), target.model()) else {
        return Ownership::User("its definition cannot be parsed".to_owned());
    };
    // A statement from the binlog can inherit a collation from its database, which is not tracked.
    let has_all_collations = tracked.charset.is_empty();
    let has_other_collation = |old: &Column, new: &Column| {
        let effective = |column: &Column| {
            column.collation.clone().or_else(|| Some(default_collation(column.charset.as_ref()?)?.to_owned()))
        };
        let is_supported = |wanted: &str| {
            profile.collations.iter().any(|known| known.replace("utf8_", "utf8mb3_") == wanted)
        };
        (has_all_collations || old.collation.is_some())
            && effective(old).is_some_and(|wanted| is_supported(&wanted) && Some(wanted) != effective(new))
    };
    let describe = |difference: Difference<'_>| match difference {
        Difference::ColumnAdded(column) if !is_generated_key(column) => {
            Some(format!("only the target has column {}", quote_identifier(&column.name)))
        }
        Difference::ColumnChanged { old, new, attribute } => {
            let is_changed = match attribute {
                ColumnAttribute::Generated => true,
                ColumnAttribute::Charset => has_other_charset(old, new, profile),
                ColumnAttribute::Collation => old.charset == new.charset && has_other_collation(old, new),
                _ => difference.changes_column_layout(),
            };
            is_changed.then(|| {
                format!("the target has its own definition of column {}", quote_identifier(&old.name))
            })
        }
        Difference::KeyAdded(key) if !is_index_of(&source, key, &actual) => {
            Some(format!("only the target has index {}", quote_identifier(&key.name)))
        }
        Difference::ForeignKeyAdded(_) if actual.foreign_keys.len() > source.foreign_keys.len() => {
            Some("the target has an additional foreign key".to_owned())
        }
        _ => None,
    };
    let mut options = kept_options(target_create);
    for sql in tracked.altered.iter().map(|ddl| &ddl.sql).chain([&tracked.create]) {
        options.retain(|option| !kept_options(sql).contains(option));
    }
    let option = options.first().map(|option| format!("only the target has {option}"));
    source.diff(&actual).into_iter().find_map(describe).or(option).map_or(Ownership::Task, Ownership::User)
}

/// Returns whether MySQL has added the column under `sql_generate_invisible_primary_key`.
pub fn is_generated_key(column: &Column) -> bool {
    column.invisible && column.is_named("my_row_id")
}

fn has_other_charset(old: &Column, new: &Column, profile: &Profile) -> bool {
    let is_supported =
        |wanted: &String| profile.default_collations.keys().any(|known| normalise_charset(known) == *wanted);
    new.charset.is_some() && old.charset.as_ref().is_some_and(is_supported)
}

/// Returns whether the source accounts for an index of `target`. Servers differ in prefixes and in DESC.
fn is_index_of(source: &TableModel, key: &Key, target: &TableModel) -> bool {
    let columns = |key: &Key| {
        Vec::from_iter(key.parts.iter().filter_map(|part| Some(part.column.as_ref()?.to_lowercase())))
    };
    let wanted = columns(key);
    source.keys.iter().any(|own| own.unique == key.unique && columns(own) == wanted)
        || source
            .foreign_keys
            .iter()
            .any(|own| own.columns.iter().map(|name| name.to_lowercase()).eq(wanted.clone()))
        || wanted.first().and_then(|name| target.column(name)).is_some_and(is_generated_key)
}

fn kept_options(sql: &str) -> Vec<&'static str> {
    // TiDB prints its own options in comments, and MariaDB quotes those of an engine.
    let sql = sql.replace("`ENCRYPTED`", "ENCRYPTED");
    let tokens = tokenize(&sql, SqlMode::default()).unwrap_or_default();
    let is_tidb_option = |option: &str| sql.contains("/*T!") && sql.contains(option);
    KEPT_OPTIONS
        .into_iter()
        .filter(|option| is_tidb_option(option) || tokens.iter().any(|token| token.is_word(option)))
        .collect()
}
