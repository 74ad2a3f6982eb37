//! Unique keys that are coarser on the target: its collation may treat two values as equal that the source tells apart,
//! such as `'a'` and `'a '` when the target has no NO PAD collation.
//!
//! REPLACE would silently remove the other row. Such tables get a DELETE of the rows that conflict on the source too,
//! followed by an INSERT, which fails with a duplicate-key error if only the target sees a conflict.

use std::sync::Arc;

use super::collisions::CollatedKeys;
use crate::{
    collation::same_rules,
    model::{Column, Key, KeyPart, TableModel},
    row::{
        columns::plan::{ColumnPlan, StringEncoding},
        values::byte_literal::introducer,
    },
};

/// The unique keys of a target table of which at least one is coarser than on the source.
#[derive(Debug, Clone)]
pub(crate) struct CoarseKeys {
    table: String,
    /// The keys that consist of whole columns of the source. A conflict in any other key fails the INSERT.
    keys: Vec<Vec<CoarseKeyPart>>,
    pub(crate) collated: Arc<CollatedKeys>,
}

#[derive(Debug, Clone)]
struct CoarseKeyPart {
    /// The position in the `columns` argument of [`CoarseKeys::detect`].
    column: usize,
    /// A plan whose literals have an introducer, so that they can be converted.
    plan: ColumnPlan,
    /// How the source compares the column, if the target's comparison is coarser.
    source: Option<SourceComparison>,
}

/// A comparison that is no coarser than the source's collation. It ignores letter case and trailing spaces if the
/// collation does, so that a replayed change still finds a row whose key has changed only in these.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SourceComparison {
    ignores_case: bool,
    pads: bool,
    /// The character set whose rules for letter case apply.
    charset: &'static str,
}

impl SourceComparison {
    /// Returns how the source compares a text column, if the target's collation may treat more values as
    /// equal.
    pub(crate) fn if_coarser(source: &Column, target: &Column) -> Option<Self> {
        if !source.ty.kind.is_text() || !target.ty.kind.is_text() {
            return None;
        }
        let from = source.effective_collation()?;
        let to = target.effective_collation()?;
        let pads = |name: &str| !name.contains("_0900_") && !name.contains("_nopad_");
        let is_finer = to.ends_with("_bin") && (pads(from) || !pads(to));
        let is_same = from == to || same_rules(from, to);
        if is_same || is_finer {
            return None;
        }

        // A collation that the definition does not name may have been inherited, so the comparison then ignores
        // neither letter case nor trailing spaces.
        let is_named = source.collation.is_some();
        let ignores_case = is_named && from.ends_with("_ci");
        // Unicode takes 'Š' and 'š' for one letter, but latin1 collations do not, so a unique key may have both.
        let is_latin1 = source.charset.as_deref() == Some("latin1");
        let charset = if ignores_case && is_latin1 { "latin1" } else { "utf8mb4" };
        Some(Self { ignores_case, pads: is_named && pads(from), charset })
    }

    /// Appends ` AND ` and the comparison of `column` with `value`.
    pub(crate) fn push_condition(self, out: &mut Vec<u8>, column: &[u8], value: &[u8]) {
        out.extend_from_slice(b" AND ");
        self.push_operand(out, column);
        out.push(b'=');
        self.push_operand(out, value);
    }

    /// Returns an expression that is the same only for values that the source treats as equal.
    pub(super) fn operand(self, value: &str) -> String {
        let mut out = Vec::new();
        self.push_operand(&mut out, value.as_bytes());
        String::from_utf8_lossy(&out).into_owned()
    }

    /// Appends `operand` as a binary string without the letter case and trailing spaces that this comparison
    /// ignores.
    fn push_operand(self, out: &mut Vec<u8>, operand: &[u8]) {
        let lower = if self.ignores_case { "LOWER" } else { "" };
        let trim = if self.pads { "RTRIM" } else { "" };
        out.extend_from_slice(format!("CAST({lower}({trim}(CONVERT(").as_bytes());
        out.extend_from_slice(operand);
        out.extend_from_slice(format!(" USING {}))) AS BINARY)", self.charset).as_bytes());
    }
}

impl CoarseKeyPart {
    /// Appends ` AND ` and the source's comparison with `value`, if the target's is not enough.
    fn push_source_condition(&self, out: &mut Vec<u8>, value: &[u8]) {
        if let Some(comparison) = self.source {
            comparison.push_condition(out, &self.plan.quoted, value);
        }
    }
}

impl CoarseKeys {
    /// Returns the target's unique keys if the collation of a key column may treat values as equal that
    /// differ on the source. `columns` are the plans of a row's values.
    pub(crate) fn detect(source: &TableModel, target: &TableModel, columns: &[ColumnPlan]) -> Option<Self> {
        let comparison =
            |name: &str| SourceComparison::if_coarser(source.column(name)?, target.column(name)?);
        let is_coarser = |part: &KeyPart| match &part.column {
            Some(name) => comparison(name).is_some(),
            // An expression inherits the collation of a column, but it is not known of which.
            None => target.columns.iter().any(|column| comparison(&column.name).is_some()),
        };
        if !target.unique_keys().flat_map(|key| &key.parts).any(is_coarser) {
            return None;
        }

        let part = |index: usize| {
            let target_column = &target.columns[index];
            let column = columns.iter().position(|plan| target_column.is_named(&plan.name))?;
            let mut plan = columns[column].clone();
            let compared = comparison(&target_column.name);
            if compared.is_some()
                && plan.encoding == StringEncoding::Same
                && let Some(charset) = &target_column.charset
            {
                plan.encoding = StringEncoding::Introduced(introducer(charset));
            }
            Some(CoarseKeyPart { column, plan, source: compared })
        };
        let parts =
            |key: &Key| target.full_key_columns(key)?.into_iter().map(part).collect::<Option<Vec<_>>>();
        Some(Self {
            table: target.name.quoted(),
            keys: target.unique_keys().filter_map(parts).collect(),
            collated: Arc::new(CollatedKeys::new(source, target, columns)),
        })
    }

    /// Sets the session's UTC offset, for which TIMESTAMP literals are written.
    pub(crate) fn set_offset(&mut self, minutes: i16) {
        for part in self.keys.iter_mut().flatten() {
            part.plan.set_offset(minutes);
        }
    }

    /// Returns the DELETE statements that remove the rows which conflict with a new row. `literal` returns
    /// the literal of a column's value, or `None` for NULL, which conflicts with nothing.
    pub(crate) fn deletions(&self, literal: impl Fn(usize, &ColumnPlan) -> Option<Vec<u8>>) -> Vec<Vec<u8>> {
        let deletion = |key: &Vec<CoarseKeyPart>| {
            let mut sql = format!("DELETE FROM {}", self.table).into_bytes();
            for (n, part) in key.iter().enumerate() {
                let value = literal(part.column, &part.plan)?;
                sql.extend_from_slice(if n == 0 { b" WHERE ".as_slice() } else { b" AND " });
                sql.extend_from_slice(&part.plan.quoted);
                sql.push(b'=');
                sql.extend_from_slice(&value);
                part.push_source_condition(&mut sql, &value);
            }
            Some(sql)
        };
        self.keys.iter().filter_map(deletion).collect()
    }

    /// Extends a condition on the `identity` columns, so that it cannot match a row whose key is different on
    /// the source.
    pub(crate) fn push_source_conditions(
        &self,
        out: &mut Vec<u8>,
        identity: &[usize],
        literal: impl Fn(usize, &ColumnPlan) -> Option<Vec<u8>>,
    ) {
        let key = self.keys.iter().find(|key| key.iter().map(|part| &part.column).eq(identity));
        for part in key.into_iter().flatten() {
            if let Some(value) = literal(part.column, &part.plan) {
                part.push_source_condition(out, &value);
            }
        }
    }
}
