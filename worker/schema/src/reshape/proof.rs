//! Confirms that a rewritten statement gives the target the definition and the values that the rule requires.

use super::{
    ReshapeError, TableRule,
    column_edits::{ColumnPair, changes_bytes},
    indexes::{is_same_key, mentions_column},
    types,
};
use crate::{
    Column, ColumnFit, Key, SqlMode, TableModel, TypeKind,
    alter_table::{AlterTable, Dropped, Operation, Renamed},
    lex::tokenize_or_empty,
    model::{initial_value::InitialValue, type_after_charset_conversion},
    quote_identifier,
    row::is_charset_subset,
};

/// Whether the source would have rejected a statement that clips a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    /// The statement has not clipped a number or replaced a character, so more changes of a type are proven.
    Strict,
    /// The statement may have changed values to make them fit.
    Unknown,
}

impl TableRule {
    /// Fails unless `actual` is the result of the rule for the table `source`.
    pub(super) fn prove_definition(
        &self,
        source: &TableModel,
        actual: &TableModel,
    ) -> Result<(), ReshapeError> {
        let expected = self.apply(source);
        let unproven = |what: String| {
            Err(ReshapeError::Unproven(format!("the rewritten statement would not give the target {what}")))
        };

        if actual.columns.len() != expected.columns.len() {
            return unproven("the required columns".to_owned());
        }
        for ((original, wanted), found) in
            self.copied_columns(source).zip(&expected.columns).zip(&actual.columns)
        {
            if !is_same_column(original, wanted, found) {
                return unproven(format!(
                    "the required definition of column {}",
                    quote_identifier(&wanted.name)
                ));
            }
        }

        // The server creates and removes the implicit index of a foreign key by itself.
        let lacks =
            |keys: &[Key], key: &Key| !key.implicit && !keys.iter().any(|other| is_same_key(key, other));
        let missing = expected.keys.iter().find(|key| lacks(&actual.keys, key));
        if let Some(key) = missing.or_else(|| actual.keys.iter().find(|key| lacks(&expected.keys, key))) {
            return unproven(format!("the required state of index {}", quote_identifier(&key.name)));
        }

        if actual.foreign_keys.len() != expected.foreign_keys.len() {
            return unproven("the required foreign keys".to_owned());
        }
        if actual.charset != expected.charset || actual.collation != expected.collation {
            return unproven("the required default collation".to_owned());
        }
        Ok(())
    }

    /// Fails if an ALTER TABLE may leave other values in the target's rows than in the source's.
    pub(super) fn prove_values(
        &self,
        alter: &AlterTable<'_>,
        [before, after]: [&TableModel; 2],
        strictness: Strictness,
    ) -> Result<(), ReshapeError> {
        for column in self.copied_columns(after) {
            let target = self.target_column(after, column);
            let new = ColumnPair { source: column, target: &target };

            let is_exact = match previous_column(alter, before, column) {
                Some(previous) => {
                    let previous_target = self.target_column(before, previous);
                    converts_alike(ColumnPair { source: previous, target: &previous_target }, new, strictness)
                }
                None => fills_alike(new) && !self.default_reads_changed_column(after, column),
            };
            if !is_exact {
                return Err(ReshapeError::Unproven(format!(
                    "the statement may leave other values in column {} on the target, where its type differs",
                    quote_identifier(&column.name)
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the default of `column` reads a column that has other bytes, another collation or another
    /// representation on the target.
    fn default_reads_changed_column(&self, table: &TableModel, column: &Column) -> bool {
        let Some(default) = column.default.as_deref().filter(|text| !text.eq_ignore_ascii_case("NULL"))
        else {
            return false;
        };
        let tokens = tokenize_or_empty(default, SqlMode::default());
        table.columns.iter().filter(|source| mentions_column(&tokens, &source.name)).any(|source| {
            let target = self.target_column(table, source);
            changes_bytes(ColumnPair { source, target: &target })
                || types::compares_differently(source, &target)
                || !types::keeps_representation(source, &target)
        })
    }
}

fn is_same_column(original: &Column, wanted: &Column, found: &Column) -> bool {
    // A column that has become text keeps its character set when the table's default changes.
    let has_storage = if original.ty.kind.has_charset() {
        types::has_same_storage(wanted, found)
    } else {
        types::has_same_type(wanted, found)
    };
    has_storage
        && wanted.name == found.name
        && wanted.nullable == found.nullable
        && wanted.generated == found.generated
        && wanted.invisible == found.invisible
        && wanted.auto_increment == found.auto_increment
        && wanted.on_update_now == found.on_update_now
        && wanted.default.is_some() == found.default.is_some()
}

/// Returns the column from which `column` has its values, or `None` if the statement adds it.
fn previous_column<'t>(
    alter: &AlterTable<'_>,
    before: &'t TableModel,
    column: &Column,
) -> Option<&'t Column> {
    let mut is_name_reused = false;
    for clause in &alter.clauses {
        let Some(old) = clause.name().and_then(|name| before.column(&name)) else { continue };
        match clause.operation {
            Operation::Change | Operation::Rename(Renamed::Column) => {
                if clause.new_name().is_some_and(|new| column.is_named(&new)) {
                    return Some(old);
                }
                is_name_reused |= old.is_named(&column.name);
            }
            Operation::Drop(Dropped::Column) => is_name_reused |= old.is_named(&column.name),
            _ => {}
        }
    }
    if is_name_reused { None } else { before.column(&column.name) }
}

/// Returns whether the existing rows get the same value in a new column on both servers.
fn fills_alike(pair: ColumnPair<'_>) -> bool {
    match InitialValue::for_column(pair.source) {
        InitialValue::Null => true,
        _ => types::keeps_representation(pair.source, pair.target),
    }
}

/// Returns whether both servers convert the values of a column in the same way.
fn converts_alike(old: ColumnPair<'_>, new: ColumnPair<'_>, strictness: Strictness) -> bool {
    let is_plain = |pair: ColumnPair<'_>| types::has_same_storage(pair.source, pair.target);
    let is_faithful = |pair: ColumnPair<'_>| types::keeps_representation(pair.source, pair.target);
    let is_strict = strictness == Strictness::Strict;
    let from = old.source;
    let to = new.source;
    if is_plain(old) && is_plain(new) {
        return true;
    }

    // NULL becomes the implicit default of each type, such as 0 and ''.
    if from.nullable && !to.nullable && !is_strict && !is_faithful(new) {
        return false;
    }
    if types::has_same_type(from, to) && from.charset == to.charset {
        return true;
    }

    let is_lossless = matches!(types::type_fit(from, to), Ok(ColumnFit::Same | ColumnFit::Wider));
    if !is_faithful(old) || !is_faithful(new) {
        // A number that is stored as text would keep the digits of its previous type.
        let is_text = old.target.ty.kind.is_text() || new.target.ty.kind.is_text();
        let stays_integer = from.ty.kind.is_integer() && to.ty.kind.is_integer();
        return is_lossless && keeps_number_or_time(from.ty.kind, to.ty.kind) && (stays_integer || !is_text);
    }

    // Text that becomes binary keeps its bytes, and bytes that become text are read in the new character set.
    let is_bytes =
        |column: &Column| column.ty.kind.is_binary() || column.charset.as_deref() == Some("binary");
    if (is_bytes(to) && changes_bytes(old)) || (is_bytes(from) && changes_bytes(new)) {
        return false;
    }

    // The source replaces each character that its new character set lacks.
    let keeps_characters = match (&from.charset, &to.charset) {
        (Some(from), Some(to)) => is_charset_subset(from, to),
        _ => !is_bytes(from),
    };
    if !keeps_characters && !is_strict && to.charset != new.target.charset {
        return false;
    }

    // The collation decides which member a string is.
    let finds_members = matches!(to.ty.kind, TypeKind::Enum | TypeKind::Set) && from.ty.kind != to.ty.kind;
    if finds_members && !is_strict && !is_plain(new) {
        return false;
    }

    // Strict mode rejects a number that is out of range, but not every truncation of a string.
    let is_number = to.ty.kind.is_integer() || to.ty.kind == TypeKind::Decimal;
    let has_same_limit =
        types::has_same_type(to, new.target) && !(to.ty.kind.is_text_or_blob() && changes_bytes(new));
    has_same_limit || holds_length(from, to) || (is_strict && is_number)
}

/// Returns whether the type of `to` is long enough for every value of `from`.
fn holds_length(from: &Column, to: &Column) -> bool {
    let mut needed = Column { charset: None, ..from.clone() };
    if let (Some(old), Some(new)) = (&from.charset, &to.charset) {
        needed.ty.kind = type_after_charset_conversion(from.ty.kind, old, new);
    }
    matches!(types::type_fit(&needed, to), Ok(ColumnFit::Same | ColumnFit::Wider))
}

/// Returns whether a lossless conversion has the same result if it starts from, or ends in, a wider type.
fn keeps_number_or_time(from: TypeKind, to: TypeKind) -> bool {
    let is_exact_number = |kind: TypeKind| kind.is_integer() || kind == TypeKind::Decimal;
    let is_date = |kind: TypeKind| matches!(kind, TypeKind::Date | TypeKind::DateTime);
    (is_exact_number(from) && is_exact_number(to))
        || (is_date(from) && is_date(to))
        || (from == to && matches!(from, TypeKind::Time | TypeKind::Timestamp | TypeKind::Bit))
}
