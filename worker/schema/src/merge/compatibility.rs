//! Checks whether the target table accepts the rows of a shard, and whether writers can continue while the
//! table is altered.

use std::collections::BTreeSet;
use std::fmt;

use super::alter_statement::column_name_after;
use crate::model::{Column, ColumnAttribute, Difference, Key, KeyPart, TableModel, TypeKind, same_name};
use crate::row::{ColumnFit, ValueRules, incompatible_columns, narrower_columns};
use crate::{quote::quote_identifier, sql_mode::SqlMode};

/// A reason why the target table cannot accept the rows of a shard. Column names are in lower case.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Incompatibility {
    /// The shard lacks this column, and the target has no default for it.
    MissingDefault(String),
    /// The target column cannot hold every value of the shard's column.
    ColumnType { column: String, reason: String },
    /// The target lacks this column.
    MissingColumn(String),
    /// The target has a unique key on these columns that the shard does not enforce.
    UniqueKey(String),
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissingDefault(column) => {
                write!(f, "the target has no default for column {column}, which the shard lacks")
            }
            Self::ColumnType { column, reason } => {
                write!(f, "column {column} has an incompatible type on the target ({reason})")
            }
            Self::MissingColumn(column) => write!(f, "the target has no column {column}"),
            Self::UniqueKey(columns) => {
                write!(f, "the target has a unique key on ({columns}) that the shard lacks")
            }
        }
    }
}

/// Returns every reason why the target table cannot accept the rows of `shard`.
pub(super) fn incompatibilities(target: &TableModel, shard: &TableModel) -> BTreeSet<Incompatibility> {
    load_incompatibilities(target, &shard.with_enums_as_text(target))
}

/// Works like [`incompatibilities`] for the load, which cannot write an ENUM to a text column.
fn load_incompatibilities(target: &TableModel, shard: &TableModel) -> BTreeSet<Incompatibility> {
    let incompatibilities = shard.diff(target).into_iter().filter_map(|difference| match difference {
        Difference::ColumnRemoved(column) => Some(Incompatibility::MissingColumn(column.name.to_lowercase())),
        Difference::ColumnChanged { old, new, .. } => {
            let reason = ColumnFit::between(old, new).err()?.text;
            Some(Incompatibility::ColumnType { column: old.name.to_lowercase(), reason })
        }
        Difference::ColumnAdded(column) if !can_be_omitted(column) => {
            Some(Incompatibility::MissingDefault(column.name.to_lowercase()))
        }
        Difference::KeyAdded(key) if key.unique && !enforces_uniqueness(shard, key) => {
            Some(Incompatibility::UniqueKey(format_key_columns(key)))
        }
        _ => None,
    });
    incompatibilities.collect()
}

/// Describes the columns for which a load of `shard` into `target` fails. `with_narrower` includes the columns that
/// hold only some of the shard's values.
pub fn shard_load_problems(target: &TableModel, shard: &TableModel, with_narrower: bool) -> Vec<String> {
    let stops_load = |problem: &Incompatibility| match problem {
        Incompatibility::MissingDefault(_) | Incompatibility::MissingColumn(_) => true,
        Incompatibility::ColumnType { column, .. } => {
            let mut alone = shard.clone();
            alone.columns.retain(|c| c.is_named(column));
            let rules = ValueRules::default();
            !incompatible_columns(&alone, target, &rules).is_empty()
                || (with_narrower && !narrower_columns(&alone, target, &rules).is_empty())
        }
        Incompatibility::UniqueKey(_) => false,
    };

    load_incompatibilities(target, shard)
        .into_iter()
        .filter(stops_load)
        .map(|problem| problem.to_string())
        .collect()
}

/// Returns whether `target` holds every value of `source`.
pub(super) fn fits(source: &Column, target: &Column) -> bool {
    ColumnFit::between(source, target).is_ok()
        || source.enum_as_text(target).is_some_and(|text| fits(&text, target))
}

/// Describes the stored values that an ALTER TABLE of `before` would discard or might round, as in "drop column `c`".
pub fn lost_values(before: &TableModel, sql: &str) -> Option<String> {
    let mut after = before.clone();
    if after.apply_alter(sql, SqlMode::default()).is_err() {
        // The server rejects such a statement, or the target has its result already. Either way, no value is lost.
        return None;
    }

    before.columns.iter().filter(|column| !column.is_generated()).find_map(|old| {
        let name = quote_identifier(&old.name);
        match column_name_after(sql, &old.name).and_then(|name| after.column(&name)) {
            None => Some(format!("drop column {name}")),
            Some(new) => (!fits(old, new)).then(|| format!("narrow column {name}")),
        }
    })
}

/// Returns whether two columns hold the same values, however their servers spell the type.
pub(super) fn has_same_type(one: &Column, other: &Column) -> bool {
    fits(one, other) && fits(other, one) && one.ty.members_agree(&other.ty)
}

/// Returns whether an INSERT may omit the column.
pub(super) fn can_be_omitted(column: &Column) -> bool {
    column.nullable || column.default.is_some() || column.is_generated() || column.auto_increment
}

fn format_key_columns(key: &Key) -> String {
    let names: Vec<&str> = key.parts.iter().map(|p| p.column.as_deref().unwrap_or("..")).collect();
    names.join(", ").to_lowercase()
}

/// Returns whether two key parts have the same column and prefix length. All expressions count as equal.
pub(super) fn same_key_part(a: &KeyPart, b: &KeyPart) -> bool {
    let names = (a.column.as_deref(), b.column.as_deref());
    let same = match names {
        (Some(a), Some(b)) => same_name(a, b),
        (None, None) => true,
        _ => false,
    };
    same && a.prefix == b.prefix
}

/// Returns whether two indexes have the same kind and key parts, ignoring their names and sort order.
pub(super) fn equivalent_keys(a: &Key, b: &Key) -> bool {
    a.unique == b.unique
        && a.special == b.special
        && a.parts.len() == b.parts.len()
        && a.parts.iter().zip(&b.parts).all(|(a, b)| same_key_part(a, b))
}

/// Returns whether the unique keys of `shard` already prevent duplicates in `key`.
fn enforces_uniqueness(shard: &TableModel, key: &Key) -> bool {
    shard.unique_keys().any(|own| {
        let has_only_columns = own.parts.iter().all(|part| part.column.is_some());
        equivalent_keys(own, key)
            || (has_only_columns
                && own.parts.iter().all(|own| key.parts.iter().any(|k| same_key_part(own, k))))
    })
}

/// Returns why a writer that still uses the `current` definition would be wrong under `next`, or `None` if it
/// is unaffected.
pub(super) fn writer_conflict(current: &TableModel, next: &TableModel) -> Option<String> {
    let mut column_list_changes = false;
    for difference in current.diff(next) {
        match difference {
            Difference::ColumnRemoved(_)
            | Difference::ColumnAdded(_)
            | Difference::ColumnMoved(_)
            | Difference::ColumnChanged { attribute: ColumnAttribute::Name, .. } => {
                column_list_changes = true
            }
            Difference::ColumnChanged { old, new, attribute } if affects_writers(old, new, attribute) => {
                return Some(format!(
                    "the statement changes how values of column {} are stored",
                    old.name.to_lowercase()
                ));
            }
            _ => {}
        }
    }

    match current.identity_key() {
        Some((key, _)) if !next.keys.iter().any(|k| k.name == key.name && equivalent_keys(k, key)) => {
            return Some(format!("the statement changes key {}, which identifies the rows", key.name));
        }
        None if column_list_changes => {
            return Some(
                "the statement changes the columns of a table without a key, whose rows are matched by all \
             columns"
                    .to_owned(),
            );
        }
        _ => {}
    }

    (next.foreign_keys.len() > current.foreign_keys.len())
        .then(|| "the statement adds a foreign key".to_owned())
}

/// Returns whether a change of `attribute` invalidates SQL that was generated for the `old` column.
fn affects_writers(old: &Column, new: &Column, attribute: ColumnAttribute) -> bool {
    match attribute {
        ColumnAttribute::Charset
        | ColumnAttribute::Collation
        | ColumnAttribute::Generated
        | ColumnAttribute::OnUpdateNow => true,
        ColumnAttribute::Kind => !same_literal_form(old.ty.kind, new.ty.kind),
        ColumnAttribute::Members => !new.ty.labels.starts_with(&old.ty.labels),
        _ => false,
    }
}

/// Returns whether both types use the same SQL text for literals and conditions.
fn same_literal_form(a: TypeKind, b: TypeKind) -> bool {
    let bytes = |kind: TypeKind| kind.is_binary() && kind != TypeKind::Binary;
    a == b || (a.is_integer() && b.is_integer()) || (a.is_text() && b.is_text()) || (bytes(a) && bytes(b))
}
