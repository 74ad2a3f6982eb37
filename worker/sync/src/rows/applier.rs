//! Applies the row events of a transaction.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, EventHeader, RowsEvent, RowsKind, position_before};
use dm_schema::TableName;
use dm_target::TxnId;
use dm_worker_core::{
    context::SubtaskContext,
    guards::loops::LoopGuard,
    metrics::SubtaskSyncMetrics,
    online_load::{EventRouting, OnlineLoad, RowRouting},
    tables::{ReplicatedTable, SelectedImages, select_images},
    target_server::TargetCatalog,
    transaction::{SpooledEvent, SpooledRows, Transaction},
    verification,
};
use dm_worker_db::{
    failure::{Failure, TableFault},
    source::corrupt_event_failure,
};
use tracing::info;

use super::{
    batcher::check_applied_part,
    changes::{EncodedRows, TransactionChanges, row_write_failure},
    deferred::DeferredRows,
    overwrite::OverwritableTables,
    replay::ReplayMode,
    safe_mode::SafeMode,
};
use crate::{apply_state::ApplyState, target::with_detail};

/// Converts row events to SQL and adds them to the open batch.
pub(crate) struct RowApplier<'a> {
    context: &'a SubtaskContext,
    metrics: &'a SubtaskSyncMetrics,
    safe_mode: SafeMode,
    loops: LoopGuard<'a>,
    /// Whether the source's version logs cascades, and no event has contradicted that.
    expects_logged_cascades: bool,
    /// Set while [`Self::overwrite_rows`] runs.
    overwritable: Option<OverwritableTables>,
    /// The unfinished load, which decides which changes the target needs.
    pub load: Option<&'a dyn OnlineLoad>,
    pub deferred: Box<DeferredRows>,
}

impl<'a> RowApplier<'a> {
    pub(crate) fn new(
        context: &'a SubtaskContext,
        metrics: &'a SubtaskSyncMetrics,
        safe_mode: SafeMode,
    ) -> Self {
        Self {
            context,
            metrics,
            safe_mode,
            loops: LoopGuard::new(context),
            expects_logged_cascades: context.identity.logs_cascades(),
            overwritable: None,
            load: None,
            deferred: Box::new(DeferredRows::new(context)),
        }
    }

    pub(crate) fn safe_mode(&self) -> &SafeMode {
        &self.safe_mode
    }

    /// Returns the guard against replication loops.
    pub(crate) fn loop_guard(&self) -> &LoopGuard<'a> {
        &self.loops
    }

    /// Adds the row changes of a transaction to the open batch. A transaction that is too large for one batch
    /// is submitted in parts; parts that an earlier attempt has applied are skipped.
    pub(crate) async fn apply_rows(
        &mut self,
        state: &mut ApplyState<'_>,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        self.safe_mode.begin_transaction(transaction);
        self.metrics.rows.begin(txn);

        let mut changes = TransactionChanges::default();
        let applied_part = state.batcher_mut().applied_part(txn).cloned();
        let mut total_rows = 0;
        // A transaction that was spooled to disk does not fit into one request either.
        let mut is_split = transaction.events.is_on_disk();

        let mut events = transaction.events.read()?;
        while let Some(held) = events.next_event()? {
            let already_applied = applied_part.as_ref().is_some_and(|part| changes.ordinal < part.ordinal);
            match held {
                SpooledEvent::Rows(rows) => {
                    if state.batcher_mut().may_exceed_packet(&changes, rows.event.len()) {
                        is_split = true;
                        state.batcher_mut().submit_part(txn, &mut changes).await?;
                    }
                    for rows in as_applied(rows) {
                        let table = || TableName::new(rows.table.schema_lossy(), rows.table.table_lossy());
                        let converted = self
                            .convert_row_event(state, &rows, txn, transaction, &mut changes, already_applied)
                            .await;
                        total_rows += converted.map_err(|failure| match failure.tables {
                            Some(_) => failure,
                            None => failure.concerning(TableFault::Rows, vec![table()]),
                        })?;
                    }
                }
                SpooledEvent::Excluded(passed) => changes.count_discarded(&passed),
            }

            if already_applied
                && let Some(part) = &applied_part
                && changes.ordinal >= part.ordinal
            {
                check_applied_part(part, &changes)?;
            }
            if state.batcher_mut().exceeds_batch_size(&changes, is_split) {
                is_split = true;
                state.batcher_mut().check_max_allowed_packet(&changes)?;
                state.batcher_mut().submit_part(txn, &mut changes).await?;
            }
        }

        self.metrics.batch_rows.observe(total_rows as f64);
        state.batcher_mut().add_transaction(txn.clone(), &mut changes, total_rows).await?;
        if state.stage_changed_definitions().await {
            // The new definition may belong to a shard that the other sources do not know yet, so report the shards
            // again.
            state.publish_shards(self.context.status.shard_ddl())?;
        }
        Ok(())
    }

    /// Submits the events that the load has deferred. Returns early if the subtask stops.
    pub(crate) async fn apply_deferred(&mut self, state: &mut ApplyState<'_>) -> Result<(), Failure> {
        let Some((txn, transaction)) = self.deferred.take()? else { return Ok(()) };
        let mut events = transaction.events.read()?;
        while let Some(SpooledEvent::Rows(rows)) = events.next_event()?
            && !self.context.drain.is_cancelled()
        {
            let mut changes = TransactionChanges::default();
            self.convert_row_event(state, &rows, &txn, &transaction, &mut changes, false).await?;
            state.batcher_mut().add_deferred(&mut changes).await?;
            tokio::task::consume_budget().await;
        }
        state.flush().await
    }

    /// Applies a transaction like [`Self::apply_rows`], deletes the target rows that conflict with its rows, and
    /// waits for the commit.
    pub(crate) async fn overwrite_rows(
        &mut self,
        state: &mut ApplyState<'_>,
        txn: &TxnId,
        transaction: &Transaction,
    ) -> Result<(), Failure> {
        // The conflict tokens do not cover the deleted rows, so no other transaction may run concurrently.
        state.drain().await?;
        self.overwritable = Some(OverwritableTables::default());
        let result = self.apply_rows(state, txn, transaction).await;
        self.overwritable = None;
        result?;
        state.drain().await
    }

    /// Appends the rows of one event to `changes`, and returns their number. Rows that are filtered out or
    /// `already_applied` only advance the transaction's row count.
    async fn convert_row_event(
        &mut self,
        state: &mut ApplyState<'_>,
        held: &SpooledRows,
        txn: &TxnId,
        transaction: &Transaction,
        changes: &mut TransactionChanges,
        already_applied: bool,
    ) -> Result<u64, Failure> {
        let event_end = || describe_event_end(&transaction.end, &held.event);
        let rows = held.decode().map_err(|e| corrupt_event_failure(event_end(), e))?;
        let Some(replay) = self.safe_mode.replay_mode(&rows.table) else {
            // The load has already copied the result of these changes, possibly with a later definition.
            changes.skip_event(&rows);
            return Ok(0);
        };

        if rows.may_have_unlogged_cascades() {
            self.record_unlogged_cascades();
            if let Some(load) = self.load {
                load.before_cascading_rows(&rows.table, state.catalog()).await?;
            }
        }

        let is_deferred = self.load.is_some_and(|load| load.defers(&rows.table));
        if is_deferred {
            self.deferred.push(held, txn, transaction)?;
        }
        if is_deferred || self.load.is_some_and(|load| load.discards(&rows.table)) {
            changes.skip_event(&rows);
            return Ok(0);
        }

        changes.replay = replay;
        changes.resets_omitted = held.resets_omitted;

        if state.tables_mut().is_blocked_by_ddl(&rows.table)?
            && !is_ddl_ordering_disabled()
            && !state.online_log.admit(&rows)
        {
            info!(table = %rows.table.table_lossy(), "row changes are waiting for the running DDL on their table");
            state.wait_for_concurrent_ddl().await?;
        }

        let table = resolve_table(state, &rows, transaction, changes).await?;
        if let Some(table) = &table
            && table.filter.uses_current_time()
        {
            let at =
                EventHeader::parse(&held.event).map_err(|e| corrupt_event_failure(event_end(), e))?.timestamp;
            let zone = self.context.subtask.timezone.as_deref();
            table.filter.set_now(at, state.tables_mut().source_catalog().utc_offset_seconds(zone, at).await?);
        }

        let table = match table {
            Some(table) if !already_applied && !table.filter.skips_event(&rows, &table.source)? => table,
            table => {
                let count = changes.skip_event(&rows);
                if !already_applied {
                    self.record_filtered_event(state, &rows, table.as_deref(), count).await?;
                }
                return Ok(0);
            }
        };

        // Tell `changes` how to write this event's rows.
        if table.filter.condition().is_some() {
            let selected = Box::pin(select_images(&rows, &table, state.tables_mut().source_catalog())).await;
            changes.selections = selected.map_err(|f| with_detail(f, &event_end()))?;
        }
        if let Some(load) = self.load {
            changes.routings = Box::pin(route_rows(load, state, txn, changes, &rows, &table)).await?;
        }
        let origin = self.loops.check(&table.source, table.writer.target(), &transaction.marker)?;
        if changes.origins.is_empty() {
            changes.origins.extend(&transaction.marker.origins);
        }
        changes.origins.insert(origin);
        if table.writer.needs_offsets() {
            let target = &state.tables_mut().servers.target;
            let found = Box::pin(row_utc_offsets(&rows, &table, &changes.selections, target)).await;
            changes.offsets = found.map_err(|f| with_detail(f, &event_end()))?;
        }
        changes.protects_other_rows =
            replay != ReplayMode::Off && self.safe_mode.protects_other_rows(&table, state.catalog());
        changes.overwrites =
            self.overwritable.as_mut().is_some_and(|tables| tables.contains(&table, state.catalog()));

        let EncodedRows { written, filtered, unselected } =
            changes.encode_event(&rows, &table).map_err(|f| with_detail(f, &event_end()))?;

        if let Some(load) = self.load
            && !changes.window_rows.is_empty()
        {
            load.record_window_rows(&table.source, std::mem::take(&mut changes.window_rows));
        }
        if table.has_unchecked_columns && rows.columns_after.is_some() && written > 0 {
            Box::pin(state.tables_mut().record_unchecked_write(&table, written)).await?;
        }
        if filtered + unselected > 0 {
            self.context.status.sync.count_filtered(filtered + unselected);
        }
        if filtered > 0 {
            record_skipped_rows(self.context, &table, rows.kind).await?;
        }
        self.metrics.event_rows.observe(written as f64);
        self.metrics.rows.count_read(&table.source, table.writer.target(), rows.kind, written);
        Ok(written)
    }

    /// Notes in the status, once, that the source has not logged its cascades although its version can.
    fn record_unlogged_cascades(&mut self) {
        if self.expects_logged_cascades {
            self.expects_logged_cascades = false;
            self.context.status.guards.record_unlogged_cascades();
        }
    }

    /// Accounts for an event with `count` rows that the task's rules skip. `table` is `None` if it is not migrated.
    async fn record_filtered_event(
        &self,
        state: &mut ApplyState<'_>,
        rows: &RowsEvent<'_>,
        table: Option<&ReplicatedTable>,
        count: u64,
    ) -> Result<(), Failure> {
        if state.tables_mut().counts_as_filtered(&rows.table, table) {
            self.context.status.sync.count_filtered(count);
        }
        if let Some(table) = table {
            record_skipped_rows(self.context, table, rows.kind).await?;
        }
        Ok(())
    }
}

/// Returns the table of an event, or `None` if its rows are not replicated.
async fn resolve_table(
    state: &mut ApplyState<'_>,
    rows: &RowsEvent<'_>,
    transaction: &Transaction,
    changes: &mut TransactionChanges,
) -> Result<Option<Arc<ReplicatedTable>>, Failure> {
    let mut table = match state.tables_mut().cached_resolution(&rows.table) {
        Some(table) => table,
        None => state.tables_mut().resolve(&rows.table, &transaction.start).await?,
    };
    drain_after_token_switch(state, changes).await?;

    // Conflict tokens per key need the values of the keys, which a partial row image may lack.
    if let Some(known) = &table
        && !known.writer.has_key_columns(rows.columns_before.as_ref(), rows.columns_after.as_ref())
    {
        state.tables_mut().switch_to_table_token(known);
        drain_after_token_switch(state, changes).await?;
        table = state.tables_mut().resolve(&rows.table, &transaction.start).await?;
    }
    Ok(table)
}

/// Marks a table that an ignored DELETE makes an archive, so that replicated DDL does not destroy it.
async fn record_skipped_rows(
    context: &SubtaskContext,
    table: &ReplicatedTable,
    kind: RowsKind,
) -> Result<(), Failure> {
    if kind == RowsKind::Delete && table.filter.keeps_all_inserts() {
        Box::pin(verification::record_ignored_delete(context, table.writer.target())).await?;
    }
    Ok(())
}

/// Returns the load's decision on each row of an event, or an empty list if the target needs all of them.
async fn route_rows(
    load: &dyn OnlineLoad,
    state: &mut ApplyState<'_>,
    txn: &TxnId,
    changes: &mut TransactionChanges,
    rows: &RowsEvent<'_>,
    table: &ReplicatedTable,
) -> Result<Vec<RowRouting>, Failure> {
    let mut already_reset = Vec::new();
    loop {
        match load.filter_rows(rows, table, &already_reset).await? {
            EventRouting::Apply => return Ok(Vec::new()),
            EventRouting::Rows(routings) => return Ok(routings),
            EventRouting::Reset(tables, reason) => {
                // The transaction's earlier changes would otherwise arrive after the tables are emptied.
                if !changes.encoded.is_empty() {
                    state.batcher_mut().submit_part(txn, changes).await?;
                }
                state.drain().await?;
                load.reset(&tables, reason, state.catalog()).await?;
                already_reset.extend(tables);
            }
        }
    }
}

/// Preserves the order of changes after a target table has switched from per-key conflict tokens to a single token:
/// waits for the changes that carry the previous tokens, and adds the new token to `changes`.
async fn drain_after_token_switch(
    state: &mut ApplyState<'_>,
    changes: &mut TransactionChanges,
) -> Result<(), Failure> {
    let Some(drain) = state.tables_mut().take_token_switch() else { return Ok(()) };
    changes.add_token(drain.token);
    state.drain_table(drain.table).await
}

/// Returns whether a test switch stops a DDL statement and the rows of its tables from waiting for each other. The
/// switch is a negative control for the tests.
pub(crate) fn is_ddl_ordering_disabled() -> bool {
    #[cfg(feature = "test-switches")]
    return dm_worker_core::test_switches::disabled_guarantees().ddl_overtakes;
    #[cfg(not(feature = "test-switches"))]
    false
}

/// Returns the event itself, unless a test sabotages it.
fn as_applied(rows: SpooledRows) -> impl IntoIterator<Item = SpooledRows, IntoIter: Send> {
    #[cfg(feature = "test-switches")]
    return dm_worker_core::test_switches::sabotage_rows(rows);
    #[cfg(not(feature = "test-switches"))]
    [rows]
}

/// Formats the end position of an event for an error message. `end` is the end of its transaction.
fn describe_event_end(end: &BinlogPosition, event: &[u8]) -> String {
    // Fall back to the end of the transaction if the header has no position.
    let bits = EventHeader::parse(event).ok().and_then(|header| header.next_position());
    let pos = bits.map_or(end.pos, |bits| position_before(end.pos, bits));
    format!("in the event that ends at {}", BinlogPosition { file: end.file.clone(), pos }.text())
}

/// Returns the offset from UTC, in minutes, in which each row must be written for its generated columns to
/// get the source's values, or `None` for a row whose values no offset reproduces. It takes at most one round
/// trip to the target.
async fn row_utc_offsets(
    rows: &RowsEvent<'_>,
    table: &ReplicatedTable,
    selections: &[SelectedImages],
    target: &TargetCatalog,
) -> Result<Vec<Option<i16>>, Failure> {
    const MAX_QUERY_ROWS: usize = 200;
    let writer = &table.writer;

    let mut offsets = Vec::new();
    let mut unknown = Vec::new();
    let mut cursor = rows.cursor(&table.hints);
    while let Some(row) = cursor.advance().map_err(|error| row_write_failure(table, error.into()))? {
        // The target must not get the values of a row that the condition omits.
        if selections.get(offsets.len()).is_some_and(|selected| !selected.after) {
            offsets.push(Some(0));
            continue;
        }

        let before = row.before.as_deref().unwrap_or_default();
        let after = row.after.as_deref().unwrap_or_default();
        // An UPDATE's after image may omit what it does not change, so the before image supplies those values. A DELETE
        // has no after image, and needs no offset.
        let image: Vec<_> =
            after.iter().enumerate().map(|(i, value)| value.or_else(|| *before.get(i)?)).collect();
        let offset = writer.known_offset(&image);
        if offset.is_none() {
            let query_row = writer.offset_query_row(offsets.len(), &image);
            unknown.push(query_row.map_err(|error| row_write_failure(table, error))?);
        }
        offsets.push(offset);
    }

    if !unknown.is_empty() {
        let queries: Vec<String> =
            unknown.chunks(MAX_QUERY_ROWS).map(|rows| writer.offset_query(rows)).collect();
        let message =
            format!("cannot evaluate the generated columns of table {} on the target", writer.target());
        for (number, offset) in target.query_all::<(usize, Option<i16>)>(&message, &queries).await? {
            if let Some(slot) = offsets.get_mut(number) {
                *slot = offset;
            }
        }
    }
    Ok(offsets)
}
