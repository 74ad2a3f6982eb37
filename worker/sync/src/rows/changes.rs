//! Converts the row images of one transaction to SQL fragments and conflict tokens.
use std::{collections::BTreeSet, ops::Range, sync::Arc};

use dm_binlog::{DecodeError, RowsEvent, RowsKind, TableMap};
use dm_proto::error::Code;
use dm_schema::{EncodedChange, OrderRule, RowChange, RowImage, RowKind, SqlFragments, WriteError};
use dm_target::Batch;
use dm_worker_core::{
    checkpoint::reload_table_steps,
    guards::loops::Origin,
    online_load::{RowRouting, WindowRow},
    tables::{ReplicatedTable, SelectedImages, tracked_definition_advice, unwritable_value_error},
    transaction::ExcludedRows,
};
use dm_worker_db::{failure::Failure, source::corrupt_event_failure};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{merge::Merger, replay::ReplayMode};

/// One row change as SQL fragments.
pub(crate) struct TableChange {
    pub table: Arc<ReplicatedTable>,
    pub change: EncodedChange,
    /// Indices into [`TransactionChanges::tokens`] and [`TransactionChanges::rules`].
    pub tokens: Range<usize>,
    pub rules: Range<usize>,
    /// Whether the source may have run foreign key actions for this change without logging them.
    pub cascades: bool,
}

/// The numbers of an event's rows that were encoded, and that were skipped.
#[derive(Default)]
pub(crate) struct EncodedRows {
    pub written: u64,
    /// The rows that an expression filter has skipped.
    pub filtered: u64,
    /// The changes of which no image matches the table's row condition.
    pub unselected: u64,
}

/// A copy of a table that writes its rows with an offset from UTC.
struct ZonedTable {
    original: Arc<ReplicatedTable>,
    copy: Arc<ReplicatedTable>,
}

/// The changes of one transaction, or of one part, before they are added to a batch.
#[derive(Default)]
pub(crate) struct TransactionChanges {
    pub fragments: SqlFragments,
    pub encoded: Vec<TableChange>,
    pub tokens: Vec<u64>,
    pub rules: Vec<OrderRule>,
    /// Whether a change has to search a table without a key.
    pub has_scans: bool,
    /// The conflict tokens of the change that is being encoded.
    current_tokens: Vec<u64>,
    /// Conflict tokens that apply to all of the changes.
    pub(super) extra_tokens: Vec<u64>,
    /// The tables from which the changes were read, here and earlier in a chain of tasks.
    pub origins: BTreeSet<Origin>,
    /// For each row of the next event, the offset from UTC in which it is written. Empty if the table needs none.
    pub(super) offsets: Vec<Option<i16>>,
    /// The load's decision on each row of the next event. Empty if the target needs all rows.
    pub(super) routings: Vec<RowRouting>,
    /// The images of each row of the next event that match the row condition. Empty if the table has none.
    pub(super) selections: Vec<SelectedImages>,
    /// The rows of the last event that the load has asked for.
    pub(super) window_rows: Vec<WindowRow>,
    /// Tables, and their copies that write with an offset. Changes merge only within one copy.
    zoned: Vec<ZonedTable>,
    pub rows: u64,
    bytes: usize,
    /// Whether the next changes may have been applied before.
    pub(super) replay: ReplayMode,
    /// The next event resets the columns that its after images omit to their defaults.
    pub(super) resets_omitted: bool,
    /// The source has logged the referential actions of the current event.
    logs_cascades: bool,
    /// The next changes delete the target rows that they conflict with.
    pub(super) overwrites: bool,
    /// Whether safe mode must not remove a row of another writer through a second unique key.
    pub protects_other_rows: bool,
    /// The number of row changes so far, before filtering. With `checksum`, it identifies the end of a part.
    pub ordinal: u64,
    pub checksum: u64,
}

/// The approximate size of the keywords and the row count check of a single-row statement.
const STATEMENT_OVERHEAD_BYTES: usize = 160;

impl TransactionChanges {
    /// Adds a conflict token that also orders the changes encoded so far.
    pub(crate) fn add_token(&mut self, token: u64) {
        self.extra_tokens.push(token);
    }

    /// Returns an upper bound of the size of the changes as SQL, in bytes.
    pub(crate) fn sql_bytes(&self) -> usize {
        self.bytes
    }

    /// Resets the tokens, the rules and the counts after the changes have been moved into a batch.
    pub(crate) fn reset_after_move(&mut self) {
        self.tokens.clear();
        self.rules.clear();
        self.has_scans = false;
        self.bytes = 0;
        self.rows = 0;
    }

    /// Counts the rows of an event that is filtered out or already applied, and returns their number.
    pub(crate) fn skip_event(&mut self, rows: &RowsEvent<'_>) -> u64 {
        let count = rows.count();
        self.count_event(rows, count);
        count
    }

    /// Counts the rows of an event that the assembler has discarded.
    pub(crate) fn count_discarded(&mut self, passed: &ExcludedRows) {
        self.count_rows(passed.kind, &passed.table, passed.rows);
    }

    /// Encodes an event's rows as SQL.
    pub(crate) fn encode_event(
        &mut self,
        rows: &RowsEvent<'_>,
        table: &Arc<ReplicatedTable>,
    ) -> Result<EncodedRows, Failure> {
        self.replay.check_table(table)?;
        self.logs_cascades = rows.logs_cascades();

        let rows_before = self.rows;
        let routed = self.routings.len() as u64;
        let mut counts = self.encode_rows(rows, table)?;
        counts.written = self.rows - rows_before;

        // Filtered rows count too, so that a part is still recognised after the filters have changed.
        self.count_event(rows, routed.max(counts.written + counts.filtered + counts.unselected));
        Ok(counts)
    }

    /// Decodes, filters and encodes each row of an event. Returns the numbers of the skipped rows.
    fn encode_rows(
        &mut self,
        rows: &RowsEvent<'_>,
        table: &Arc<ReplicatedTable>,
    ) -> Result<EncodedRows, Failure> {
        let mut skipped = EncodedRows::default();
        let mut cursor = rows.cursor(&table.hints);
        let mut offsets = std::mem::take(&mut self.offsets).into_iter();
        let mut routings = std::mem::take(&mut self.routings).into_iter();
        let mut selections = std::mem::take(&mut self.selections).into_iter();

        while let Some(row) = cursor.advance().map_err(|error| row_decode_failure(table, error))? {
            let offset = offsets.next().unwrap_or(Some(0));
            let routing = routings.next();
            let selected = selections.next().unwrap_or(SelectedImages::BOTH);
            let before = row.before.as_deref();
            let after = row.after.as_deref();
            let Some(change) = change_from_images(before, after) else { continue };

            if table.filter.skips_row(change, &table.source)? {
                skipped.filtered += 1;
                continue;
            }

            // A row that only stops matching the condition still exists, so its deletion triggers no foreign key action.
            let may_cascade = rows.may_have_unlogged_cascades() && (selected.after || after.is_none());
            let (before, after) = selected.of(before, after);
            if before.is_none() && after.is_none() {
                skipped.unselected += 1;
            }

            let zoned;
            let table = match offset {
                Some(0) => table,
                Some(minutes) => {
                    zoned = self.table_with_offset(table, minutes);
                    &zoned
                }
                None => {
                    let error = table.writer.no_offset_error(after.unwrap_or_default());
                    return Err(row_write_failure(table, error));
                }
            };

            let cascades = may_cascade && table.triggers_cascade(change);
            let written = match routing {
                Some(routing) => self.encode_routed(routing, before, after, table, cascades),
                None => self.encode_images(before, after, table, cascades),
            };
            written.map_err(|error| row_write_failure(table, error))?;
        }
        Ok(skipped)
    }

    /// Encodes the part of a change that concerns copied rows, and keeps the images that the load needs.
    fn encode_routed(
        &mut self,
        routing: RowRouting,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
        table: &Arc<ReplicatedTable>,
        cascades: bool,
    ) -> Result<(), WriteError> {
        let replay = if routing.replaces { ReplayMode::Requested } else { self.replay };

        if let Some(key) = routing.window_before {
            self.window_rows.push((key, None));
        }
        if let Some(key) = routing.window_after
            && after.is_some()
        {
            let mut insert = Self { replay, ..Self::default() };
            let insert_cascades = false;
            insert.encode_images(None, after, table, insert_cascades)?;
            let mut merger = Merger::default();
            merger.add_changes(&mut insert, 0);
            let mut batch = Batch::new();
            let strict = false;
            merger.move_into(&mut batch, strict);
            self.window_rows.push((key, Some(batch)));
        }

        // A row that only leaves the copied ranges still exists, so its deletion triggers no foreign key action.
        let cascades = cascades && routing.needs_after == after.is_some();
        let before = if routing.has_before { before } else { None };
        let after = if routing.needs_after { after } else { None };

        let usual = std::mem::replace(&mut self.replay, replay);
        let encoded = self.encode_images(before, after, table, cascades);
        self.replay = usual;
        encoded
    }

    /// Encodes the change between two images, with the columns that the table's route adds.
    fn encode_images(
        &mut self,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
        table: &Arc<ReplicatedTable>,
        cascades: bool,
    ) -> Result<(), WriteError> {
        if !table.writer.converts_images() {
            return change_from_images(before, after)
                .map_or(Ok(()), |change| self.encode_change(change, table, cascades));
        }

        let before = before.map(|image| table.writer.convert_image(image));
        let after = after.map(|image| table.writer.convert_image(image));
        change_from_images(before.as_deref(), after.as_deref())
            .map_or(Ok(()), |change| self.encode_change(change, table, cascades))
    }

    /// Returns a cached copy of a table whose rows are written in a time zone `minutes` ahead of UTC.
    fn table_with_offset(&mut self, table: &Arc<ReplicatedTable>, minutes: i16) -> Arc<ReplicatedTable> {
        let is_wanted = |zoned: &&ZonedTable| {
            Arc::ptr_eq(&zoned.original, table) && zoned.copy.writer.offset() == minutes
        };
        if let Some(zoned) = self.zoned.iter().find(is_wanted) {
            return Arc::clone(&zoned.copy);
        }

        let zoned = Arc::new(ReplicatedTable {
            writer: table.writer.with_offset(minutes),
            ..ReplicatedTable::clone(table)
        });
        self.zoned.push(ZonedTable { original: Arc::clone(table), copy: Arc::clone(&zoned) });
        zoned
    }

    /// Encodes one row change with its conflict tokens. `cascades` means that the target must run the foreign
    /// key actions, as the source has.
    pub(crate) fn encode_change(
        &mut self,
        change: RowChange<'_, '_>,
        table: &Arc<ReplicatedTable>,
        cascades: bool,
    ) -> Result<(), WriteError> {
        // Use a separate list: appending to the shared one would omit a token that the previous change also
        // has.
        self.current_tokens.clear();
        table.writer.conflict_tokens(change, &mut self.current_tokens)?;
        self.rows += 1;

        if self.replay.rewrites(table, change) {
            return self.encode_idempotent(change, table, cascades);
        }

        let mut encoded = if self.resets_omitted {
            table.writer.encode_resetting_omitted(&mut self.fragments, change)?
        } else {
            table.writer.encode(&mut self.fragments, change)?
        };
        if self.overwrites {
            let conflicts = table.writer.key_conflicts(change, self.resets_omitted)?;
            table.writer.overwrite_conflicts(&mut self.fragments, &mut encoded, &conflicts);
        }
        self.push(table, change, encoded, cascades);
        Ok(())
    }

    /// Encodes a row change for safe mode, so that applying it twice has the same result as applying it once.
    /// `cascades` is true if the source may have run foreign key actions without logging them.
    fn encode_idempotent(
        &mut self,
        change: RowChange<'_, '_>,
        table: &Arc<ReplicatedTable>,
        cascades: bool,
    ) -> Result<(), WriteError> {
        let (deleted, inserted) = match change {
            RowChange::Insert { after } => (None, Some(after)),
            RowChange::Delete { before } => (Some(before), None),
            RowChange::Update { before, after }
                if table.cascades
                    && !self.logs_cascades
                    && !table.writer.same_keys(before, after)
                    && (!table.foreign_key_checks || table.triggers_cascade(change)) =>
            {
                return Err(WriteError::CascadingKey { table: table.writer.target().quoted() });
            }
            RowChange::Update { before, after } if table.writer.same_unique_keys(before, after) => {
                (None, Some(after))
            }
            RowChange::Update { before, after } => (Some(before), Some(after)),
        };

        if let Some(before) = deleted {
            let encoded = table.writer.encode_replay(&mut self.fragments, RowChange::Delete { before })?;
            // Foreign key actions must not run if a new row replaces the deleted one.
            self.push(table, change, encoded, cascades && inserted.is_none());
        }

        let Some(after) = inserted else { return Ok(()) };
        if self.protects_other_rows {
            for encoded in table.writer.encode_replay_by_identity(&mut self.fragments, after)? {
                self.push(table, change, encoded, false);
            }
        } else {
            let encoded = table.writer.encode_replay(&mut self.fragments, RowChange::Insert { after })?;
            self.push(table, change, encoded, false);
        }
        Ok(())
    }

    /// Appends an encoded change with the current conflict tokens.
    fn push(
        &mut self,
        table: &Arc<ReplicatedTable>,
        row: RowChange<'_, '_>,
        mut change: EncodedChange,
        cascades: bool,
    ) {
        let cascades = cascades && change.kind != RowKind::Insert;
        let first_token = self.tokens.len();
        let first_rule = self.rules.len();
        table.writer.order_within_batch(
            &self.fragments,
            (row, &mut change),
            cascades,
            &mut self.current_tokens,
            &mut self.rules,
        );

        self.tokens.extend_from_slice(&self.current_tokens);
        self.bytes += change.bytes() + STATEMENT_OVERHEAD_BYTES;
        self.has_scans |= table.writer.is_keyless() && change.kind != RowKind::Insert;
        self.encoded.push(TableChange {
            table: Arc::clone(table),
            change,
            tokens: first_token..self.tokens.len(),
            rules: first_rule..self.rules.len(),
            cascades,
        });
    }

    /// Adds `count` rows of an event to the transaction's row count and checksum.
    fn count_event(&mut self, rows: &RowsEvent<'_>, count: u64) {
        self.count_rows(rows.kind, &rows.table, count);
    }

    /// Advances the transaction's row count, and mixes the event's kind, table and size into the checksum.
    fn count_rows(&mut self, kind: RowsKind, table: &TableMap, count: u64) {
        self.ordinal += count;
        let kind = kind as u64;
        let seed = self.checksum ^ kind.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ count.rotate_left(17);
        self.checksum = xxh3_64_with_seed(&table.table, seed) ^ xxh3_64_with_seed(&table.schema, seed);
    }
}

/// Returns an insert, update or delete, depending on which row images are present.
pub(crate) fn change_from_images<'r, 'v>(
    before: Option<RowImage<'r, 'v>>,
    after: Option<RowImage<'r, 'v>>,
) -> Option<RowChange<'r, 'v>> {
    match (before, after) {
        (Some(before), Some(after)) => Some(RowChange::Update { before, after }),
        (Some(before), None) => Some(RowChange::Delete { before }),
        (None, Some(after)) => Some(RowChange::Insert { after }),
        (None, None) => None,
    }
}

/// Converts an error in encoding a row of `table` to a failure of the subtask.
pub(crate) fn row_write_failure(table: &ReplicatedTable, error: WriteError) -> Failure {
    match error {
        WriteError::Decode(error) => row_decode_failure(table, error),
        error @ WriteError::DoesNotFit(_) => unwritable_value_error(
            &table.source,
            table.writer.target(),
            error,
            table.charset_advice.as_deref(),
        ),
        WriteError::ImageNotFull { .. } => Failure::new(
            Code::RowImageIncomplete,
            format!(
                "cannot apply a row change of table {}: the binlog does not contain the full row image",
                table.source
            ),
        )
        .workaround(
            "Set `binlog_row_image=FULL` on the source, including in sessions that are already open. This \
             affects only later transactions, so skip this transaction with `binlog skip`, then run \
             `dmctl diff --repair` to write its changes.",
        )
        .cause(error),
        WriteError::TargetColumnOnly { .. } | WriteError::CascadingKey { .. } => Failure::new(
            Code::ReplayNotPossible,
            format!(
                "cannot safely replay changes of table {} that may already have been applied",
                table.source
            ),
        )
        .workaround(format!(
            "If the task file sets `safe-mode: true`, remove it and restart the task. If the task \
             started from a checkpoint of DM, stop it here, resume it in DM, and stop it there while \
             it is running, so that DM writes an exact checkpoint. Otherwise {}.",
            reload_table_steps(&table.source)
        ))
        .cause(error),
        other => Failure::new(
            Code::ColumnCountMismatch,
            format!("a row event does not match the source or target definition of table {}", table.source),
        )
        .workaround(tracked_definition_advice(&table.source))
        .cause(other),
    }
}

/// Builds the failure for a corrupt row image of `table`.
fn row_decode_failure(table: &ReplicatedTable, error: DecodeError) -> Failure {
    corrupt_event_failure(format!("rows of {}", table.source), error)
}
