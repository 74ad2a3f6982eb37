//! Builds the queries that read one row from the source and the target, and compares the results.
//!
//! [`TableComparison`] decides which columns are compared and which values are equal. This module only limits the size
//! of the values, because the validator keeps many rows in memory.

use super::{ShardDefinition, Side, TableComparison, canonical::CanonicalForm, column::SelectedColumn};
use crate::{
    BoundCondition, ExtractedColumn, TableModel, TypeKind, ValueRules,
    row::{
        RowFinder, WriteError,
        columns::{extracted::append_extracted_columns, plan::plan_columns},
        writer::predicate::push_exact_condition,
    },
};

/// The source table is the only shard of the comparison.
const SHARD: usize = 0;
/// Longer TEXT and BLOB values are compared by length and digest.
const MAX_INLINE_BYTES: usize = 4096;
/// Longer JSON documents are not compared. A digest would not work, because equal documents can have
/// different texts.
const MAX_JSON_BYTES: usize = 1 << 20;
/// Replaces a JSON document that is too long to read. It is not valid JSON.
const LONG_JSON_PLACEHOLDER: &str = "(long)";

/// The reason why the rows of a table cannot be compared.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Incomparable {
    /// The source's key does not identify rows on the target.
    #[error("target table {table} has no unique key on the source's key columns ({key})")]
    NoCommonKey {
        /// Target table, quoted.
        table: String,
        /// Columns of the source's key.
        key: String,
    },
    /// The definitions differ, for example because a DDL statement is not yet applied on the target.
    #[error("the table definitions on the source and the target are incompatible: {0}")]
    Definitions(String),
}

/// Builds the validation queries of one table and compares their results.
///
/// The sessions need `SET NAMES binary`, time zone +00:00 and a sql_mode without ANSI_QUOTES and
/// NO_BACKSLASH_ESCAPES.
#[derive(Debug)]
pub struct RowComparer {
    source_select: Vec<u8>,
    target_select: Vec<u8>,
    /// The conditions on extracted columns, which select this shard's row on the target.
    extracted_conditions: Vec<u8>,
    comparison: TableComparison,
    columns: Vec<ComparedColumn>,
    names: Vec<String>,
}

/// One item of the select lists.
#[derive(Debug)]
struct ComparedColumn {
    /// The column's number in the [`TableComparison`].
    number: usize,
    /// Whether either server generates the column.
    is_generated: bool,
    is_json: bool,
    /// Whether a long value is read as its length and digest.
    uses_digest: bool,
}

impl ComparedColumn {
    fn new(comparison: &TableComparison, number: usize) -> Self {
        let sides = [Side::Shard(SHARD), Side::Target].map(|side| &comparison.columns(side)[number]);
        let is_large = sides.iter().any(|side| side.kind().is_text_or_blob() || side.kind() == TypeKind::Xml);
        Self {
            number,
            is_generated: sides.iter().any(|side| side.definition.is_generated()),
            is_json: sides.iter().any(|side| side.kind() == TypeKind::Json),
            uses_digest: is_large && sides.iter().all(|side| side.form == CanonicalForm::Bytes),
        }
    }

    /// Returns the diff's expression for the column on one side, with a limit on the size of its result.
    fn bounded_expression(&self, selected: &SelectedColumn) -> String {
        let value = &selected.expression;
        if self.is_json {
            let text = format!("CONVERT({value} USING utf8mb4)");
            format!("IF(LENGTH({text})>{MAX_JSON_BYTES},'{LONG_JSON_PLACEHOLDER}',{text})")
        } else if self.uses_digest {
            let digest = format!("CONCAT(LENGTH({value}),' bytes, SHA-256 ',SHA2({value},256))");
            format!("IF(LENGTH({value})>{MAX_INLINE_BYTES},{digest},{})", selected.binary_expression())
        } else {
            value.clone()
        }
    }
}

impl RowComparer {
    /// Returns the names of the compared columns, in the order of the select list.
    pub fn column_names(&self) -> &[String] {
        &self.names
    }

    /// Creates a comparer for one table. Without `compare_values`, it only checks that rows exist.
    pub fn new(
        source: &TableModel,
        target: &TableModel,
        rules: &ValueRules,
        finder: &RowFinder,
        compare_values: bool,
    ) -> Result<Self, Incomparable> {
        let misfit = |e: WriteError| Incomparable::Definitions(e.to_string());
        let (extended, added) = append_extracted_columns(source, target, &rules.extracted).map_err(misfit)?;
        let all = plan_columns(&extended, target, rules).map_err(misfit)?;
        check_common_key(target, &rules.extracted, finder)?;

        let mut extracted_conditions = Vec::new();
        for (plan, value) in all.iter().skip(source.columns.len()).zip(&added) {
            extracted_conditions.extend_from_slice(b" AND ");
            push_exact_condition(&mut extracted_conditions, plan, &value.value())
                .map_err(|error| Incomparable::Definitions(error.to_string()))?;
        }

        let values = ValueRules { extracted: Vec::new(), ..rules.clone() };
        let shard = ShardDefinition { model: source.clone(), values };
        let comparison = TableComparison::new(&[shard], target)?;
        let mut columns = Vec::new();
        if compare_values {
            let numbers = source.columns.iter().filter_map(|column| comparison.column_number(&column.name));
            columns.extend(numbers.map(|number| ComparedColumn::new(&comparison, number)));
        }
        // Stored errors list their values by position, and those of earlier releases have no generated columns. The
        // generated columns therefore come last, so that the other columns keep their positions.
        columns.sort_by_key(|column| column.is_generated);

        let on_source = comparison.columns(Side::Shard(SHARD));
        let names = columns.iter().map(|column| on_source[column.number].definition.name.clone()).collect();
        let select = |side: Side, table: &TableModel| {
            let selected = comparison.columns(side);
            let list: Vec<_> =
                columns.iter().map(|column| column.bounded_expression(&selected[column.number])).collect();
            let list = if list.is_empty() { "1".to_owned() } else { list.join(",") };
            format!("SELECT {list} FROM {} WHERE ", table.name.quoted()).into_bytes()
        };

        Ok(Self {
            source_select: select(Side::Shard(SHARD), source),
            target_select: select(Side::Target, target),
            extracted_conditions,
            comparison,
            columns,
            names,
        })
    }

    /// Treats the source's rows that do not match `condition` as missing.
    pub fn restrict_source(&mut self, condition: &BoundCondition) {
        self.source_select.extend_from_slice(format!("{} AND ", condition.to_sql()).as_bytes());
    }

    /// Appends the SELECT that reads the row matching `condition` from the source.
    pub fn push_source_query(&self, out: &mut Vec<u8>, condition: &[u8]) {
        out.extend_from_slice(&self.source_select);
        out.extend_from_slice(condition);
    }

    /// Appends the SELECT that reads the row matching `condition` from the target.
    pub fn push_target_query(&self, out: &mut Vec<u8>, condition: &[u8]) {
        out.extend_from_slice(&self.target_select);
        out.extend_from_slice(condition);
        out.extend_from_slice(&self.extracted_conditions);
    }

    /// Returns a bit mask of the columns whose values differ, which is 0 for equal rows.
    pub fn difference_mask<B: AsRef<[u8]>>(&self, source: &[Option<B>], target: &[Option<B>]) -> u64 {
        let (generated, ordinary): (Vec<_>, Vec<_>) =
            self.differing_positions(source, target).partition(|n| self.columns[*n].is_generated);
        // A row image may omit a generated column whose input has changed, and the column would then seem to
        // differ without a change. It therefore counts only if all its possible inputs are equal.
        self.mask_of(if ordinary.is_empty() { generated } else { ordinary })
    }

    /// Converts positions in the select list to a bit mask of columns.
    fn mask_of(&self, positions: impl IntoIterator<Item = usize>) -> u64 {
        positions
            .into_iter()
            .fold(0, |bits, n| bits | self.comparison.column_bit(SHARD, self.columns[n].number))
    }

    /// Returns the names of the columns whose values differ.
    pub fn differing_columns<B: AsRef<[u8]>>(&self, source: &[Option<B>], target: &[Option<B>]) -> Vec<&str> {
        self.differing_positions(source, target).map(|n| self.names[n].as_str()).collect()
    }

    /// Returns the select list positions of the values that differ. Two JSON documents count as equal if either was
    /// too long to read.
    fn differing_positions<'a, B: AsRef<[u8]>>(
        &'a self,
        source: &'a [Option<B>],
        target: &'a [Option<B>],
    ) -> impl Iterator<Item = usize> + 'a {
        let pairs = self.columns.iter().zip(source.iter().zip(target)).enumerate();
        pairs.filter_map(|(n, (column, (source, target)))| {
            let source = source.as_ref().map(B::as_ref);
            let target = target.as_ref().map(B::as_ref);
            let placeholder = Some(LONG_JSON_PLACEHOLDER.as_bytes());
            let is_too_long = column.is_json
                && source.is_some()
                && target.is_some()
                && (source == placeholder || target == placeholder);
            let is_equal = is_too_long || self.comparison.are_equal(SHARD, column.number, source, target);
            (!is_equal).then_some(n)
        })
    }

    /// Returns a bit mask of the columns that changed between two reads of a source row.
    pub fn changed_between_reads<B: AsRef<[u8]>>(&self, first: &[Option<B>], second: &[Option<B>]) -> u64 {
        let pairs = (0..self.columns.len()).zip(first.iter().zip(second));
        let changed = pairs.filter(|(_, (a, b))| a.as_ref().map(B::as_ref) != b.as_ref().map(B::as_ref));
        self.mask_of(changed.map(|(n, _)| n))
    }
}

/// Checks that the source's key columns, together with the extracted columns, cover a unique key of the
/// target.
fn check_common_key(
    target: &TableModel,
    extracted: &[ExtractedColumn],
    finder: &RowFinder,
) -> Result<(), Incomparable> {
    let key: Vec<String> = finder.key_columns().map(str::to_lowercase).collect();
    let filled: Vec<String> = extracted.iter().map(|e| e.column.to_lowercase()).collect();
    let fits = target.unique_keys().any(|unique| {
        let Some(columns) = target.full_key_columns(unique) else { return false };
        let names: Vec<String> = columns.iter().map(|i| target.columns[*i].name.to_lowercase()).collect();
        names.iter().all(|n| key.contains(n) || filled.contains(n))
    });
    if fits {
        return Ok(());
    }
    Err(Incomparable::NoCommonKey { table: target.name.quoted(), key: key.join(", ") })
}
