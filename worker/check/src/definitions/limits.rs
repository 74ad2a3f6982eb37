//! Explains the limits of the target that a table exceeds because the task's `transform` has made its columns larger.
use std::collections::HashSet;

use dm_dial::error_number::{
    ER_DUPLICATED_VALUE_IN_TYPE, ER_INDEX_COLUMN_TOO_LONG, ER_TOO_BIG_ROWSIZE, ER_TOO_LONG_KEY,
};
use dm_proto::advice::Advice;
use dm_schema::{Column, Key, KeyPart, TableModel, TableName, TypeKind, format_key, quote_identifier};
use dm_worker_core::tables::parse_definition;
use dm_worker_db::{failure::Failure, problem::Problem};

use super::{MAX_NAMES, join_truncated, shapes::DefinitionGroup, trial::CreatedTable};
use crate::{context::Route, transform::AlterRules};

const MAX_ROW_BYTES: u64 = 65_535;
const MAX_KEY_BYTES: u64 = 3072;
/// The limit for an indexed column with ROW_FORMAT=COMPACT or REDUNDANT.
const MAX_OLD_KEY_BYTES: u64 = 767;
const UTF8MB4_CHAR_BYTES: u64 = 4;
/// No column needs more than this beyond its declared length. The largest is a DECIMAL.
const MAX_FIXED_BYTES: u64 = 32;

#[derive(Debug, Default)]
pub(super) struct ExceededLimits {
    /// The indexes for whose length the target may have rejected their table.
    long_indexes: Vec<String>,
    /// The changes from VARCHAR to TEXT after which the rejected rows fit.
    text_columns: AlterRules,
    /// The indexes that the target accepts only with a shorter prefix, or as a hash.
    weakened_indexes: Vec<String>,
    /// The source's tables that a foreign key references, each with the key's first column. All names are in lower case.
    referenced: HashSet<(TableName, String)>,
    has_equal_members: bool,
}

impl ExceededLimits {
    /// Records the columns that the foreign keys of a source table reference.
    pub(super) fn add_references(&mut self, child: &TableName, create: &str) -> Result<(), Failure> {
        if !create.contains("FOREIGN KEY") {
            return Ok(());
        }

        let model = parse_definition(create, child)?;
        for key in &model.foreign_keys {
            let parent =
                TableName::new(key.parent_schema.as_ref().unwrap_or(&child.schema), &key.parent_table);
            // A server always prints the referenced columns, so the parent's definition is not needed.
            if let Some(column) = key.referenced_columns().unwrap_or_default().first() {
                self.referenced.insert((parent.folded(), column.to_lowercase()));
            }
        }
        Ok(())
    }

    /// Records the limits that the definition `sql` exceeds, which the target has rejected with the error `code`.
    pub(super) fn add_rejection(&mut self, route: &Route, sql: &str, code: u16) -> Result<(), Failure> {
        let model = parse_definition(sql, &route.target)?;
        if code == ER_TOO_BIG_ROWSIZE {
            for column in columns_to_store_as_text(&model) {
                self.text_columns
                    .add(&route.source, format!("MODIFY {} TEXT", quote_identifier(&column.name)));
            }
        }

        // A server that has shortened the index of a foreign key rejects that key, so any error can be due to a length.
        let has_old_format = code == ER_INDEX_COLUMN_TOO_LONG || has_old_row_format(sql);
        let max_part_bytes = if has_old_format { MAX_OLD_KEY_BYTES } else { MAX_KEY_BYTES };
        for key in model.keys.iter().filter(|key| !key.special) {
            let parts = string_bytes_of_parts(key, &model);
            let bytes: u64 = parts.iter().sum();
            // Only the server knows the sizes of the other types, so they count only if it has reported the length.
            let other_parts = parts.iter().filter(|bytes| **bytes == 0).count() as u64;
            let other_bytes = if code == ER_TOO_LONG_KEY { MAX_FIXED_BYTES * other_parts } else { 0 };

            if bytes + other_bytes > MAX_KEY_BYTES || parts.iter().any(|part| *part > max_part_bytes) {
                self.long_indexes.push(format!("{} of {} ({bytes} bytes)", format_key(key), route.source));
            }
        }
        Ok(())
    }

    /// Records how the target has adjusted the definition `sql` without an error. Returns the reason why the table is
    /// unusable, if an adjustment is not harmless.
    pub(super) fn add_adjustments(
        &mut self,
        group: &DefinitionGroup,
        sql: &str,
        created: &CreatedTable,
    ) -> Result<Option<String>, Failure> {
        // A value of the second member would be stored as the first one.
        if let Some((_, message)) =
            created.warnings.iter().find(|(code, _)| *code == ER_DUPLICATED_VALUE_IN_TYPE)
        {
            self.has_equal_members = true;
            return Ok(Some(message.clone()));
        }

        let Some((first, others)) = group.tables.split_first() else { return Ok(None) };
        let wanted = parse_definition(sql, &first.target)?;
        let actual = parse_definition(&created.printed, &first.target)?;
        for key in wanted.keys.iter().filter(|key| !key.special) {
            let Some(stored) = actual.keys.iter().find(|stored| stored.name == key.name) else { continue };
            let change = if string_bytes_of_parts(stored, &actual) < string_bytes_of_parts(key, &wanted) {
                format_key(stored)
            } else if is_hash(stored, &created.printed) && !is_hash(key, sql) {
                format!("{} USING HASH", format_key(stored))
            } else {
                continue;
            };

            if self.is_referenced(group, key) {
                return Ok(Some(format!(
                    "a foreign key references an index that is too long, and becomes {change}"
                )));
            }
            // The diff would report such a table as different for ever, because it lacks the index of its rule.
            if parse_definition(&group.create, &first.source)?.keys.iter().all(|own| own.name != key.name) {
                return Ok(Some(format!("the index that a rule adds is too long; add it as {change}")));
            }

            let similar = match others.len() {
                0 => String::new(),
                count => format!(" and in {count} more with the same structure"),
            };
            self.weakened_indexes.push(format!("{change} in {}{similar}", first.target));
        }
        Ok(None)
    }

    fn is_referenced(&self, group: &DefinitionGroup, key: &Key) -> bool {
        let Some(column) = key.parts.first().and_then(|part| part.column.as_ref()) else { return false };
        group
            .tables
            .iter()
            .any(|route| self.referenced.contains(&(route.source.folded(), column.to_lowercase())))
    }

    pub(super) fn weakened_indexes_warning(&self, item: &str) -> Option<Problem> {
        if self.weakened_indexes.is_empty() {
            return None;
        }

        let message = format!(
            "indexes become too long, so the target indexes only a prefix or a hash of their columns: {}",
            join_truncated(&self.weakened_indexes, "; ", MAX_NAMES)
        );
        let advice = "No rows are affected, but a prefix cannot cover a query or provide its order, and a hash only \
                      enforces uniqueness. If that matters, shorten the column, or use ROW_FORMAT=DYNAMIC, on the source.";
        Some(Problem::warning(item, message, advice))
    }

    /// Puts the advice for the exceeded limits before the `general` advice. Returns the wording for a task file, and the
    /// wording for `dmctl migrate` if that differs.
    pub(super) fn extend_advice(&self, general: &str) -> (String, String) {
        let mut common = general.to_owned();
        if self.has_equal_members {
            common = "Members of an ENUM or SET must differ under the new collation. Choose a collation that distinguishes \
                      them, such as utf8mb4_bin, or give those columns a binary collation on the source. Otherwise: "
                .to_owned()
                + &common;
        }
        if !self.long_indexes.is_empty() {
            common = format!(
                "These indexes are too long, at 4 bytes for each character of utf8mb4: {}. InnoDB allows 3072 bytes \
                 for an index, and only 767 for a column with ROW_FORMAT=COMPACT or REDUNDANT. Shorten the columns or \
                 change the row format on the source. Otherwise: {common}",
                join_truncated(&self.long_indexes, "; ", MAX_NAMES)
            );
        }
        if self.text_columns.is_empty() {
            return (common, String::new());
        }

        let reason =
            "A row may have 65535 bytes without its TEXT columns, and a character of utf8mb4 counts 4 bytes.";
        let for_file = format!("{reason} {} Otherwise: {common}", self.text_columns.for_task_file());
        let common = Advice::from(&common).for_flags();
        (for_file, format!("{reason} {} Otherwise: {common}", self.text_columns.for_flags()))
    }
}

fn has_old_row_format(sql: &str) -> bool {
    sql.contains("ROW_FORMAT=COMPACT") || sql.contains("ROW_FORMAT=REDUNDANT")
}

/// Returns the bytes of `length` units of a string column, or 0 for another type.
fn string_bytes(column: &Column, length: Option<u32>) -> u64 {
    let kind = column.ty.kind;
    if !kind.is_text() && !kind.is_binary() {
        return 0;
    }
    let unit = if column.charset.as_deref() == Some("utf8mb4") { UTF8MB4_CHAR_BYTES } else { 1 };
    unit * u64::from(length.unwrap_or(0))
}

fn string_bytes_of_parts(key: &Key, model: &TableModel) -> Vec<u64> {
    let bytes = |part: &KeyPart| {
        let column = part.column.as_deref().and_then(|name| model.column(name));
        column.map_or(0, |column| string_bytes(column, part.prefix.or(column.ty.length)))
    };
    key.parts.iter().map(bytes).collect()
}

/// Returns whether a unique key is a hash in the definition `create`. MariaDB stores a key that is too long in that way.
fn is_hash(key: &Key, create: &str) -> bool {
    let start = format!("UNIQUE KEY {} ", quote_identifier(&key.name));
    create.lines().any(|line| line.trim_start().starts_with(&start) && line.contains(") USING HASH"))
}

/// Returns the longest VARCHAR columns, as many as must become TEXT for the row to fit. An indexed column is skipped,
/// because it would need a prefix. Columns with a default come last, because MySQL 5.7 allows none for TEXT.
fn columns_to_store_as_text(model: &TableModel) -> Vec<&Column> {
    let bytes = |column: &Column| string_bytes(column, column.ty.length);
    let mut row_bytes: u64 = model.columns.iter().map(|column| bytes(column) + MAX_FIXED_BYTES).sum();

    let mut candidates = Vec::from_iter(model.columns.iter().filter(|column| {
        column.ty.kind == TypeKind::VarChar && !model.keys.iter().any(|key| key.has_column(&column.name))
    }));
    candidates.sort_by_key(|column| {
        let has_default =
            column.default.as_deref().is_some_and(|default| !default.eq_ignore_ascii_case("NULL"));
        (has_default, std::cmp::Reverse(bytes(column)))
    });

    let mut changed = Vec::new();
    for column in candidates {
        if row_bytes <= MAX_ROW_BYTES {
            break;
        }
        row_bytes -= bytes(column);
        changed.push(column);
    }
    changed
}
