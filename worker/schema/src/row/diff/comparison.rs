//! Compares the rows of one target table with those of its source tables.

use std::{borrow::Cow, sync::Arc};

use xxhash_rust::xxh3::xxh3_128_with_seed;

use super::{
    RowValues,
    canonical::CanonicalForm,
    change_keys::{KeyForm, fingerprint_columns},
    column::{ColumnRules, SelectedColumn},
};
use crate::{
    Column, ExtractedColumn, Generated, Incomparable, Key, SqlMode, TableModel, TextReading, ValueRules,
    lex::{Token, TokenKind, tokenize_or_empty},
    model::same_name,
    row::{
        columns::{
            extracted::{ExtractedValue, append_extracted_columns},
            latin1::classify_converted,
        },
        lookup::finder::column_bit,
    },
};

/// Longer strings are hashed in place instead of being copied.
const MAX_COPIED_BYTES: usize = 1024;
/// Stands for NULL in place of a value's length. Values have at most 1 GiB.
const NULL_MARK: u32 = u32::MAX;
/// Follows the hash of a long value in place of its length.
const HASHED_MARK: u32 = u32::MAX - 1;

/// The functions that MariaDB allows in a VIRTUAL column although the row does not determine their results.
#[rustfmt::skip]
const NON_DETERMINISTIC_FUNCTIONS: [&str; 27] = [
    "connection_id", "curdate", "current_date", "current_role", "current_time", "current_timestamp", "current_user",
    "curtime", "database", "localtime", "localtimestamp", "now", "rand", "random_bytes", "schema", "session_user",
    "sys_guid", "sysdate", "user", "utc_date", "utc_time", "utc_timestamp", "uuid", "uuid_short", "uuid_v4", "uuid_v7",
    "version",
];

/// The table from which a row is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Side {
    /// The source table with this index.
    Shard(usize),
    /// The target table.
    Target,
}

/// One source table of a target table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardDefinition {
    /// The definition on the source.
    pub model: TableModel,
    /// The rules for the table's values.
    pub values: ValueRules,
}

/// The hashes of a row's canonical values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RowHash {
    /// The hash of the key, or of the row if the table has no key.
    pub identity: u128,
    /// The hash of all compared columns.
    pub row: u128,
}

/// The compared columns of one side.
#[derive(Debug, Default)]
struct Selection {
    /// Consecutive shards share equal columns, because there may be thousands of shards.
    columns: Vec<Arc<SelectedColumn>>,
    select_list: String,
    /// The position of each column in the table.
    positions: Vec<usize>,
    /// The columns of a shard's fingerprint, or `None` if one of them is not compared.
    fingerprint: Option<Vec<(usize, KeyForm)>>,
}

impl Selection {
    fn push(&mut self, position: usize, column: Arc<SelectedColumn>) {
        if !self.columns.is_empty() {
            self.select_list.push(',');
        }
        self.select_list.push_str(&column.expression);
        self.columns.push(column);
        self.positions.push(position);
    }
}

/// Selects, hashes and compares the rows of a target table and of all its source tables.
///
/// Column numbers are positions in [`Self::column_names`]. Methods panic if a row has fewer items.
#[derive(Debug)]
pub struct TableComparison {
    names: Vec<String>,
    uncompared: Vec<String>,
    pub(super) rules: Vec<ColumnRules>,
    key: Vec<usize>,
    non_key: Vec<usize>,
    /// The latin1 columns in which a value that looks like UTF-8 equals no value of the target.
    undecided: Vec<usize>,
    is_unique: bool,
    shards: Vec<Selection>,
    target: Selection,
}

impl TableComparison {
    /// Plans the comparison of the columns that all tables have. Fails if there are none, or if the target cannot
    /// store the value of an extracted column.
    pub fn new(shards: &[ShardDefinition], target: &TableModel) -> Result<Self, Incomparable> {
        let extended: Vec<_> =
            shards.iter().map(|shard| ExtendedShard::new(shard, target)).collect::<Result<_, _>>()?;
        let mut comparison = Self {
            names: Vec::new(),
            uncompared: Vec::new(),
            rules: Vec::new(),
            key: Vec::new(),
            non_key: Vec::new(),
            undecided: Vec::new(),
            is_unique: false,
            shards: shards.iter().map(|_| Selection::default()).collect(),
            target: Selection::default(),
        };

        for position in 0..target.columns.len() {
            comparison.add_column(&extended, target, position);
        }
        if comparison.names.is_empty() {
            let reason = format!(
                "target table {} has no column that all its source tables have",
                target.name.quoted()
            );
            return Err(Incomparable::Definitions(reason));
        }

        comparison.key = comparison.common_key(shards).unwrap_or_default();
        comparison.non_key = (0..comparison.names.len()).filter(|n| !comparison.key.contains(n)).collect();
        comparison.is_unique = target.unique_keys().any(|key| comparison.key_contains(key));

        for (selection, shard) in comparison.shards.iter_mut().zip(shards) {
            // A fingerprint names columns by their position in the table, and a selected row by their number.
            let locate =
                |(position, form)| Some((selection.positions.iter().position(|own| *own == position)?, form));
            selection.fingerprint = fingerprint_columns(&shard.model).into_iter().map(locate).collect();
        }
        Ok(comparison)
    }

    /// Adds the target's column at `position`, if it can be compared.
    fn add_column(&mut self, shards: &[ExtendedShard<'_>], target: &TableModel, position: usize) {
        let column = &target.columns[position];
        let found: Vec<_> =
            shards.iter().filter_map(|shard| Some((shard, shard.find(&column.name, position)?))).collect();
        let definitions: Vec<_> = found.iter().map(|(shard, at)| &shard.model.columns[*at]).collect();
        if found.iter().all(|(shard, at)| is_non_deterministic(&shard.model, *at)) {
            return;
        }
        if found.len() < shards.len() || column.generated == Generated::RowPeriod {
            self.uncompared.push(column.name.clone());
            return;
        }

        // Merged shards have no choices, so the first shard speaks for all.
        let reading =
            found.first().map(|(shard, at)| shard.values.reading_for(&shard.model.columns[*at], column));
        let reading = reading.unwrap_or_default();
        if reading == TextReading::Undecided {
            self.undecided.push(self.names.len());
        }

        let mut rules = ColumnRules::new(&definitions, column, target, reading);
        let mut previous: Option<Arc<SelectedColumn>> = None;
        for (selection, (shard, at)) in self.shards.iter_mut().zip(found) {
            let definition = &shard.model.columns[at];
            let constant = shard.constant(at);
            rules.sorts_alike &= constant.is_none();
            let shared =
                previous.filter(|other| other.definition == *definition && other.constant == constant);
            let selected =
                shared.unwrap_or_else(|| Arc::new(SelectedColumn::new(definition, rules, constant, false)));
            previous = Some(Arc::clone(&selected));
            selection.push(at, selected);
        }

        self.target.push(position, Arc::new(SelectedColumn::new(column, rules, None, target.utf8_only)));
        self.names.push(column.name.clone());
        self.rules.push(rules);
    }

    /// Returns the columns of the key that all shards have, followed by the extracted columns. Returns `None` if a
    /// shard has no key, if the shards' keys differ, or if a key column is not compared.
    fn common_key(&self, shards: &[ShardDefinition]) -> Option<Vec<usize>> {
        let own_key = |shard: &ShardDefinition| -> Option<Vec<usize>> {
            let (_, positions) = shard.model.identity_key()?;
            positions.into_iter().map(|at| self.column_number(&shard.model.columns[at].name)).collect()
        };
        let mut key = own_key(shards.first()?)?;
        for shard in shards {
            let own = own_key(shard)?;
            if own.len() != key.len() || !own.iter().all(|n| key.contains(n)) {
                return None;
            }
        }

        let is_extracted = |n: &usize| self.shards.iter().all(|shard| shard.columns[*n].constant.is_some());
        key.extend((0..self.names.len()).filter(is_extracted));
        Some(key)
    }

    /// Returns whether every part of the target's `index` is a column of the comparison's key.
    fn key_contains(&self, index: &Key) -> bool {
        let mut numbers = index.parts.iter().map(|part| self.column_number(part.column.as_deref()?));
        numbers.all(|number| number.is_some_and(|n| self.key.contains(&n)))
    }

    pub(super) fn column_number(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|own| same_name(own, name))
    }

    fn selection(&self, side: Side) -> &Selection {
        match side {
            Side::Shard(shard) => &self.shards[shard],
            Side::Target => &self.target,
        }
    }

    pub(super) fn columns(&self, side: Side) -> &[Arc<SelectedColumn>] {
        &self.selection(side).columns
    }

    pub(super) fn sides(&self) -> impl Iterator<Item = Side> {
        (0..self.shards.len()).map(Side::Shard).chain([Side::Target])
    }

    /// Returns the names of the compared columns, in the target's order.
    pub fn column_names(&self) -> &[String] {
        &self.names
    }

    /// Returns the migrated columns that cannot be compared, such as those that only some shards have.
    pub fn uncompared_columns(&self) -> &[String] {
        &self.uncompared
    }

    /// Returns the columns that identify a row. If there are none, all values together identify it.
    pub fn key_columns(&self) -> &[usize] {
        &self.key
    }

    /// Returns whether there is a key and the target enforces its uniqueness.
    pub fn is_unique(&self) -> bool {
        self.is_unique
    }

    /// Returns the select list that reads the complete values of the compared columns.
    pub fn select_list(&self, side: Side) -> &str {
        &self.selection(side).select_list
    }

    /// Hashes a row, so that rows with equal values have equal hashes on all sides. `scratch` is a reusable buffer.
    pub fn hash_row(&self, side: Side, row: &RowValues, seed: u64, scratch: &mut Vec<u8>) -> RowHash {
        let columns = self.columns(side);
        scratch.clear();
        for &n in &self.key {
            push_field(scratch, columns[n].form, row[n].as_deref(), seed);
        }

        let identity = if self.key.is_empty() { None } else { Some(xxh3_128_with_seed(scratch, seed)) };

        for &n in &self.non_key {
            push_field(scratch, columns[n].form, row[n].as_deref(), seed);
        }
        let hash = xxh3_128_with_seed(scratch, seed);

        // A suspect row keeps its identity. Otherwise a repair would delete its copy as an extra row.
        let is_suspect = side != Side::Target && self.suspect_column(row).is_some();
        RowHash { identity: identity.unwrap_or(hash), row: if is_suspect { !hash } else { hash } }
    }

    /// Returns the name of the first column of a shard's row whose latin1 value looks like UTF-8, although the user
    /// has not chosen how the column is read. Such a row equals no row of the target.
    pub fn suspect_column(&self, source: &RowValues) -> Option<&str> {
        let column = self.undecided.iter().find(|&&n| self.is_suspect(n, source[n].as_deref()))?;
        Some(&self.names[*column])
    }

    pub(super) fn has_undecided_columns(&self) -> bool {
        !self.undecided.is_empty()
    }

    fn is_suspect(&self, column: usize, selected: Option<&[u8]>) -> bool {
        let reading = self.rules[column].reading;
        reading == TextReading::Undecided
            && selected
                .and_then(|text| std::str::from_utf8(text).ok())
                .is_some_and(|text| reading.rejects(classify_converted(text)))
    }

    /// Returns the columns in which a row of a shard and a row of the target differ.
    pub fn differing_columns(&self, shard: usize, source: &RowValues, target: &RowValues) -> Vec<usize> {
        (0..self.names.len())
            .filter(|&n| !self.are_equal(shard, n, source[n].as_deref(), target[n].as_deref()))
            .collect()
    }

    /// Returns whether a shard and the target have the same value in a column.
    pub(super) fn are_equal(
        &self,
        shard: usize,
        column: usize,
        source: Option<&[u8]>,
        target: Option<&[u8]>,
    ) -> bool {
        if self.is_suspect(column, source) {
            return false;
        }
        match (self.shards[shard].columns[column].form, self.target.columns[column].form) {
            (CanonicalForm::Bytes, CanonicalForm::Bytes) => source == target,
            (from, to) => source.map(|text| from.to_bytes(text)) == target.map(|text| to.to_bytes(text)),
        }
    }

    /// Returns whether a row of the target has the shard's values in all extracted columns.
    pub fn may_belong_to(&self, shard: usize, target_row: &RowValues) -> bool {
        self.shards[shard].columns.iter().enumerate().all(|(n, column)| {
            column.constant.is_none()
                || self.are_equal(shard, n, column.constant.as_deref(), target_row[n].as_deref())
        })
    }

    /// Returns the fingerprint that the shard's [`super::ChangeKeys`] computes for changes of this row, or `None` if
    /// the row does not determine it.
    pub fn fingerprint(&self, shard: usize, side: Side, row: &RowValues) -> Option<u64> {
        let columns = self.columns(side);
        let mut scratch = Vec::new();
        let mut hash = 0;
        for &(n, form) in self.shards[shard].fingerprint.as_ref()? {
            let form = form.for_selected(&columns[n], self.rules[n].converted)?;
            hash = form.extend_hash(hash, row[n].as_deref(), &mut scratch)?;
        }
        Some(hash)
    }

    /// Returns the bit of a compared column in the masks of the shard's [`super::ChangeKeys`].
    pub fn column_bit(&self, shard: usize, column: usize) -> u64 {
        column_bit(self.shards[shard].positions[column])
    }

    /// Returns whether comparing the column with a literal is certain to select the same rows on all sides.
    pub fn sorts_alike(&self, column: &str) -> bool {
        self.column_number(column).is_some_and(|n| self.rules[n].sorts_alike)
    }

    /// Returns a selected value as text, or `None` if it is binary or cannot be decoded.
    pub fn display(&self, side: Side, column: usize, value: &[u8]) -> Option<String> {
        self.columns(side)[column].display(value)
    }
}

/// Appends a canonical value and then its length, which keeps the borders between columns.
fn push_field(out: &mut Vec<u8>, form: CanonicalForm, value: Option<&[u8]>, seed: u64) {
    let Some(text) = value else {
        out.extend_from_slice(&NULL_MARK.to_le_bytes());
        return;
    };

    let start = out.len();
    let long = if form == CanonicalForm::Bytes && text.len() > MAX_COPIED_BYTES {
        text
    } else {
        form.push(out, text);
        let length = out.len() - start;
        if length <= MAX_COPIED_BYTES {
            out.extend_from_slice(&(length as u32).to_le_bytes());
            return;
        }
        &out[start..]
    };

    let hash = xxh3_128_with_seed(long, seed);
    out.truncate(start);
    out.extend_from_slice(&hash.to_le_bytes());
    out.extend_from_slice(&HASHED_MARK.to_le_bytes());
}

/// A source table whose extracted columns follow its own.
struct ExtendedShard<'a> {
    model: Cow<'a, TableModel>,
    constants: Vec<Vec<u8>>,
    values: &'a ValueRules,
}

impl<'a> ExtendedShard<'a> {
    fn new(shard: &'a ShardDefinition, target: &TableModel) -> Result<Self, Incomparable> {
        let extracted: Vec<_> =
            shard.values.extracted.iter().filter(|e| target.column(&e.column).is_some()).cloned().collect();
        if extracted.is_empty() {
            return Ok(Self {
                model: Cow::Borrowed(&shard.model),
                constants: Vec::new(),
                values: &shard.values,
            });
        }

        let (mut model, values) = append_extracted_columns(&shard.model, target, &extracted)
            .map_err(|error| Incomparable::Definitions(error.to_string()))?;
        // The constants are UTF-8, whatever the target stores.
        for column in &mut model.columns[shard.model.columns.len()..] {
            column.charset = None;
        }

        let text = |(value, extracted): (ExtractedValue, ExtractedColumn)| match value {
            ExtractedValue::Int(number) => number.to_string(),
            ExtractedValue::UInt(number) => number.to_string(),
            ExtractedValue::Text(_) | ExtractedValue::Enum(_) => extracted.value,
        };
        let constants = values.into_iter().zip(extracted).map(text).map(String::into_bytes).collect();
        Ok(Self { model: Cow::Owned(model), constants, values: &shard.values })
    }

    /// Returns the position of a column that is not excluded, trying the `usual` position first.
    fn find(&self, name: &str, usual: usize) -> Option<usize> {
        if self.values.is_excluded(name) {
            return None;
        }
        let is_in_place = self.model.columns.get(usual).is_some_and(|column| column.is_named(name));
        if is_in_place { Some(usual) } else { self.model.column_index(name) }
    }

    /// Returns the value of the column at `position`, if it is an extracted column.
    fn constant(&self, position: usize) -> Option<Vec<u8>> {
        let own_columns = self.model.columns.len() - self.constants.len();
        self.constants.get(position.checked_sub(own_columns)?).cloned()
    }
}

/// Returns whether the column at `position` is VIRTUAL and may have another value each time it is read.
fn is_non_deterministic(table: &TableModel, position: usize) -> bool {
    let Column { generated: Generated::Virtual, expression, .. } = &table.columns[position] else {
        return false;
    };
    let tokens = tokenize_or_empty(&expression.0, SqlMode::default());
    let varies = |token: &Token<'_>| match token.kind {
        // A generated column can only refer to earlier generated columns, so the recursion follows only those.
        TokenKind::QuotedIdent => {
            let input = token.identifier().and_then(|name| table.column_index(&name));
            input.is_some_and(|input| input < position && is_non_deterministic(table, input))
        }
        _ => token.is_punct('@') || NON_DETERMINISTIC_FUNCTIONS.iter().any(|name| token.is_word(name)),
    };
    tokens.iter().any(varies)
        || tokens.windows(3).any(|call| call[0].is_word("unix_timestamp") && call[2].is_punct(')'))
}
