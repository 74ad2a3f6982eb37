//! Converts row changes to SQL statements.

use std::sync::Arc;

use dm_binlog::Value;

use super::cascades::Cascades;
use super::change::{RowChange, RowImage};
use super::coarse_keys::CoarseKeys;
use super::error::WriteError;
use super::extracted::{Fixed, extend};
use super::generated_check::GeneratedCheck;
use super::own_times::OwnTimes;
use super::pieces::Pieces;
use super::plan::{ColumnPlan, plans};
use super::safe_keys::SafeKeys;
use super::strict_mode::{StrictMode, Terms};
use super::tokens::{TableTokenReason, TokenMode, Tokens};
use super::zone_search::ZoneSearch;
use crate::filter::Extracted;
use crate::merge::is_left_out;
use crate::model::{Column, TableModel};
use crate::name::TableName;
use crate::quote::quote_identifier;

/// The expected result of a statement on the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expect {
    /// The number of rows that must be inserted or matched. Counting matched rows requires CLIENT_FOUND_ROWS.
    pub rows: u64,
    /// Whether the row is matched by all its values because the table has no key. A miss must then always
    /// stop the task.
    pub keyless: bool,
    /// How the statement must run. An unexpected warning count must stop the task.
    pub terms: Terms,
    /// Whether any row count is acceptable, because the change may already have been applied.
    pub any: bool,
}

/// The options of a [`RowWriter`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RowWriterOptions {
    /// Several source tables feed the target: UPDATE and DELETE match the whole before image.
    pub merged: bool,
}

/// Turns row changes of one source table into SQL text for one target table.
///
/// The text holds for sessions with `SET NAMES binary`, time zone +00:00 and a sql_mode without ANSI_QUOTES and
/// NO_BACKSLASH_ESCAPES. Statements are appended without a `;`.
#[derive(Debug, Clone)]
pub struct RowWriter {
    name: TableName,
    /// The quoted table name.
    pub(super) table: Vec<u8>,
    pub(super) columns: Vec<ColumnPlan>,
    /// The source positions of the identity key's columns, if the table has such a key.
    pub(super) identity: Option<Vec<usize>>,
    /// The quoted name of the identity key.
    pub(super) index: Option<Vec<u8>>,
    /// Columns of all unique keys.
    pub(super) key_columns: Vec<usize>,
    pub(super) whole_row: bool,
    pub(super) strict_mode: StrictMode,
    pub(super) tokens: Tokens,
    pub(super) safe: SafeKeys,
    /// The values of the extracted columns, which follow the source's columns.
    pub(super) added: Vec<Fixed>,
    /// Conditions that the columns of other shards have their defaults, for a table without a key.
    pub(super) left_out: Vec<String>,
    pub(super) own_times: OwnTimes,
    pub(super) coarse_keys: Option<CoarseKeys>,
    pub(super) cascades: Option<Cascades>,
    pub(super) zone_search: Option<Arc<ZoneSearch>>,
    pub(super) generated_check: Option<GeneratedCheck>,
    /// The offset from UTC, in minutes, of the session that has to run its statements.
    pub(super) offset: i16,
}

impl RowWriter {
    /// Creates a writer. `source` is the definition of the row images, and `target` determines the name, keys
    /// and character sets. If the target was created by the source's DDL, `source.renamed(target_name)` is
    /// sufficient.
    pub fn new(
        source: &TableModel,
        target: &TableModel,
        options: RowWriterOptions,
    ) -> Result<Self, WriteError> {
        Self::with_extracted(source, target, options, &[])
    }

    /// Creates a writer that also fills a route's extracted columns. Row images must first pass through
    /// [`Self::extend_image`].
    pub fn with_extracted(
        source: &TableModel,
        target: &TableModel,
        options: RowWriterOptions,
        extracted: &[Extracted],
    ) -> Result<Self, WriteError> {
        let (source, added) = extend(source, target, extracted)?;
        let source = &source;
        let columns = plans(source, target)?;
        let in_source = |i: usize| source.column_index(&target.columns[i].name);
        let identity = target.unique_keys().find_map(|key| {
            let columns = target.whole_columns(key)?.into_iter();
            let columns = columns.map(|i| if target.columns[i].nullable { None } else { in_source(i) });
            Some((key, columns.collect::<Option<Vec<_>>>()?))
        });
        let parts = target.unique_keys().flat_map(|key| &key.parts);
        let key_columns = parts.filter_map(|part| source.column_index(part.column.as_deref()?)).collect();
        let index = identity.as_ref().filter(|(key, _)| !key.name.is_empty());
        let index = index.map(|(key, _)| quote_identifier(&key.name).into_bytes());
        let identity = identity.map(|(_, columns)| columns);
        Ok(RowWriter {
            strict_mode: StrictMode::of(source, target, &columns),
            coarse_keys: CoarseKeys::of(source, target, &columns),
            cascades: None,
            zone_search: ZoneSearch::of(source, target, target, &columns).map(Arc::new),
            generated_check: GeneratedCheck::of(source, target),
            offset: 0,
            safe: SafeKeys::of(source, target),
            name: target.name.clone(),
            table: target.name.quoted().into_bytes(),
            columns,
            whole_row: options.merged || identity.is_none(),
            tokens: Tokens::new(source, target, identity.is_some()),
            identity,
            index,
            key_columns,
            added,
            left_out: Vec::new(),
            own_times: OwnTimes::of(source, target),
        })
    }

    /// Returns whether the target has additional DATETIME columns that are set to the current time. See
    /// [`Self::set_time_zone`].
    pub fn has_own_times(&self) -> bool {
        !self.own_times.is_empty()
    }

    /// Makes target-only DATETIME columns get the current time in `zone`, which the target must know.
    pub fn set_time_zone(&mut self, zone: &str) {
        self.own_times.set_zone(zone);
    }

    /// Makes changes of this table keep the `ON UPDATE CURRENT_TIMESTAMP` columns of `descendants`, the target's tables
    /// that its foreign key actions reach. See [`Self::preparations`].
    pub fn keep_child_timestamps(&mut self, descendants: &[TableModel]) {
        self.cascades = Cascades::of(descendants);
    }

    /// Marks the columns whose values on the target may differ from the source's. They are always written and
    /// never used to match rows. Names are case-insensitive, and identity key columns are ignored.
    pub fn distrust(&mut self, columns: &[String]) {
        let identity = self.identity.as_deref().unwrap_or_default();
        for (i, plan) in self.columns.iter_mut().enumerate() {
            plan.loose = !identity.contains(&i) && columns.iter().any(|c| c.eq_ignore_ascii_case(&plan.name));
        }
    }

    /// Keeps changes to a table without a key from matching the rows of other shards, by requiring defaults
    /// in the columns that this shard lacks. The `dropped` columns are exempt, because they still hold this
    /// shard's old values.
    pub fn tell_apart(&mut self, target: &TableModel, dropped: &[String]) {
        if !self.is_keyless() {
            return;
        }
        let known = |c: &Column| {
            self.columns.iter().any(|own| c.is_named(&own.name))
                || dropped.iter().any(|name| c.is_named(name))
        };
        self.left_out = target.columns.iter().filter(|c| !known(c)).filter_map(is_left_out).collect();
    }

    /// Also orders changes by the unique keys that only the source has so far, because another shard's worker
    /// may create them on the target at any time. This resets the token mode, so call it before
    /// [`Self::use_table_token`].
    pub fn expect_keys(
        &mut self,
        source: &TableModel,
        target: &TableModel,
        extracted: &[Extracted],
    ) -> Result<(), WriteError> {
        if self.identity.is_none() {
            return Ok(());
        }
        let (source, _) = extend(source, target, extracted)?;
        let target = target.expecting(&source);
        let parts = target.unique_keys().flat_map(|key| &key.parts);
        self.key_columns = parts.filter_map(|part| source.column_index(part.column.as_deref()?)).collect();
        self.tokens = Tokens::new(&source, &target, true);
        Ok(())
    }

    /// Accepts only ASCII in columns whose character set is smaller on the target, and returns whether there
    /// are any. Use this if the source does not log character sets, because rows may be older than the
    /// definition.
    pub fn doubt_charsets(&mut self) -> bool {
        let narrow = self.columns.iter_mut().filter_map(|plan| plan.narrow.as_mut());
        // Unlike `any`, `count` visits every column.
        narrow.map(|narrow| Arc::make_mut(narrow).doubt()).filter(|found| *found).count() > 0
    }

    /// Returns whether row images must pass through [`Self::extend_image`] before they are written.
    pub fn adds_columns(&self) -> bool {
        !self.added.is_empty()
    }

    /// Returns the image with the values of the extracted columns appended.
    pub fn extended<'a>(&'a self, image: RowImage<'_, 'a>) -> Vec<Option<Value<'a>>> {
        image.iter().copied().chain(self.added.iter().map(|fixed| Some(fixed.value()))).collect()
    }

    /// Returns the name of the target table.
    pub fn target(&self) -> &TableName {
        &self.name
    }

    /// Returns whether the table has no key that identifies its rows.
    pub fn is_keyless(&self) -> bool {
        self.identity.is_none()
    }

    /// Returns whether changes are ordered per key value or per table.
    pub fn token_mode(&self) -> &TokenMode {
        self.tokens.mode()
    }

    /// Gives all further changes one conflict token: the table's own, or `shared` for tables that are linked
    /// by cascading foreign keys or that feed one target table with different token modes. Drain pending
    /// changes first, because their key tokens do not conflict with it.
    pub fn use_table_token(&mut self, reason: TableTokenReason, shared: Option<u64>) {
        self.tokens.use_table(reason, shared);
    }

    /// Injects a deliberate fault into the conflict tokens, for tests.
    #[cfg(feature = "broken")]
    pub fn break_tokens(&mut self, broken: super::tokens::BrokenTokens) {
        self.tokens.break_promise(broken);
    }

    /// Appends the statement for one change and returns its expected result.
    pub fn write(&self, out: &mut Vec<u8>, change: RowChange<'_, '_>) -> Result<Expect, WriteError> {
        let mut fragments = Pieces::default();
        let change = self.pieces(&mut fragments, change)?;
        Ok(self.statement(out, &fragments, &[change]))
    }

    /// Appends `table (columns) VALUES ` for the included columns.
    pub(super) fn begin_insert(&self, out: &mut Vec<u8>, included: impl Fn(usize) -> bool) {
        out.extend_from_slice(&self.table);
        out.extend_from_slice(b" (");
        let mut comma = false;
        for (i, plan) in self.columns.iter().enumerate() {
            if plan.generated || !included(i) {
                continue;
            }
            if comma {
                out.push(b',');
            }
            comma = true;
            out.extend_from_slice(&plan.quoted);
        }
        for (name, _) in self.own_times.inserted() {
            if std::mem::replace(&mut comma, true) {
                out.push(b',');
            }
            out.extend_from_slice(name.as_bytes());
        }
        out.extend_from_slice(b") VALUES ");
    }

    /// Returns the position of the first non-generated column that the image omits.
    pub(super) fn lacks(&self, image: RowImage<'_, '_>) -> Option<usize> {
        self.columns.iter().zip(image).position(|(plan, value)| !plan.generated && value.is_none())
    }

    pub(super) fn not_full(&self, column: usize) -> WriteError {
        WriteError::ImageNotFull { table: self.name.quoted(), column: self.columns[column].name.clone() }
    }

    /// Returns the error for a key value that is invalid in its character set.
    pub(super) fn no_text(&self, column: usize) -> WriteError {
        WriteError::Value {
            table: self.name.quoted(),
            column: self.columns[column].name.clone(),
            reason: "the bytes are not valid in the column's character set".to_owned(),
        }
    }

    pub(super) fn check(&self, image: RowImage<'_, '_>) -> Result<(), WriteError> {
        if image.len() == self.columns.len() {
            return Ok(());
        }
        Err(WriteError::ColumnCount {
            table: self.name.quoted(),
            expected: self.columns.len(),
            got: image.len(),
        })
    }
}
