//! Row changes to statements.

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

/// What an appended statement must do at the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expect {
    /// Rows that must be found (matched, not changed: ask with CLIENT_FOUND_ROWS) or inserted.
    pub rows: u64,
    /// The row is found by all its values, for want of a key: a miss must always stop the task.
    pub keyless: bool,
    /// How it has to be run; another number of warnings must stop the task.
    pub terms: Terms,
    /// How many rows are found says nothing: the change may have been applied before.
    pub any: bool,
}

/// Choices per table.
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
    /// Back-quoted name.
    pub(super) table: Vec<u8>,
    pub(super) columns: Vec<ColumnPlan>,
    /// Columns of the identity key, None for a table without one.
    pub(super) identity: Option<Vec<usize>>,
    /// Back-quoted name of the identity key.
    pub(super) index: Option<Vec<u8>>,
    /// Columns of all unique keys.
    pub(super) key_columns: Vec<usize>,
    pub(super) whole_row: bool,
    pub(super) strict_mode: StrictMode,
    pub(super) tokens: Tokens,
    pub(super) safe: SafeKeys,
    /// Values of the last columns, which only the target has.
    pub(super) added: Vec<Fixed>,
    /// What else holds of its rows where no key finds them.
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
    /// `source` is the definition that the row images have; `target` the one at the target, whose name, keys and
    /// charsets count. Where the target was made by the source's own DDL, `source.renamed(target_name)` will do.
    pub fn new(
        source: &TableModel,
        target: &TableModel,
        options: RowWriterOptions,
    ) -> Result<Self, WriteError> {
        Self::with_extracted(source, target, options, &[])
    }

    /// With columns that only the target has. Images have to be [`Self::extended`] by their values.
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

    /// The target has columns of its own that get the present time, see [`Self::set_time_zone`].
    pub fn has_own_times(&self) -> bool {
        !self.own_times.is_empty()
    }

    /// In which zone they get it: the target has to know its name.
    pub fn set_time_zone(&mut self, zone: &str) {
        self.own_times.set_zone(zone);
    }

    /// Makes changes of this table keep the `ON UPDATE CURRENT_TIMESTAMP` columns of `descendants`, the target's tables
    /// that its foreign key actions reach. See [`Self::preparations`].
    pub fn keep_child_timestamps(&mut self, descendants: &[TableModel]) {
        self.cascades = Cascades::of(descendants);
    }

    /// Columns whose values at the target may be others than the source's before an image says so; names in any case.
    pub fn distrust(&mut self, columns: &[String]) {
        let identity = self.identity.as_deref().unwrap_or_default();
        for (i, plan) in self.columns.iter_mut().enumerate() {
            plan.loose = !identity.contains(&i) && columns.iter().any(|c| c.eq_ignore_ascii_case(&plan.name));
        }
    }

    /// Without a key, rows are told from those of other shards also by the columns that only these have. Of the columns in `left` the
    /// shard had values once.
    pub fn tell_apart(&mut self, target: &TableModel, left: &[String]) {
        if !self.is_keyless() {
            return;
        }
        let known = |c: &Column| {
            self.columns.iter().any(|own| c.is_named(&own.name)) || left.iter().any(|name| c.is_named(name))
        };
        self.left_out = target.columns.iter().filter(|c| !known(c)).filter_map(is_left_out).collect();
    }

    /// Changes are ordered also by the unique keys that only the source's table has so far: another shard's worker may bring them to
    /// the target at any moment. To be said before anything else of the order.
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

    /// The source does not log character sets, and rows may be older than the definition: where the target's set is smaller, only what
    /// is the same in all of them is written. Says whether there is such a column.
    pub fn doubt_charsets(&mut self) -> bool {
        let narrow = self.columns.iter_mut().filter_map(|plan| plan.narrow.as_mut());
        // All of them: not only up to the first.
        narrow.map(|narrow| Arc::make_mut(narrow).doubt()).filter(|found| *found).count() > 0
    }

    /// Images need [`Self::extended`] before they are written.
    pub fn adds_columns(&self) -> bool {
        !self.added.is_empty()
    }

    /// The image with the values of the columns that only the target has.
    pub fn extended<'a>(&'a self, image: RowImage<'_, 'a>) -> Vec<Option<Value<'a>>> {
        image.iter().copied().chain(self.added.iter().map(|fixed| Some(fixed.value()))).collect()
    }

    /// Target table.
    pub fn target(&self) -> &TableName {
        &self.name
    }

    /// No key tells rows apart.
    pub fn is_keyless(&self) -> bool {
        self.identity.is_none()
    }

    /// Whether changes are ordered by their keys or by the table.
    pub fn token_mode(&self) -> &TokenMode {
        self.tokens.mode()
    }

    /// From now on every change of the table has one token: the table's own, or `shared` for tables that are joined by
    /// cascading foreign keys or feed one target table with different token modes. Drain first: key tokens
    /// given out before do not conflict with it.
    pub fn use_table_token(&mut self, reason: TableTokenReason, shared: Option<u64>) {
        self.tokens.use_table(reason, shared);
    }

    /// Breaks a promise, for a test.
    #[cfg(feature = "broken")]
    pub fn break_tokens(&mut self, broken: super::tokens::BrokenTokens) {
        self.tokens.break_promise(broken);
    }

    /// Appends any change as one statement.
    pub fn write(&self, out: &mut Vec<u8>, change: RowChange<'_, '_>) -> Result<Expect, WriteError> {
        let mut pieces = Pieces::default();
        let change = self.pieces(&mut pieces, change)?;
        Ok(self.statement(out, &pieces, &[change]))
    }

    /// `t (columns) VALUES `.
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

    /// A column that is written and that the image leaves out.
    pub(super) fn lacks(&self, image: RowImage<'_, '_>) -> Option<usize> {
        self.columns.iter().zip(image).position(|(plan, value)| !plan.generated && value.is_none())
    }

    pub(super) fn not_full(&self, column: usize) -> WriteError {
        WriteError::ImageNotFull { table: self.name.quoted(), column: self.columns[column].name.clone() }
    }

    /// A unique key needs the characters of this value, and its bytes are none.
    pub(super) fn no_text(&self, column: usize) -> WriteError {
        WriteError::Value {
            table: self.name.quoted(),
            column: self.columns[column].name.clone(),
            what: "its bytes are not valid in its character set".to_owned(),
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
