//! Builds the queries that read one row from the source and the target, and compares the results.

use super::{
    extracted::append_extracted_columns,
    finder::{RowFinder, column_bit},
    plan::plan_columns,
    predicate::push_exact_condition,
    value_comparison::{LONG_JSON_PLACEHOLDER, ValueComparison},
};
use crate::{
    charset::normalise_charset,
    filter::ExtractedColumn,
    model::{Column, TableModel, TypeKind},
    quote::quote_identifier,
};

/// Longer TEXT and BLOB values are compared by length and digest.
const MAX_INLINE_BYTES: usize = 4096;
/// Longer JSON documents are not compared. A digest would not work, because equal documents can have
/// different texts.
const MAX_JSON_BYTES: usize = 1 << 20;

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
#[derive(Debug, Clone)]
pub struct RowComparer {
    source_select: Vec<u8>,
    target_select: Vec<u8>,
    /// The conditions on extracted columns, which select this shard's row on the target.
    extracted_conditions: Vec<u8>,
    columns: Vec<(usize, ValueComparison)>,
    names: Vec<String>,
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
        extracted: &[ExtractedColumn],
        finder: &RowFinder,
        compare_values: bool,
    ) -> Result<Self, Incomparable> {
        let misfit = |e: super::error::WriteError| Incomparable::Definitions(e.to_string());
        let (extended, added) = append_extracted_columns(source, target, extracted).map_err(misfit)?;
        let all = plan_columns(&extended, target).map_err(misfit)?;
        check_common_key(target, extracted, finder)?;
        let mut extracted_conditions = Vec::new();
        for (plan, value) in all.iter().skip(source.columns.len()).zip(&added) {
            extracted_conditions.extend_from_slice(b" AND ");
            push_exact_condition(&mut extracted_conditions, plan, &value.value())
                .map_err(|e| Incomparable::Definitions(e.to_string()))?;
        }
        let (mut source_items, mut target_items, mut columns, mut names) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for (index, column) in source.columns.iter().enumerate().filter(|_| compare_values) {
            let Some(other) = target.column(&column.name) else { continue };
            // Generated columns are derived from the other columns.
            if column.is_generated() || other.is_generated() {
                continue;
            }
            source_items.push(comparable_expression(column, other, target.utf8_only));
            target_items.push(comparable_expression(other, column, target.utf8_only));
            columns.push((index, ValueComparison::for_types(column.ty.kind, other.ty.kind)));
            names.push(column.name.clone());
        }
        let select = |list: Vec<String>, table: &TableModel| {
            let list = if list.is_empty() { "1".to_owned() } else { list.join(",") };
            format!("SELECT {list} FROM {} WHERE ", table.name.quoted()).into_bytes()
        };
        Ok(Self {
            source_select: select(source_items, source),
            target_select: select(target_items, target),
            extracted_conditions,
            columns,
            names,
        })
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
        self.differing_positions(source, target).fold(0, |bits, n| bits | column_bit(self.columns[n].0))
    }

    /// Returns the names of the columns whose values differ.
    pub fn differing_columns<B: AsRef<[u8]>>(&self, source: &[Option<B>], target: &[Option<B>]) -> Vec<&str> {
        self.differing_positions(source, target).map(|n| self.names[n].as_str()).collect()
    }

    /// Returns the select list positions of the values that differ.
    fn differing_positions<'a, B: AsRef<[u8]>>(
        &'a self,
        source: &'a [Option<B>],
        target: &'a [Option<B>],
    ) -> impl Iterator<Item = usize> + 'a {
        let pairs = self.columns.iter().zip(source.iter().zip(target)).enumerate();
        pairs.filter_map(|(n, ((_, comparison), (a, b)))| {
            let same = match (a, b) {
                (None, None) => true,
                (Some(a), Some(b)) => comparison.are_equal(a.as_ref(), b.as_ref()),
                _ => false,
            };
            (!same).then_some(n)
        })
    }

    /// Returns a bit mask of the columns that changed between two reads of a source row.
    pub fn changed_between_reads<B: AsRef<[u8]>>(&self, first: &[Option<B>], second: &[Option<B>]) -> u64 {
        let value = |v: &Option<B>| v.as_ref().map(|v| v.as_ref().to_vec());
        let pairs = self.columns.iter().zip(first.iter().zip(second));
        let changed = pairs.filter(|(_, (a, b))| value(a) != value(b));
        changed.fold(0, |bits, ((column, _), _)| bits | column_bit(*column))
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

/// Returns the select expression for `column` whose result can be compared with that of `other` on the
/// opposite server.
fn comparable_expression(column: &Column, other: &Column, utf8_only: bool) -> String {
    let name = quote_identifier(&column.name);
    let kind = column.ty.kind;
    let same_charset = match (&column.charset, &other.charset) {
        _ if utf8_only => false,
        (Some(a), Some(b)) => normalise_charset(a) == normalise_charset(b),
        _ => true,
    };
    if kind == TypeKind::Json || other.ty.kind == TypeKind::Json {
        let text = format!("CONVERT({name} USING utf8mb4)");
        return format!("IF(LENGTH({text})>{MAX_JSON_BYTES},'{LONG_JSON_PLACEHOLDER}',{text})");
    }
    let text = match kind {
        // The server prints only six digits of a FLOAT.
        TypeKind::Float => return format!("{name}*1e0"),
        TypeKind::Bit => return format!("CAST({name} AS UNSIGNED)"),
        kind if (kind.is_text() || matches!(kind, TypeKind::Enum | TypeKind::Set)) && !same_charset => {
            format!("CONVERT({name} USING utf8mb4)")
        }
        _ => name,
    };
    let is_empty = |column: &Column| column.ty.labels.iter().any(|label| label.trim_end().is_empty());
    match kind {
        // The error value (index 0) has the same text as an empty member.
        TypeKind::Enum if is_empty(column) || is_empty(other) => {
            format!("CONCAT(IF({name}=0,'0','1'),{text})", name = quote_identifier(&column.name))
        }
        TypeKind::TinyText
        | TypeKind::Text
        | TypeKind::MediumText
        | TypeKind::LongText
        | TypeKind::Xml
        | TypeKind::TinyBlob
        | TypeKind::Blob
        | TypeKind::MediumBlob
        | TypeKind::LongBlob => {
            format!(
                "IF(LENGTH({text})>{MAX_INLINE_BYTES},CONCAT(LENGTH({text}),' bytes, SHA-256 ',SHA2({text},256)),{text})"
            )
        }
        _ => text,
    }
}
