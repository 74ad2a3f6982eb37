//! Converts row changes to SQL statements.

use std::sync::Arc;

use dm_binlog::Value;

use super::{cascades::Cascades, fragments::SqlFragments, safe_keys::SafeModeKeys};
use crate::{
    model::{Column, Key, TableModel, initial_value::equals_default_condition},
    name::TableName,
    quote::quote_identifier,
    row::{
        change::{RowChange, RowImage},
        columns::{
            auto_datetimes::AutoDatetimes,
            extracted::{ExtractedValue, append_extracted_columns},
            plan::{ColumnPlan, plan_columns},
            strict_mode::{ExecutionMode, StrictModePolicy},
            value_rules::ValueRules,
        },
        conflicts::{
            foreign_key_order::ForeignKeyOrder,
            tokens::{ConflictTokens, TableTokenReason, TokenMode},
        },
        error::WriteError,
        generated_columns::{check::GeneratedCheck, zone_search::ZoneSearch},
        lookup::{coarse_keys::CoarseKeys, unique_keys::UniqueKey},
        statements::{key_list::KeyList, page_read_plan::PageReads, scan_lookup::KeylessScan},
    },
};

/// The expected result of a statement on the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpectedResult {
    /// The number of rows that must be inserted or matched. Counting matched rows requires CLIENT_FOUND_ROWS.
    pub rows: u64,
    /// Whether the row is matched by all its values because the table has no key. A miss must then always
    /// stop the task.
    pub keyless: bool,
    /// How the statement must run. An unexpected warning count must stop the task.
    pub mode: ExecutionMode,
    /// Whether any row count is acceptable, because the change may already have been applied.
    pub any_row_count: bool,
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
    shared_name: Arc<str>,
    /// The quoted table name.
    pub(crate) table: Vec<u8>,
    pub(crate) columns: Vec<ColumnPlan>,
    /// The source positions of the identity key's columns, if the table has such a key.
    pub(crate) identity: Option<Vec<usize>>,
    /// The quoted name of the identity key.
    pub(crate) index: Option<Vec<u8>>,
    /// Set if the identity key allows statements for hundreds of rows.
    pub(crate) key_list: Option<KeyList>,
    pub(crate) scan: Option<KeylessScan>,
    pub(crate) foreign_key_order: ForeignKeyOrder,
    pub(crate) page_reads: PageReads,
    pub(crate) keeps_source_order: bool,
    /// Columns of all unique keys.
    pub(crate) key_columns: Vec<usize>,
    pub(crate) unique_keys: Vec<UniqueKey>,
    pub(crate) matches_full_row: bool,
    pub(crate) strict_mode: StrictModePolicy,
    pub(crate) tokens: ConflictTokens,
    pub(crate) safe: SafeModeKeys,
    /// The values of the extracted columns, which follow the source's columns.
    pub(crate) extracted_values: Vec<ExtractedValue>,
    /// The positions of the excluded columns.
    pub(crate) excluded: Vec<usize>,
    /// The position and the labels of each ENUM column that is written as text.
    pub(crate) enum_labels: Vec<(usize, Vec<String>)>,
    /// Conditions that the columns of other shards have their defaults, for a table without a key.
    pub(crate) default_conditions: Vec<String>,
    pub(crate) auto_datetimes: AutoDatetimes,
    pub(crate) coarse_keys: Option<CoarseKeys>,
    pub(crate) cascades: Option<Cascades>,
    pub(crate) zone_search: Option<Arc<ZoneSearch>>,
    pub(crate) generated_check: Option<GeneratedCheck>,
    /// The offset from UTC, in minutes, of the session that has to run its statements.
    pub(crate) offset: i16,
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
        Self::with_rules(source, target, options, &ValueRules::default())
    }

    /// Creates a writer that applies the rules for the table's values. Row images must first pass through
    /// [`Self::convert_image`].
    pub fn with_rules(
        source: &TableModel,
        target: &TableModel,
        options: RowWriterOptions,
        rules: &ValueRules,
    ) -> Result<Self, WriteError> {
        let (source, extracted_values) = append_extracted_columns(source, target, &rules.extracted)?;
        let mut columns = plan_columns(&source, target, rules)?;
        let source = &rules.as_received(source, target);
        for plan in &mut columns {
            plan.respells_numbers = true;
        }
        let zone_search = ZoneSearch::for_table(source, target, target, &columns).map(Arc::new);

        let mut identity = None;
        let mut index = None;
        let mut key_list = None;
        if let Some((key, positions)) = find_identity_key(source, target) {
            if !key.name.is_empty() {
                index = Some(quote_identifier(&key.name).into_bytes());
            }
            // The checksum of a TIMESTAMP depends on the session's time zone. If that zone varies, only a single
            // integer key is listed, because it needs no checksum.
            key_list = KeyList::new(&columns, &positions, key.primary)
                .filter(|key| zone_search.is_none() || key.integer_column().is_some());
            identity = Some(positions);
        }

        Ok(RowWriter {
            strict_mode: StrictModePolicy::for_table(source, target, &columns),
            coarse_keys: CoarseKeys::detect(source, target, &columns),
            unique_keys: UniqueKey::for_table(source, target),
            cascades: None,
            zone_search,
            key_list,
            scan: None,
            foreign_key_order: ForeignKeyOrder::default(),
            page_reads: PageReads::for_table(source, target),
            keeps_source_order: false,
            generated_check: GeneratedCheck::for_table(source, target),
            offset: 0,
            safe: SafeModeKeys::for_table(source, target, options.merged),
            name: target.name.clone(),
            shared_name: target.name.quoted().into(),
            table: target.name.quoted().into_bytes(),
            excluded: (0..columns.len()).filter(|&i| columns[i].excluded).collect(),
            columns,
            matches_full_row: options.merged || identity.is_none(),
            tokens: ConflictTokens::new(source, target, identity.is_some()),
            identity,
            index,
            key_columns: unique_key_columns(source, target),
            extracted_values,
            enum_labels: Vec::new(),
            default_conditions: Vec::new(),
            auto_datetimes: AutoDatetimes::for_table(source, target),
        })
    }

    /// Returns whether the target has additional DATETIME columns that are set to the current time. See
    /// [`Self::set_time_zone`].
    pub fn has_auto_datetimes(&self) -> bool {
        !self.auto_datetimes.is_empty()
    }

    /// Makes statements look up each key, for a target that can end the scan of a key range after its first row.
    pub fn avoid_key_ranges(&mut self) {
        if let Some(key_list) = &mut self.key_list {
            key_list.may_scan = false;
        }
    }

    /// Makes target-only DATETIME columns get the current time in `zone`, which the target must know.
    pub fn set_time_zone(&mut self, zone: &str) {
        self.auto_datetimes.set_zone(zone);
    }

    /// Makes changes of this table keep the `ON UPDATE CURRENT_TIMESTAMP` columns of `descendants`, the target's tables
    /// that its foreign key actions reach. See [`Self::preparations`].
    pub fn keep_child_timestamps(&mut self, descendants: &[TableModel]) {
        self.cascades = Cascades::from_descendants(descendants);
    }

    /// Marks the columns whose values on the target may differ from the source's. They are always written and
    /// never used to match rows. Names are case-insensitive, and identity key columns are ignored.
    pub fn set_unreliable_columns(&mut self, columns: &[String]) {
        let identity = self.identity.as_deref().unwrap_or_default();
        for (i, plan) in self.columns.iter_mut().enumerate() {
            plan.unreliable =
                !identity.contains(&i) && columns.iter().any(|c| c.eq_ignore_ascii_case(&plan.name));
        }
    }

    /// Lets the shard continue while the target table has the columns and expressions of other shards. Call it after
    /// [`Self::set_unreliable_columns`].
    pub fn tolerate_other_shards(&mut self, source: &TableModel, target: &TableModel) {
        self.safe.has_other_shards = true;

        // The target gets a new expression only with the last shard, so until then it computes other values than this
        // shard and they cannot be verified. The table is outdated from the first shard's change on.
        let is_deferred = |(column, plan): (&Column, &ColumnPlan)| {
            plan.unreliable
                && target.column(&column.name).is_some_and(|other| other.has_other_expression(column))
        };
        if source.columns.iter().zip(&self.columns).any(is_deferred) {
            self.generated_check = None;
        }
    }

    /// Keeps changes to a table without a key from matching the rows of other shards, by requiring defaults
    /// in the columns that this shard lacks. The `dropped` columns are exempt, because they still hold this
    /// shard's old values.
    pub fn exclude_other_shards(&mut self, target: &TableModel, dropped: &[String]) {
        if !self.is_keyless() {
            return;
        }

        let known = |c: &Column| {
            self.columns.iter().any(|own| c.is_named(&own.name))
                || dropped.iter().any(|name| c.is_named(name))
        };
        self.default_conditions =
            target.columns.iter().filter(|c| !known(c)).filter_map(equals_default_condition).collect();
    }

    /// Also orders changes by the unique keys that only the source has so far, because another shard's worker
    /// may create them on the target at any time. This resets the token mode, so call it before
    /// [`Self::use_table_token`].
    pub fn anticipate_unique_keys(
        &mut self,
        source: &TableModel,
        target: &TableModel,
        rules: &ValueRules,
    ) -> Result<(), WriteError> {
        if self.identity.is_none() {
            return Ok(());
        }

        let (source, _) = append_extracted_columns(source, target, &rules.extracted)?;
        let source = rules.as_received(source, target);
        let target = target.with_unique_keys_of(&source);
        self.key_columns = unique_key_columns(&source, &target);
        self.tokens = ConflictTokens::new(&source, &target, true);
        Ok(())
    }

    /// Accepts only ASCII in columns whose character set is smaller on the target, and returns whether there
    /// are any. Use this if the source does not log character sets, because rows may be older than the
    /// definition.
    pub fn distrust_charsets(&mut self) -> bool {
        let mut has_smaller_charset = false;
        for plan in &mut self.columns {
            if let Some(check) = &mut plan.value_check {
                has_smaller_charset |= Arc::make_mut(check).distrust_charset();
            }
        }
        has_smaller_charset
    }

    /// Returns whether row images must pass through [`Self::convert_image`] before they are written.
    pub fn converts_images(&self) -> bool {
        !self.extracted_values.is_empty() || !self.enum_labels.is_empty() || !self.excluded.is_empty()
    }

    /// Returns the image with the values of the extracted columns appended, ENUM labels for text columns, and
    /// without the values of the excluded columns.
    pub fn convert_image<'a>(&'a self, image: RowImage<'_, 'a>) -> Vec<Option<Value<'a>>> {
        let extracted = self.extracted_values.iter().map(|fixed| Some(fixed.value()));
        let mut converted: Vec<_> = image.iter().copied().chain(extracted).collect();
        self.replace_enums(&mut converted);
        for &position in &self.excluded {
            if let Some(value) = converted.get_mut(position) {
                *value = None;
            }
        }
        converted
    }

    /// Returns the name of the target table.
    pub fn target(&self) -> &TableName {
        &self.name
    }

    /// Returns the quoted name of the target table, which is cheap to keep with each statement.
    pub fn shared_name(&self) -> Arc<str> {
        Arc::clone(&self.shared_name)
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
        self.tokens.use_table_token(reason, shared);
    }

    /// Injects a deliberate fault into the conflict tokens, for tests.
    #[cfg(feature = "broken")]
    pub fn break_tokens(&mut self, broken: crate::row::conflicts::tokens::BrokenTokens) {
        self.tokens.inject_fault(broken);
    }

    /// Appends the statement for one change and returns its expected result. The statements of
    /// [`Self::preparations`] and [`Self::generated_check`] are not included.
    pub fn write(&self, out: &mut Vec<u8>, change: RowChange<'_, '_>) -> Result<ExpectedResult, WriteError> {
        let mut fragments = SqlFragments::default();
        let change = self.encode(&mut fragments, change)?;
        Ok(self.push_statement(out, &fragments, &[change]))
    }

    /// Appends `table (columns) VALUES ` for the included columns.
    pub(crate) fn begin_insert(&self, out: &mut Vec<u8>, included: impl Fn(usize) -> bool) {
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
        for (name, _) in self.auto_datetimes.insert_values() {
            if comma {
                out.push(b',');
            }
            comma = true;
            out.extend_from_slice(name.as_bytes());
        }

        out.extend_from_slice(b") VALUES ");
    }

    /// Returns the position of the first non-generated column that the image omits.
    pub(crate) fn first_missing_column(&self, image: RowImage<'_, '_>) -> Option<usize> {
        self.columns.iter().zip(image).position(|(plan, value)| !plan.generated && value.is_none())
    }

    pub(crate) fn missing_column_error(&self, column: usize) -> WriteError {
        WriteError::ImageNotFull { table: self.name.quoted(), column: self.columns[column].name.clone() }
    }

    /// Returns the error for a key value that is invalid in its character set.
    pub(crate) fn invalid_text_error(&self, column: usize) -> WriteError {
        WriteError::Value {
            table: self.name.quoted(),
            column: self.columns[column].name.clone(),
            reason: "the bytes are not valid in the column's character set".to_owned(),
        }
    }

    pub(crate) fn check_column_count(&self, image: RowImage<'_, '_>) -> Result<(), WriteError> {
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

/// Returns the first unique key of the target that identifies a row, and the source positions of its columns. These
/// columns must be NOT NULL, and the source must have them.
fn find_identity_key<'t>(source: &TableModel, target: &'t TableModel) -> Option<(&'t Key, Vec<usize>)> {
    let source_position = |i: usize| {
        let column = &target.columns[i];
        if column.nullable { None } else { source.column_index(&column.name) }
    };
    target.unique_keys().find_map(|key| {
        let positions = target.full_key_columns(key)?.into_iter().map(source_position);
        Some((key, positions.collect::<Option<_>>()?))
    })
}

/// Returns the source positions of the columns in the target's unique keys.
fn unique_key_columns(source: &TableModel, target: &TableModel) -> Vec<usize> {
    let parts = target.unique_keys().flat_map(|key| &key.parts);
    parts.filter_map(|part| source.column_index(part.column.as_deref()?)).collect()
}
