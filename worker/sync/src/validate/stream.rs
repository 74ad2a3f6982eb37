//! Reads the binlog to learn which rows and columns have changed.
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, GtidSet, RowsEvent};
use dm_replication::StartAt;
use dm_schema::{RowFinder, TableName, ddl::DdlKind};
use dm_worker_core::{
    rules::Rules,
    stream::{BinlogFeed, BinlogReader},
    transaction::{Observed, SpooledEvent, Transaction, TransactionObserver, XaStep, Xid},
};
use dm_worker_db::{
    failure::Failure,
    source::{connect_binlog, corrupt_event_failure},
};

use super::{
    pending::{ChangeKind, RowChanged, RowId},
    tables::RowEventHandling,
    validator::Validator,
    watermark::Watermark,
};

const WATERMARK_INTERVAL: Duration = Duration::from_millis(200);
/// The number of changes that are recorded between two capacity checks.
const RECORD_BATCH_SIZE: usize = 256;
const CAPACITY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The changes of a prepared XA transaction, which are not visible yet.
struct PreparedChanges {
    changes: Vec<RowChanged>,
    mark: u64,
}

/// The validator's own binlog stream.
pub(super) struct ValidationStream<'a> {
    validator: &'a Validator<'a>,
    observer: TransactionObserver,
    gtids: Option<GtidSet>,
    prepared: HashMap<Xid, PreparedChanges>,
    /// When a transaction last advanced the watermark.
    last_watermark_at: Instant,
}

impl<'a> ValidationStream<'a> {
    pub(super) fn new(
        validator: &'a Validator<'a>,
        at: &StartAt,
        gtids: Option<GtidSet>,
    ) -> Result<Self, Failure> {
        let context = validator.context;
        Ok(Self {
            validator,
            observer: TransactionObserver::new(
                &context.process,
                &context.identity,
                Rules::new(&context.subtask)?,
                at,
            ),
            gtids,
            prepared: HashMap::new(),
            last_watermark_at: Instant::now(),
        })
    }

    /// Records the row changes in the binlog from `at` on, until a failure occurs.
    pub(super) async fn run(mut self, at: StartAt) -> Result<(), Failure> {
        let context = self.validator.context;
        let client = connect_binlog(&context.source, &context.identity, at).await?;
        let mut reader = BinlogReader::start(BinlogFeed::from_client(client));

        let failure = loop {
            let step = match reader.next().await {
                Ok(event) => self.handle_event(&event).await,
                Err(failure) => Err(failure),
            };
            if let Err(failure) = step {
                break failure;
            }
        };
        reader.stop().await;
        Err(failure)
    }

    async fn handle_event(&mut self, raw: &Bytes) -> Result<(), Failure> {
        match self.observer.push_event(raw)? {
            Observed::Heartbeat(position) => {
                self.advance_read_position(&position);
                if !self.observer.in_transaction() {
                    self.validator
                        .pending()
                        .advance_watermark(Watermark { position, gtids: self.gtids.clone() });
                }
            }
            Observed::Transaction(transaction) => self.handle_transaction(*transaction).await?,
            Observed::Other => {}
        }
        self.advance_read_position(self.observer.position());
        Ok(())
    }

    fn advance_read_position(&self, position: &BinlogPosition) {
        self.validator.read_position.send_if_modified(|read| {
            let further = *position > *read || !position.is_comparable_with(read);
            if further {
                read.clone_from(position);
            }
            further
        });
    }

    /// Records the row changes of a transaction, invalidates the tables that its DDL affects, and advances
    /// the watermark.
    async fn handle_transaction(&mut self, mut transaction: Transaction) -> Result<(), Failure> {
        let changes = self.row_changes(&transaction).await?;
        let end = &transaction.end;

        match ddl_scope(&transaction) {
            DdlScope::Nothing => {}
            DdlScope::Tables(names) => {
                let numbers = self.validator.tables.lock().await.invalidate(&names);
                self.validator.pending().touch_tables(Some(&numbers));
            }
            DdlScope::All => {
                self.validator.tables.lock().await.invalidate_all();
                self.validator.pending().touch_tables(None);
            }
        }
        if let Some(statement) = &transaction.ddl {
            self.validator.tables.lock().await.record_removals(&statement.statements);
        }

        match transaction.xa.take() {
            // The validator's position must not wait for a transaction that has nothing to validate.
            Some(XaStep::Prepare(_)) if changes.is_empty() => {}
            Some(XaStep::Prepare(xid)) => {
                let mark = self.validator.pending().pin_watermark();
                self.prepared.insert(xid, PreparedChanges { changes, mark });
            }
            Some(xa @ (XaStep::Commit(_) | XaStep::Rollback(_))) => {
                let prepared = self.prepared.remove(xa.xid());
                if matches!(xa, XaStep::Commit(_)) {
                    // The commit may include rows that were prepared before this stream started. They are unknown, so
                    // all pending rows count as changed.
                    self.validator.pending().touch_tables(None);
                    let rows = prepared.as_ref().map(|p| p.changes.clone()).unwrap_or_default();
                    self.record_changes(rows, end).await;
                }
                if let Some(prepared) = prepared {
                    self.validator.pending().unpin_watermark(prepared.mark);
                }
            }
            None => self.record_changes(changes, end).await,
        }

        if let (Some(set), Some(gtid)) = (&mut self.gtids, &transaction.gtid) {
            set.add(gtid);
        }
        if self.last_watermark_at.elapsed() >= WATERMARK_INTERVAL || self.validator.pending().len() == 0 {
            self.last_watermark_at = Instant::now();
            let mark = Watermark { position: transaction.end, gtids: self.gtids.clone() };
            self.validator.pending().advance_watermark(mark);
        }
        Ok(())
    }

    /// Returns the changes of a transaction that can be validated, and counts the others as skipped.
    async fn row_changes(&mut self, transaction: &Transaction) -> Result<Vec<RowChanged>, Failure> {
        let mut changes = Vec::new();
        let mut events = transaction.events.read()?;
        while let Some(held) = events.next_event()? {
            let SpooledEvent::Rows(held) = held else { continue };
            let rows = held.decode().map_err(|e| corrupt_event_failure(transaction.end.text(), e))?;
            let handling = self.validator.tables.lock().await.handling_for(&rows.table).await?;

            let before = changes.len();
            match handling {
                RowEventHandling::Track { table, finder } => {
                    let keyless = collect_row_changes(&rows, table, &finder, &mut changes)
                        .map_err(|e| corrupt_event_failure(transaction.end.text(), e))?;
                    if keyless > 0 {
                        let reason = "the row images lack the key";
                        self.validator.tables.lock().await.record_skipped(table, keyless, reason);
                    }
                }
                RowEventHandling::CountAsSkipped { table, reason } => {
                    self.validator.tables.lock().await.record_skipped(table, rows.count(), reason);
                }
                RowEventHandling::Ignore => {}
            }

            if changes.len() - before > 1000 {
                tokio::task::yield_now().await;
            }
        }
        Ok(changes)
    }

    /// Adds changes to the pending rows. If the set is full, waits while comparisons can still free capacity,
    /// and then skips the changes of rows that are not pending yet.
    async fn record_changes(&self, changes: Vec<RowChanged>, end: &BinlogPosition) {
        for batch in changes.chunks(RECORD_BATCH_SIZE) {
            while self.validator.is_full() && self.validator.pending().awaits_first_results() {
                tokio::time::sleep(CAPACITY_POLL_INTERVAL).await;
            }

            let full = self.validator.is_full();
            let mut skipped = Vec::new();
            {
                let mut pending = self.validator.pending();
                for change in batch.iter().cloned() {
                    let table = change.row.table;
                    if !full {
                        pending.record(change, end);
                    } else if !pending.record_if_pending(change, end) {
                        skipped.push(table);
                    }
                }
            }

            for table in skipped {
                let reason = "too many rows differ, so the limit of pending rows is reached \
                     (max-pending-row-count, max-pending-row-size)";
                self.validator.tables.lock().await.record_skipped(table, 1, reason);
            }
        }
    }
}

/// The tables that a transaction may have changed without row events.
enum DdlScope {
    Nothing,
    Tables(Vec<TableName>),
    All,
}

/// Returns the tables that a transaction's statement affects. An unparsed or database-wide statement may
/// affect all.
fn ddl_scope(transaction: &Transaction) -> DdlScope {
    if transaction.has_deferred_failure() {
        return DdlScope::All;
    }
    let Some(statement) = &transaction.ddl else { return DdlScope::Nothing };

    let mut names = Vec::new();
    for statement in &statement.statements {
        match statement.kind {
            DdlKind::Skip(_) => {}
            kind if kind.is_ddl() && !statement.tables.iter().any(TableName::is_schema) => {
                names.extend(statement.tables.iter().cloned());
            }
            _ => return DdlScope::All,
        }
    }
    if names.is_empty() { DdlScope::Nothing } else { DdlScope::Tables(names) }
}

/// Appends the changes of a row event to `changes`, and returns how many were skipped because their image
/// lacks the key.
pub(super) fn collect_row_changes(
    rows: &RowsEvent<'_>,
    table: u32,
    finder: &RowFinder,
    changes: &mut Vec<RowChanged>,
) -> Result<u64, dm_binlog::DecodeError> {
    let mut keyless = 0;
    let mut cursor = rows.cursor(finder.hints());
    while let Some(row) = cursor.advance()? {
        let before = row.before.as_deref();
        let after = row.after.as_deref();
        let mut push = |image, rest, kind, touched| {
            let mut condition = Vec::new();
            match finder.push_condition(&mut condition, image, rest) {
                Ok(()) => changes.push(RowChanged {
                    row: RowId { table, condition: condition.into() },
                    kind,
                    touched,
                }),
                Err(_) => keyless += 1,
            }
        };

        match (before, after) {
            (Some(before), Some(after)) if finder.changes_key(before, after) => {
                push(before, None, ChangeKind::Delete, !0);
                push(after, Some(before), ChangeKind::Insert, !0);
            }
            (Some(before), Some(after)) => {
                push(before, None, ChangeKind::Update, finder.changed_columns(before, after));
            }
            (Some(before), None) => push(before, None, ChangeKind::Delete, !0),
            (None, Some(after)) => push(after, None, ChangeKind::Insert, !0),
            (None, None) => {}
        }
    }
    Ok(keyless)
}
