//! Ranges of a table's key, and the SQL conditions that select them in the source's sort order.
use std::sync::Arc;

use dm_schema::{Column, Key, TableModel, TypeKind, quote_identifier};
use serde::{Deserialize, Serialize};

use crate::KeyBound;

/// The rows of a table whose key is greater than `lower` and at most `upper`.
///
/// A missing bound is unlimited, so the first and the last range also cover rows that are inserted later. Rows with a
/// NULL key belong to the range without a lower bound.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    key: Arc<SplitKey>,
    lower: Option<KeyBound>,
    upper: Option<KeyBound>,
}

impl KeyRange {
    /// Returns the range that contains every row of the table.
    pub fn full(key: SplitKey) -> Self {
        Self { key: Arc::new(key), lower: None, upper: None }
    }

    pub fn new(key: Arc<SplitKey>, lower: Option<KeyBound>, upper: Option<KeyBound>) -> Self {
        Self { key, lower, upper }
    }

    pub fn key(&self) -> &SplitKey {
        &self.key
    }

    pub fn lower(&self) -> Option<&KeyBound> {
        self.lower.as_ref()
    }

    pub fn upper(&self) -> Option<&KeyBound> {
        self.upper.as_ref()
    }

    /// Returns the query for the key that follows the first `rows` rows of the range. `modifiers` follow `SELECT`.
    pub fn split_point_sql(&self, modifiers: &str, quoted_table: &str, rows: u64) -> String {
        let columns = self.key.column_list();
        let range = self.where_clause_without_nulls();
        format!(
            "SELECT {modifiers}{columns} FROM {quoted_table}{range} ORDER BY {columns} LIMIT 1 OFFSET {rows}"
        )
    }

    /// Returns the query for the highest key of the range that is below all `limits`. Each has the operator `<` or `<=`.
    pub(super) fn last_key_sql(
        &self,
        modifiers: &str,
        quoted_table: &str,
        limits: &[(&KeyBound, &str)],
    ) -> String {
        let mut clause = self.where_clause_without_nulls();
        for (limit, operator) in limits {
            clause += if clause.is_empty() { " WHERE " } else { " AND " };
            clause += &self.key.comparison_sql(limit, "<", operator);
        }

        let order = Vec::from_iter(self.key.columns.iter().map(|column| format!("{} DESC", column.quoted)));
        format!(
            "SELECT {modifiers}{} FROM {quoted_table}{}{clause} ORDER BY {} LIMIT 1",
            self.key.column_list(),
            self.key.index_hint(),
            order.join(",")
        )
    }

    /// Returns the queries for the lowest and the highest key of the range, or `None` unless the key is a single integer
    /// column whose values are unique. `MIN()` and `MAX()` would scan all of a descending index.
    pub fn integer_span_sql(&self, modifiers: &str, quoted_table: &str) -> Option<[String; 2]> {
        let [KeyColumn { quoted, literal: LiteralKind::Integer, .. }] = self.key.columns.as_slice() else {
            return None;
        };
        if !self.key.is_unique {
            return None;
        }

        let range = self.where_clause();
        let query = |order| {
            format!("SELECT {modifiers}{quoted} FROM {quoted_table}{range} ORDER BY {quoted} {order} LIMIT 1")
        };
        Some(["ASC", "DESC"].map(query))
    }

    /// Returns the condition of [`Self::where_clause`], or `None` for the full range.
    pub fn condition(&self) -> Option<String> {
        self.where_clause().strip_prefix(" WHERE ").map(str::to_owned)
    }

    /// Returns conditions that divide the range in key order, each of which selects one interval of the index or nothing.
    /// Returns an empty list if [`Self::condition`] is a single interval itself.
    pub fn intervals(&self) -> Vec<String> {
        if self.key.columns.len() == 1 {
            return Vec::new();
        }

        let mut lower =
            self.lower.as_ref().map(|bound| self.key.alternatives(bound, ">", ">")).unwrap_or_default();
        // The rows that share the most columns with the lower bound come first.
        lower.reverse();
        let upper =
            self.upper.as_ref().map(|bound| self.key.alternatives(bound, "<", "<=")).unwrap_or_default();

        if lower.is_empty() || upper.is_empty() {
            return [lower, upper].concat();
        }
        // Only the server can tell which values of the two bounds are equal in their collation, so every case of the
        // lower bound is combined with every case of the upper bound.
        lower.iter().flat_map(|lower| upper.iter().map(move |upper| format!("{lower} AND {upper}"))).collect()
    }

    /// Splits the range into the rows up to and including `bound`, and the rows after it. The bound must be in the range.
    pub fn split_at(self, bound: KeyBound) -> (Self, Self) {
        let first = Self { key: Arc::clone(&self.key), lower: self.lower, upper: Some(bound.clone()) };
        (first, Self { key: self.key, lower: Some(bound), upper: self.upper })
    }

    /// Returns the ` WHERE ...` clause that selects the range, or an empty string for the full range.
    pub fn where_clause(&self) -> String {
        let upper = self.upper_condition().map(|upper| {
            if self.contains_null() {
                format!("({upper} OR {} IS NULL)", self.key.columns[0].quoted)
            } else {
                upper
            }
        });
        join_conditions(self.lower_condition(), upper)
    }

    /// Returns [`Self::where_clause`] without the rows whose key is NULL, because NULL cannot be a bound.
    pub(super) fn where_clause_without_nulls(&self) -> String {
        let lower = if self.contains_null() {
            Some(format!("{} IS NOT NULL", self.key.columns[0].quoted))
        } else {
            self.lower_condition()
        };
        join_conditions(lower, self.upper_condition())
    }

    /// Returns whether rows with a NULL key belong to the range.
    fn contains_null(&self) -> bool {
        self.key.nullable && self.lower.is_none()
    }

    /// Returns the SQL condition `key > lower`, if the range has a lower bound.
    fn lower_condition(&self) -> Option<String> {
        self.lower.as_ref().map(|bound| self.key.after_sql(bound))
    }

    /// Returns the SQL condition `key <= upper`, if the range has an upper bound.
    fn upper_condition(&self) -> Option<String> {
        self.upper.as_ref().map(|bound| self.key.up_to_sql(bound))
    }
}

/// Joins the conditions of a range's bounds into a ` WHERE ...` clause, which is empty if there are none.
fn join_conditions(lower: Option<String>, upper: Option<String>) -> String {
    match (lower, upper) {
        (None, None) => String::new(),
        (Some(condition), None) | (None, Some(condition)) => format!(" WHERE {condition}"),
        (Some(lower), Some(upper)) => format!(" WHERE {lower} AND {upper}"),
    }
}

/// The kind of SQL literal that represents a column's values in a condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LiteralKind {
    Integer,
    Number,
    /// Dates and times.
    Quoted,
    Bytes,
    /// A string in this character set. The column's own collation decides the comparison.
    Text(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyColumn {
    name: String,
    quoted: String,
    pub literal: LiteralKind,
    /// The collation of a text column, unless the definition leaves it to the character set.
    pub collation: Option<String>,
    /// The length of a BINARY column. The binlog omits the zero bytes that pad its values.
    padded_length: usize,
}

/// The leading columns of an index whose order a condition can express exactly.
/// A load stores the key with its ranges, so the field names are part of the checkpoint format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitKey {
    pub(super) columns: Vec<KeyColumn>,
    /// Whether the key is a single nullable column.
    nullable: bool,
    /// Whether no two rows have the same value, so that a range can be split to any size.
    pub is_unique: bool,
    /// Whether rows can be read in the key's order, and a row from the binlog can be placed in that order.
    pub is_ordered: bool,
    is_primary: bool,
}

impl SplitKey {
    /// Chooses the key by which to split a table: the primary key, or else a unique key, preferably one that
    /// is NOT NULL. Returns `None` if no key is usable.
    pub fn choose(model: &TableModel) -> Option<Self> {
        let keys: Vec<Self> = model.unique_keys().filter_map(|key| Self::from_key(model, key)).collect();
        keys.iter().find(|k| !k.nullable).or(keys.first()).cloned()
    }

    /// Takes the leading columns of `key` that a condition can compare exactly. Returns `None` if there are
    /// none.
    pub fn from_key(model: &TableModel, key: &Key) -> Option<Self> {
        let mut columns = Vec::new();
        let mut is_ordered = key.parts.iter().all(|part| part.descending == key.parts[0].descending);
        for part in &key.parts {
            // A prefix index does not order the full values.
            if part.prefix.is_some() {
                break;
            }
            let Some(column) = part.column.as_deref().and_then(|name| model.column(name)) else { break };
            let Some(literal) = literal_kind(column) else { break };
            if column.nullable && !columns.is_empty() {
                break;
            }

            let length = column.ty.length.unwrap_or(1) as usize;
            let padded_length = if column.ty.kind == TypeKind::Binary { length } else { 0 };
            is_ordered &= match column.ty.kind {
                // The binlog has these values in a form that sorts differently.
                TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6 => false,
                // Another unique key may be a hash, and a filesort compares only the start of long values.
                kind if !key.primary && (kind.is_text() || kind.is_binary()) => {
                    column.ty.length.is_some_and(|length| length <= 255)
                }
                _ => true,
            };

            columns.push(KeyColumn {
                name: column.name.clone(),
                quoted: quote_identifier(&column.name),
                literal,
                collation: column.collation.clone(),
                padded_length,
            });

            if column.nullable {
                return Some(Self {
                    columns,
                    nullable: true,
                    is_unique: false,
                    is_ordered: false,
                    is_primary: false,
                });
            }
        }

        if columns.is_empty() {
            return None;
        }

        let is_unique = key.unique && columns.len() == key.parts.len();
        Some(Self {
            columns,
            nullable: false,
            is_unique,
            is_ordered: is_ordered && is_unique,
            is_primary: key.primary,
        })
    }

    /// Returns the names of the columns, in index order.
    pub fn column_names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }

    /// Returns whether an index of another table starts with these columns. They must not accept NULL there unless
    /// they do here, because no range would select such a row.
    pub fn is_indexed_in(&self, model: &TableModel) -> bool {
        let mut candidates =
            model.keys.iter().filter(|key| !key.special).filter_map(|key| Self::from_key(model, key));
        candidates.any(|other| {
            (self.nullable || !other.nullable)
                && other.columns.len() >= self.columns.len()
                && self.column_names().zip(other.column_names()).all(|(a, b)| a.eq_ignore_ascii_case(b))
        })
    }

    /// Returns the quoted column names, separated by commas, for a select list or `ORDER BY`.
    pub fn column_list(&self) -> String {
        self.columns.iter().map(|c| c.quoted.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Returns the index hint, with a leading space, that keeps a scan in this key's order from sorting its rows.
    pub fn index_hint(&self) -> &'static str {
        if self.is_primary { " FORCE INDEX (PRIMARY)" } else { "" }
    }

    /// Returns the key of a row image, in the same form as [`Self::bound`]. Returns `None` if a value is missing.
    pub fn bound_of_values<'v>(
        &self,
        values: impl Iterator<Item = Option<dm_binlog::Value<'v>>>,
    ) -> Option<KeyBound> {
        let literals = self.columns.iter().zip(values).map(|(column, value)| {
            let mut text = Vec::new();
            value?.write_text(&mut text).ok()?;
            text.resize(text.len().max(column.padded_length), 0);
            Some(column.format_literal(&text))
        });
        literals.collect::<Option<_>>().map(KeyBound)
    }

    /// Converts key values from the text protocol into a bound. Returns `None` unless there is one value per column.
    pub fn bound(&self, values: &[&[u8]]) -> Option<KeyBound> {
        if values.len() != self.columns.len() {
            return None;
        }
        let literals = self.columns.iter().zip(values).map(|(column, value)| column.format_literal(value));
        Some(KeyBound(literals.collect()))
    }

    /// Returns the condition that the key is greater than `bound`.
    pub(super) fn after_sql(&self, bound: &KeyBound) -> String {
        self.comparison_sql(bound, ">", ">")
    }

    /// Returns the condition that the key is at most `bound`.
    pub(super) fn up_to_sql(&self, bound: &KeyBound) -> String {
        self.comparison_sql(bound, "<", "<=")
    }

    /// Builds the condition that compares the key with `bound`. The last column uses `last_operator`, and the
    /// others use `operator`.
    ///
    /// The columns are compared one by one, because servers do not use the index for a comparison of row
    /// constructors.
    fn comparison_sql(&self, bound: &KeyBound, operator: &str, last_operator: &str) -> String {
        let mut pairs = self.columns.iter().zip(&bound.0).rev();
        let Some((column, value)) = pairs.next() else { return String::new() };
        let mut text = format!("{} {last_operator} {value}", column.quoted);
        for (column, value) in pairs {
            let name = &column.quoted;
            text = format!("({name} {operator} {value} OR ({name} = {value} AND {text}))");
        }
        text
    }

    /// Returns the disjoint cases of [`Self::comparison_sql`], one for each column that decides the comparison.
    fn alternatives(&self, bound: &KeyBound, operator: &str, last_operator: &str) -> Vec<String> {
        let pairs = Vec::from_iter(self.columns.iter().zip(&bound.0));
        let mut equal_prefix = String::new();
        let mut cases = Vec::new();
        for (column, value) in &pairs {
            let operator = if cases.len() + 1 == pairs.len() { last_operator } else { operator };
            cases.push(format!("{equal_prefix}{} {operator} {value}", column.quoted));
            // Write equality as `>=` and `<=`. With `=`, the optimiser could compare two bounds as constants, without
            // the column's collation.
            equal_prefix += &format!("{0} >= {value} AND {0} <= {value} AND ", column.quoted);
        }
        cases
    }
}

impl KeyColumn {
    /// Formats a value from the text protocol as an SQL literal for this column.
    fn format_literal(&self, value: &[u8]) -> String {
        let hex = || hex::encode(value);
        match &self.literal {
            LiteralKind::Integer | LiteralKind::Number => {
                // The binlog lacks the leading zeros of ZEROFILL, so remove them to get the same literal for both.
                let zeros = value.windows(2).take_while(|pair| pair[0] == b'0' && pair[1] != b'.').count();
                String::from_utf8_lossy(&value[zeros..]).into_owned()
            }
            LiteralKind::Quoted => format!("'{}'", String::from_utf8_lossy(value)),
            LiteralKind::Bytes => format!("X'{}'", hex()),
            LiteralKind::Text(charset) => format!("_{charset} X'{}'", hex()),
        }
    }
}

/// Returns the kind of literal for a column. Returns `None` if the text of a value is inexact, or if the
/// values sort differently from their literals.
fn literal_kind(column: &Column) -> Option<LiteralKind> {
    use TypeKind::*;
    let kind = column.ty.kind;
    match kind {
        Decimal | Year => Some(LiteralKind::Number),
        _ if kind.is_integer() => Some(LiteralKind::Integer),
        Date | Time | DateTime | Timestamp => Some(LiteralKind::Quoted),
        _ if kind.is_binary() => Some(LiteralKind::Bytes),
        Uuid | Inet4 | Inet6 => Some(LiteralKind::Text("utf8mb4".to_owned())),
        _ if kind.is_text() => column.charset.clone().map(LiteralKind::Text),
        _ => None,
    }
}
