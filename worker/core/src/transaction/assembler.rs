//! Assembles binlog events into complete transactions, without using a socket or a clock. Row events are
//! buffered in a `Spool`.
mod payload;
mod replace;
mod skipped;
mod statements;

use std::sync::Arc;

use bytes::Bytes;
use dm_binlog::{
    BinlogPosition, ChecksumAlgorithm, Decoder, Event, EventHeader, FIRST_EVENT_POS, Fragment,
    FragmentAssembler, Gtid, QueryEvent, RotateEvent, RowsEvent, TableMap,
    maria_flags::{EXTRA_ROLLBACK_ALTER, EXTRA_START_ALTER},
    position_after,
};
use dm_proto::{error::Code, worker::ErrorOperator};
use dm_worker_db::{failure::Failure, server::ServerInfo, source::corrupt_event_failure};

use self::{payload::SpooledPayload, replace::Annotation};
use super::Transaction;
use super::statement::SourceSyntax;
use super::{
    excluded::ExcludedTables,
    spool::{ExcludedRows, SpooledEvent, SpooledRows},
    spool_space::SpoolSpace,
};
use crate::guards::loops::OriginMarker;
use crate::transaction::operators::find_operator;

/// The workaround for an event that arrives without the start of its transaction.
const MID_TRANSACTION_WORKAROUND: &str = "Start the task at the first event of a transaction. `SHOW BINLOG \
    EVENTS` on the source lists the positions.";

/// The upper limit of `max_allowed_packet`. No event is larger.
const MAX_EVENT_BYTES: u64 = 1 << 30;

/// What the GTID event of an event group says about the rest of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GroupKind {
    /// Either BEGIN or a single statement follows.
    Undetermined,
    /// The group has no BEGIN event, and ends with a commit.
    ImplicitBegin,
    /// The group consists of the next statement only.
    Standalone,
}

/// Tracks the binlog position and collects events until their transaction is complete.
#[derive(Default)]
pub struct Assembler {
    pub open: Option<Transaction>,
    position: BinlogPosition,
    /// The start position of the last event.
    event_start: BinlogPosition,
    /// Whether the header of the last event had its end position.
    has_end_position: bool,
    /// Whether the source has omitted events of this file. Headers have 32-bit positions, so the real
    /// position may then be higher by a multiple of 4 GiB.
    gap: bool,
    operators: Arc<[ErrorOperator]>,
    /// The statement-format DML of transactions that start before this position is dropped.
    pub skips_statements_before: Option<BinlogPosition>,
    pub excluded: Option<ExcludedTables>,
    pub author: SourceSyntax,
    space: Arc<SpoolSpace>,
    /// The fragments of an incomplete row event.
    fragments: FragmentAssembler,
    /// The current event, if it is a compressed transaction that arrives in parts.
    payload: Option<Box<SpooledPayload>>,
    /// The checksum algorithm of the current binlog file.
    checksum: Option<ChecksumAlgorithm>,
    annotation: Annotation,
    /// Whether the row events of a transaction with a deferred failure are buffered, so that they can be counted.
    pub(super) keeps_skipped_rows: bool,
}

impl Assembler {
    /// Creates an assembler for a stream that starts at `position`. Large transactions spill to disk in
    /// `space`.
    pub fn new(position: BinlogPosition, space: Arc<SpoolSpace>) -> Self {
        Self { position, space, ..Self::default() }
    }

    /// Sets the server that wrote the binlog, which determines how statements are parsed.
    pub fn set_source(&mut self, identity: &ServerInfo) {
        self.author = SourceSyntax::of_server(identity);
    }

    /// Sets the tables whose rows are only counted instead of buffered.
    pub fn set_excluded_tables(&mut self, excluded: ExcludedTables) {
        self.excluded = Some(excluded);
    }

    /// Returns the start position of the next event.
    pub fn position(&self) -> &BinlogPosition {
        &self.position
    }

    /// Returns whether a transaction has started and its end has not been read yet.
    pub fn in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// Returns whether the real position may be higher than the tracked position by a multiple of 4 GiB.
    pub fn is_position_ambiguous(&self) -> bool {
        self.gap
    }

    /// Marks the position as exact, after the caller has found the file too small for any higher position.
    pub fn confirm_position(&mut self) {
        self.gap = false;
    }

    /// Sets the binlog operators that are matched from the next event on.
    pub fn set_operators(&mut self, operators: Arc<[ErrorOperator]>) {
        self.operators = operators;
    }

    /// Returns the position and GTID of the open transaction, or the position of the last event if none is
    /// open.
    pub fn current_start(&self) -> (&BinlogPosition, Option<&Gtid>) {
        match &self.open {
            Some(open) => (open.position(), open.gtid.as_ref()),
            None => (&self.event_start, None),
        }
    }

    fn find_operator(&self, at: &BinlogPosition, gtid: Option<&Gtid>) -> Option<ErrorOperator> {
        if self.operators.is_empty() { None } else { find_operator(&self.operators, at, gtid).cloned() }
    }

    /// Advances the position past an event and returns the event's start. A binlog operator at that start is
    /// attached to the open transaction.
    fn advance_position(&mut self, header: &EventHeader) -> BinlogPosition {
        let mut start = self.position.clone();
        let end_bits = header.end_position_low_bits(start.pos);
        self.has_end_position = end_bits == Some(header.log_pos);

        if let Some(end_bits) = end_bits {
            self.position.pos = position_after(start.pos, end_bits);
            // Events are not contiguous where the source omits transactions that are already applied.
            if let Some(offset) = self.position.pos.checked_sub(u64::from(header.event_size)) {
                self.gap |= offset > start.pos;
                start.pos = offset;
            }
        }
        self.event_start.clone_from(&start);

        if !self.operators.is_empty() && self.open.as_ref().is_some_and(|open| open.operator.is_none()) {
            let operator = self.find_operator(&start, None);
            if let Some(open) = &mut self.open {
                open.operator = operator;
            }
        }
        start
    }

    /// Consumes an event that `decoder` has decoded, and returns the transaction if the event completes it.
    /// Errors include the binlog location.
    pub fn push_event(
        &mut self,
        decoder: &mut Decoder,
        header: &EventHeader,
        event: &Event<'_>,
        raw: &Bytes,
    ) -> Result<Option<Transaction>, Failure> {
        let result = match event {
            Event::Fragment(fragment) => self.handle_fragment(decoder, header, fragment),
            _ if self.fragments.has_partial_event() && !self.skips_contents() => Err(Failure::new(
                Code::BinlogCorrupt,
                format!(
                    "the last fragment of a row event is missing from the binlog before {}",
                    self.position.text()
                ),
            )),
            _ => self.handle_event(header, event, raw),
        };
        result.map_err(|failure| self.first_failure(failure))
    }

    /// Buffers a fragment of a row event, and handles the reassembled event after the last fragment.
    fn handle_fragment(
        &mut self,
        decoder: &mut Decoder,
        header: &EventHeader,
        fragment: &Fragment<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        self.advance_position(header);
        if self.skips_contents() {
            // The rows are not needed, and a fragment never ends a transaction.
            return Ok(None);
        }

        let broken = |e| corrupt_event_failure("in a fragmented row event", e);
        let whole = self.fragments.push(fragment, self.checksum, MAX_EVENT_BYTES).map_err(broken)?;
        let Some(whole) = whole.map(Bytes::from) else { return Ok(None) };

        match decoder.decode(&whole).map_err(broken)? {
            (_, Event::Rows(rows)) => self.handle_rows(&rows, &whole),
            (inner, _) => {
                Err(self.unsupported_event_error(&inner, "a fragmented event that is not a row event"))
            }
        }
    }

    /// Prefixes a failure with the start of the open transaction and the current position, in DM's format.
    /// Outside a transaction, the location is that of the next event, which could not be read.
    pub fn add_location(&self, failure: Failure) -> Failure {
        let start = self.open.as_ref().map_or(&self.position, |open| &open.start);
        self.add_location_from(start, failure)
    }

    /// Prefixes a failure with the range from `start` to the current position, in DM's format.
    fn add_location_from(&self, start: &BinlogPosition, failure: Failure) -> Failure {
        let gtid = self.open.as_ref().and_then(|t| t.gtid.as_ref());
        failure.context(super::location_text(start, &self.position, gtid))
    }

    /// Handles an unfragmented event like [`Assembler::push_event`], but does not add the location to errors.
    pub fn handle_event(
        &mut self,
        header: &EventHeader,
        event: &Event<'_>,
        raw: &Bytes,
    ) -> Result<Option<Transaction>, Failure> {
        match event {
            Event::Rotate(rotate) => {
                self.handle_rotate(rotate);
                return Ok(None);
            }
            Event::Format(format) => {
                self.handle_format_description(header, format.checksum)?;
                return Ok(None);
            }
            _ => {}
        }

        let start = self.advance_position(header);
        if let Event::Query(query) = event {
            self.record_statement_start(header, query, &start);
        }

        let is_kept_row_event = self.keeps_skipped_rows && matches!(event, Event::Rows(_));
        if self.skips_contents() && !is_kept_row_event {
            return self.skip_event(header, event);
        }

        match event {
            Event::Gtid(gtid) => {
                self.begin_transaction(gtid.gtid.clone(), header, start, GroupKind::Undetermined)
            }
            Event::AnonymousGtid(_) => self.begin_transaction(None, header, start, GroupKind::Undetermined),
            Event::MariaGtid(gtid) => {
                let kind =
                    if gtid.is_standalone() { GroupKind::Standalone } else { GroupKind::ImplicitBegin };
                self.begin_transaction(Some(gtid.gtid.clone()), header, start, kind)?;
                if self.skips_contents() {
                    return Ok(None);
                }
                if let Some(open) = &mut self.open {
                    // Both phases of a two-phase ALTER carry the statement. Only the commit phase is
                    // executed.
                    open.is_noop = gtid.flags_extra & (EXTRA_START_ALTER | EXTRA_ROLLBACK_ALTER) != 0;
                }
                Ok(None)
            }
            Event::Query(query) | Event::LoadQuery(query) => self.handle_query(header, query, start),
            Event::Xid(_) => self.finish_transaction().map(Some),
            Event::TableMap(map) => {
                // The decoder keeps the table map for the row events that follow.
                if self.open.is_none() && !self.is_excluded(map) {
                    return Err(self.rows_outside_transaction_error());
                }
                Ok(None)
            }
            Event::Annotate(statement) => {
                self.annotation.set(statement);
                Ok(None)
            }
            Event::Rows(rows) => self.handle_rows(rows, raw),
            Event::Payload(payload) => {
                self.current_transaction(header, start);
                self.handle_payload(header, payload)
            }
            Event::XaPrepare(prepare) => self.handle_xa_prepare(prepare),
            Event::Incident(incident) => Err(Failure::new(
                Code::BinlogCorrupt,
                "the source logged an incident event: changes are missing from its binlog",
            )
            .reload_workaround(Code::LoadNotRestartable.entry().workaround)
            .cause(&incident.message)),
            // These events belong to the next statement, which is rejected if it changes migrated data.
            Event::IntVar(_) | Event::Rand(_) | Event::UserVar(_) => Ok(None),
            other if other.carries_data() => {
                Err(self.unsupported_event_error(header, "an unsupported binlog event"))
            }
            _ => Ok(None),
        }
    }

    fn handle_rotate(&mut self, rotate: &RotateEvent<'_>) {
        let file = String::from_utf8_lossy(rotate.file);
        if self.position.file != file {
            self.position = BinlogPosition { file: file.into_owned(), pos: rotate.position };
            self.gap = false;
        }
    }

    fn handle_format_description(
        &mut self,
        header: &EventHeader,
        checksum: ChecksumAlgorithm,
    ) -> Result<(), Failure> {
        self.checksum = Some(checksum);
        if header.is_artificial() {
            return Ok(());
        }

        if self.position.pos == FIRST_EVENT_POS
            && let Some(end) = header.next_position()
        {
            self.position.pos = u64::from(end);
        }
        self.discard_unfinished()
    }

    /// Records where a statement starts, which is the position that errors and binlog operators refer to.
    fn record_statement_start(
        &mut self,
        header: &EventHeader,
        query: &QueryEvent<'_>,
        start: &BinlogPosition,
    ) {
        // If the source writes no GTID events, the statement itself starts the transaction.
        if self.open.is_none() && self.find_operator(start, None).is_some() {
            self.current_transaction(header, start.clone());
        }

        if let Some(open) = &mut self.open
            && !open.begun
            && *query.query != *b"BEGIN"
        {
            open.statement_start = Some(start.clone());
        }
    }

    /// Opens a transaction at its GTID event. Fails if the previous transaction is still open.
    fn begin_transaction(
        &mut self,
        gtid: Option<Gtid>,
        header: &EventHeader,
        start: BinlogPosition,
        kind: GroupKind,
    ) -> Result<Option<Transaction>, Failure> {
        if self.open.is_some() {
            return Err(self.unterminated_transaction_error());
        }

        self.open = Some(Transaction {
            operator: self.find_operator(&start, gtid.as_ref()),
            gtid,
            timestamp: header.timestamp,
            start,
            standalone: kind == GroupKind::Standalone,
            begun: kind == GroupKind::ImplicitBegin,
            ..Transaction::default()
        });
        Ok(None)
    }

    fn unterminated_transaction_error(&self) -> Failure {
        let start = self.open.as_ref().map(|open| open.start.text()).unwrap_or_default();
        Failure::new(
            Code::BinlogCorrupt,
            format!(
                "the binlog transaction that starts at {start} has no commit before {}",
                self.position.text()
            ),
        )
    }

    /// Returns the open transaction, or opens one at `start` for a source that writes no GTID events.
    fn current_transaction(&mut self, header: &EventHeader, start: BinlogPosition) -> &mut Transaction {
        let operator = if self.open.is_none() { self.find_operator(&start, None) } else { None };
        self.open.get_or_insert_with(|| Transaction {
            timestamp: header.timestamp,
            operator,
            start,
            ..Transaction::default()
        })
    }

    fn is_excluded(&mut self, map: &Arc<TableMap>) -> bool {
        self.excluded.as_mut().is_some_and(|excluded| excluded.contains(map))
    }

    /// Buffers a row event, or only counts its rows if the table is excluded. Returns the transaction if the
    /// event ends it.
    fn handle_rows(&mut self, rows: &RowsEvent<'_>, raw: &Bytes) -> Result<Option<Transaction>, Failure> {
        let ends_statement = rows.ends_statement();
        let resets_omitted = self.annotation.resets_omitted(rows);
        let is_excluded = self.is_excluded(&rows.table);

        if let Some(open) = &mut self.open {
            open.marker.add_from_event(rows);
            open.writes_checkpoint |= OriginMarker::may_be_in(&rows.table);
            open.has_migrated_rows |= !is_excluded;
        }

        let spooled = if is_excluded {
            SpooledEvent::Excluded(ExcludedRows {
                kind: rows.kind,
                rows: rows.count(),
                may_cascade: rows.may_have_unlogged_cascades(),
                table: Arc::clone(&rows.table),
            })
        } else {
            let checksum_bytes = self.checksum.map_or(0, ChecksumAlgorithm::size);
            SpooledEvent::Rows(SpooledRows {
                table: Arc::clone(&rows.table),
                event: raw.slice(..raw.len().saturating_sub(checksum_bytes)),
                resets_omitted,
            })
        };
        self.spool_event(spooled)?;

        let ends_transaction =
            ends_statement && self.open.as_ref().is_some_and(Transaction::is_single_statement);
        if ends_transaction { self.finish_transaction().map(Some) } else { Ok(None) }
    }

    fn spool_event(&mut self, event: SpooledEvent) -> Result<(), Failure> {
        match &mut self.open {
            Some(open) => open.events.push(event, &self.space),
            None => Err(self.rows_outside_transaction_error()),
        }
    }

    fn rows_outside_transaction_error(&self) -> Failure {
        Failure::new(
            Code::BinlogCorrupt,
            format!(
                "the row event at {} belongs to no transaction: the task's start position is in the \
                 middle of a transaction",
                self.position.text()
            ),
        )
        .workaround(MID_TRANSACTION_WORKAROUND)
    }

    /// Closes the open transaction at the current position and returns it.
    fn finish_transaction(&mut self) -> Result<Transaction, Failure> {
        let Some(mut transaction) = self.open.take() else {
            return Err(Failure::new(
                Code::BinlogCorrupt,
                format!("the commit event at {} belongs to no transaction", self.position.text()),
            )
            .workaround(MID_TRANSACTION_WORKAROUND));
        };
        if !self.has_end_position {
            return Err(Failure::new(
                Code::BinlogCorrupt,
                format!(
                    "the last event of the transaction at {} has no binlog position",
                    transaction.start.text()
                ),
            ));
        }

        transaction.end = self.position.clone();
        if transaction.is_noop {
            transaction.events.clear();
            // No rollback brings back the rows of a MEMORY table, so its TRUNCATE is kept. Any other statement is
            // dropped.
            transaction.ddl.take_if(|ddl| !ddl.is_truncate());
        }

        transaction.events.seal()?;
        Ok(transaction)
    }

    fn unsupported_event_error(&self, header: &EventHeader, what: &str) -> Failure {
        Failure::new(
            Code::EventUnsupported,
            format!("cannot replicate {what} (event type {})", header.type_code),
        )
        .workaround(
            "Inspect the transaction with mysqlbinlog, and apply any DDL in it on the target manually. \
             Then skip it with `binlog skip`, and run `dmctl diff --repair` to write its rows.",
        )
    }
}

#[cfg(test)]
mod tests;
