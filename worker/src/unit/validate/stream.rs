//! Reads the binlog to learn which rows and columns have changed.
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, Decoder, Event, GtidSet, RowsEvent};
use dm_replication::StartAt;
use dm_schema::{RowFinder, TableName, ddl::DdlKind};

use super::{
    pending::{ChangeKind, RowChanged, RowId},
    tables::Answer,
    transactions::assembler,
    validator::Validator,
    watermark::Watermark,
};
use crate::{
    failure::Failure,
    source::{connect_binlog, damaged},
    stream::{Feed, Reader},
    transaction::{
        Transaction,
        assembler::Assembler,
        operators::is_of_one_event,
        spool::Held,
        xid::{Xa, Xid},
    },
};

const MARK_EVERY: Duration = Duration::from_millis(200);
/// The number of changes that are recorded between two capacity checks.
const AT_ONCE: usize = 256;
const ROOM_EVERY: Duration = Duration::from_millis(50);

/// The changes of a prepared XA transaction, which are not visible yet.
struct Prepared {
    changes: Vec<RowChanged>,
    mark: u64,
}

/// The validator's own binlog stream.
pub(super) struct Stream<'a> {
    validator: &'a Validator<'a>,
    decoder: Decoder,
    assembler: Assembler,
    gtids: Option<GtidSet>,
    prepared: HashMap<Xid, Prepared>,
    marked: Instant,
}

impl<'a> Stream<'a> {
    pub fn new(validator: &'a Validator<'a>, at: &StartAt, gtids: Option<GtidSet>) -> Result<Self, Failure> {
        let context = validator.context;
        let flavor = context.identity.flavor;
        let begin = match at {
            StartAt::Position(position) => position.clone(),
            StartAt::Gtid(_) => BinlogPosition::new("", 4),
        };
        Ok(Self {
            validator,
            decoder: Decoder::new(flavor),
            assembler: assembler(context, begin)?,
            gtids,
            prepared: HashMap::new(),
            marked: Instant::now(),
        })
    }

    /// Records the row changes in the binlog from `at` on, until a failure occurs.
    pub async fn run(mut self, at: StartAt) -> Result<(), Failure> {
        let context = self.validator.context;
        let client = connect_binlog(&context.source, &context.identity, at).await?;
        let mut reader = Reader::start(Feed::of(client));
        let failure = loop {
            let step = match reader.next().await {
                Ok(event) => self.event(&event).await,
                Err(failure) => Err(failure),
            };
            if let Err(failure) = step {
                break failure;
            }
        };
        reader.stop().await;
        Err(failure)
    }

    async fn event(&mut self, raw: &Bytes) -> Result<(), Failure> {
        let (header, event) =
            self.decoder.decode(raw).map_err(|e| damaged(self.assembler.position().text(), e))?;
        if let Event::Heartbeat(file) = &event {
            // The heartbeat's position also covers the transactions that the source has omitted.
            let position = BinlogPosition::new(String::from_utf8_lossy(file), header.log_pos.into());
            self.reached(&position);
            if !self.assembler.is_open() {
                self.validator.pending().mark(Watermark { position, gtids: self.gtids.clone() });
            }
            return Ok(());
        }
        let finished = match self.assembler.step(&mut self.decoder, &header, &event, raw) {
            // The sync unit stops at this event, or the user has skipped it. The validator needs only the
            // transaction's end.
            Err(failure) if is_of_one_event(&failure) => {
                self.assembler.skip_applied(failure, &header, &event)?
            }
            step => step?,
        };
        if let Some(transaction) = finished {
            self.transaction(transaction).await?;
        }
        let position = self.assembler.position().clone();
        self.reached(&position);
        Ok(())
    }

    fn reached(&self, position: &BinlogPosition) {
        self.validator.read.send_if_modified(|read| {
            let further = *position > *read;
            if further {
                read.clone_from(position);
            }
            further
        });
    }

    /// Records the row changes of a transaction, invalidates the tables that its DDL affects, and advances
    /// the watermark.
    async fn transaction(&mut self, mut transaction: Transaction) -> Result<(), Failure> {
        let changes = self.changes(&transaction).await?;
        let end = &transaction.end;
        match reach(&transaction) {
            Reach::Nothing => {}
            Reach::Tables(names) => {
                let numbers = self.validator.tables.lock().await.forget(&names);
                self.validator.pending().touch(Some(&numbers));
            }
            Reach::All => {
                self.validator.tables.lock().await.forget_all();
                self.validator.pending().touch(None);
            }
        }
        match transaction.xa.take() {
            Some(Xa::Prepare(xid)) => {
                let mark = self.validator.pending().hold_mark();
                self.prepared.insert(xid, Prepared { changes, mark });
            }
            Some(xa @ (Xa::Commit(_) | Xa::Rollback(_))) => {
                let (Xa::Commit(xid) | Xa::Rollback(xid) | Xa::Prepare(xid)) = &xa;
                let prepared = self.prepared.remove(xid);
                if matches!(xa, Xa::Commit(_)) {
                    // The commit may include rows that were prepared before this stream started.
                    self.validator.pending().touch(None);
                    let rows = prepared.as_ref().map(|p| p.changes.clone()).unwrap_or_default();
                    self.note(rows, end).await;
                }
                if let Some(prepared) = prepared {
                    self.validator.pending().release_mark(prepared.mark);
                }
            }
            None => self.note(changes, end).await,
        }
        if let (Some(set), Some(gtid)) = (&mut self.gtids, &transaction.gtid) {
            set.add(gtid);
        }
        if self.marked.elapsed() >= MARK_EVERY || self.validator.pending().len() == 0 {
            self.marked = Instant::now();
            let mark = Watermark { position: transaction.end, gtids: self.gtids.clone() };
            self.validator.pending().mark(mark);
        }
        Ok(())
    }

    /// Returns the changes of a transaction that can be validated, and counts the others as skipped.
    async fn changes(&mut self, transaction: &Transaction) -> Result<Vec<RowChanged>, Failure> {
        let mut changes = Vec::new();
        let mut events = transaction.events.read()?;
        while let Some(held) = events.advance()? {
            let Held::Rows(held) = held else { continue };
            let rows = held.read().map_err(|e| damaged(transaction.end.text(), e))?;
            let handling = self.validator.tables.lock().await.rows(&rows.table).await?;
            let before = changes.len();
            match handling {
                Answer::Rows(table, finder) => {
                    let keyless = read(&rows, table, &finder, &mut changes)
                        .map_err(|e| damaged(transaction.end.text(), e))?;
                    if keyless > 0 {
                        let reason = "the row images lack the key";
                        self.validator.tables.lock().await.leave_out(table, keyless, reason);
                    }
                }
                Answer::LeaveOut(Some((table, reason))) => {
                    self.validator.tables.lock().await.leave_out(table, rows.count(), reason);
                }
                Answer::LeaveOut(None) => {}
            }
            if changes.len() - before > 1000 {
                tokio::task::yield_now().await;
            }
        }
        Ok(changes)
    }

    /// Adds changes to the pending rows. If the set is full, waits while comparisons can still free capacity,
    /// and then skips the changes of rows that are not pending yet.
    async fn note(&self, changes: Vec<RowChanged>, end: &BinlogPosition) {
        for batch in changes.chunks(AT_ONCE) {
            while self.validator.is_full() && self.validator.pending().fresh() > 0 {
                tokio::time::sleep(ROOM_EVERY).await;
            }
            let full = self.validator.is_full();
            let mut skipped = Vec::new();
            {
                let mut pending = self.validator.pending();
                for change in batch.iter().cloned() {
                    let table = change.row.table;
                    if !full {
                        pending.note(change, end);
                    } else if !pending.note_if_known(change, end) {
                        skipped.push(table);
                    }
                }
            }
            for table in skipped {
                let reason = "too many rows differ, so the limit of pending rows is reached \
                     (max-pending-row-count, max-pending-row-size)";
                self.validator.tables.lock().await.leave_out(table, 1, reason);
            }
        }
    }
}

/// The tables that a transaction may have changed without row events.
enum Reach {
    Nothing,
    Tables(Vec<TableName>),
    All,
}

/// Returns the tables that a transaction's statement affects. An unparsed or database-wide statement may
/// affect all.
fn reach(transaction: &Transaction) -> Reach {
    let Some(statement) = transaction.ddl.as_ref().filter(|_| !transaction.is_misread()) else {
        return if transaction.is_misread() { Reach::All } else { Reach::Nothing };
    };
    let mut names = Vec::new();
    for statement in &statement.statements {
        match statement.kind {
            DdlKind::Skip(_) => {}
            kind if kind.is_ddl() && !statement.tables.iter().any(TableName::is_schema) => {
                names.extend(statement.tables.iter().cloned());
            }
            _ => return Reach::All,
        }
    }
    if names.is_empty() { Reach::Nothing } else { Reach::Tables(names) }
}

/// Appends the changes of a row event to `changes`, and returns how many were skipped because their image
/// lacks the key.
pub(super) fn read(
    rows: &RowsEvent<'_>,
    table: u32,
    finder: &RowFinder,
    changes: &mut Vec<RowChanged>,
) -> Result<u64, dm_binlog::DecodeError> {
    let mut keyless = 0;
    let mut cursor = rows.cursor(finder.hints());
    while let Some(row) = cursor.advance()? {
        let (before, after) = (row.before.as_deref(), row.after.as_deref());
        let mut push = |image, rest, kind, touched| {
            let mut condition = Vec::new();
            match finder.condition(&mut condition, image, rest) {
                Ok(()) => changes.push(RowChanged {
                    row: RowId { table, condition: condition.into() },
                    kind,
                    touched,
                }),
                Err(_) => keyless += 1,
            }
        };
        match (before, after) {
            (Some(before), Some(after)) if finder.moves(before, after) => {
                push(before, None, ChangeKind::Delete, !0);
                push(after, Some(before), ChangeKind::Insert, !0);
            }
            (Some(before), Some(after)) => {
                push(before, None, ChangeKind::Update, finder.touched(before, after));
            }
            (Some(before), None) => push(before, None, ChangeKind::Delete, !0),
            (None, Some(after)) => push(after, None, ChangeKind::Insert, !0),
            (None, None) => {}
        }
    }
    Ok(keyless)
}
