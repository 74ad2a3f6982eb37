//! From single events to whole transactions. No socket, no clock; events of large transactions go to a [`spool`](super::spool).
mod replace;
mod skipped;
mod statements;

use std::sync::Arc;

use bytes::Bytes;
use dm_binlog::{
    BinlogPosition, ChecksumAlgorithm, Decoder, Event, EventHeader, Flavor, Fragment, Fragments, Gtid,
    PayloadEvent, RowsEvent, TableMap,
    maria_flags::{EXTRA_ROLLBACK_ALTER, EXTRA_START_ALTER},
    position_after,
};
use dm_proto::{error::Code, worker::ErrorOperator};

use self::replace::Annotation;
pub use super::{
    Transaction,
    statement::{Author, Statement},
    text::short,
};
use super::{
    excluded::Excluded,
    spool::{Held, HeldRows, Passed},
    spool_space::SpoolSpace,
};
use crate::{
    failure::Failure,
    source::{SourceIdentity, damaged},
    transaction::operators::find,
};

/// What `max_allowed_packet` can be at most; no event is larger.
const MAX_EVENT_BYTES: u64 = 1 << 30;

/// What the first event of a group says of its rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Head {
    /// BEGIN may follow, or a single statement.
    Open,
    /// Ends with a commit; there is no BEGIN event.
    Begun,
    /// The next event is the whole of it.
    Standalone,
}

/// Holds the transaction that is being read.
#[derive(Default)]
pub struct Assembler {
    pub open: Option<Transaction>,
    position: BinlogPosition,
    /// Where the last event began.
    event: BinlogPosition,
    /// The last event said where it ends.
    placed: bool,
    /// The source left out something in this file, and so it may be in a later 4 GiB than it seems to be.
    gap: bool,
    operators: Arc<[ErrorOperator]>,
    pub excluded: Option<Excluded>,
    pub author: Author,
    space: Arc<SpoolSpace>,
    /// Of a row event, until its last one has come.
    fragments: Fragments,
    /// Of the events that come now.
    checksum: Option<ChecksumAlgorithm>,
    annotation: Annotation,
}

impl Assembler {
    /// Begins reading there; the stream's own first event says so too. Large transactions take of `space`.
    pub fn new(position: BinlogPosition, space: Arc<SpoolSpace>) -> Self {
        Self { position, space, ..Self::default() }
    }

    /// Which server wrote the binlog.
    pub fn set_source(&mut self, identity: &SourceIdentity) {
        self.author = Author {
            mariadb: identity.flavor == Flavor::MariaDb,
            lower_case: identity.keeps_lower_case(),
            collations: Arc::default(),
        };
    }

    /// Rows of these tables are counted and not kept.
    pub fn exclude(&mut self, excluded: Excluded) {
        self.excluded = Some(excluded);
    }

    /// Where the next event begins.
    pub fn position(&self) -> &BinlogPosition {
        &self.position
    }

    /// In the middle of a transaction.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// The place may be 4 GiB, or a multiple of it, further than it seems.
    pub fn is_vague(&self) -> bool {
        self.gap
    }

    /// It is not: the file is not so large.
    pub fn set_sure(&mut self) {
        self.gap = false;
    }

    /// Looked for from the next event on.
    pub fn set_operators(&mut self, operators: Arc<[ErrorOperator]>) {
        self.operators = operators;
    }

    /// Where what is being read begins: the open transaction, else the last event; and the former's name.
    pub fn start(&self) -> (&BinlogPosition, Option<&Gtid>) {
        match &self.open {
            Some(open) => (open.position(), open.gtid.as_ref()),
            None => (&self.event, None),
        }
    }

    fn operator(&self, at: &BinlogPosition, gtid: Option<&Gtid>) -> Option<ErrorOperator> {
        if self.operators.is_empty() { None } else { find(&self.operators, at, gtid).cloned() }
    }

    /// The name of the file has come; an event that can't hold a change.
    fn moved(&mut self, header: &EventHeader) -> BinlogPosition {
        let mut before = self.position.clone();
        let bits = header.end_bits(before.pos);
        self.placed = bits == Some(header.log_pos);
        if let Some(bits) = bits {
            self.position.pos = position_after(before.pos, bits);
            // Where the source leaves out transactions that we have, events do not follow on each other.
            if let Some(start) = self.position.pos.checked_sub(u64::from(header.event_size)) {
                self.gap |= start > before.pos;
                before.pos = start;
            }
        }
        self.event.clone_from(&before);
        if !self.operators.is_empty() && self.open.as_ref().is_some_and(|t| t.operator.is_none()) {
            let met = self.operator(&before, None);
            if let Some(open) = &mut self.open {
                open.operator = met;
            }
        }
        before
    }

    /// Takes one event, which `decoder` has read; gives a transaction when its end was read.
    pub fn step(
        &mut self,
        decoder: &mut Decoder,
        header: &EventHeader,
        event: &Event<'_>,
        raw: &Bytes,
    ) -> Result<Option<Transaction>, Failure> {
        let taken = match event {
            Event::Fragment(fragment) => self.fragment(decoder, header, fragment),
            _ if self.fragments.is_open() && !self.skips_contents() => Err(Failure::new(
                Code::BinlogCorrupt,
                format!("a row event in fragments has no end before {}", self.position.text()),
            )),
            _ => self.take(header, event, raw),
        };
        taken.map_err(|failure| self.first_failure(failure))
    }

    /// Takes a piece of a row event, and with the last one the event.
    fn fragment(
        &mut self,
        decoder: &mut Decoder,
        header: &EventHeader,
        fragment: &Fragment<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        self.moved(header);
        if self.skips_contents() {
            // Nothing of it is wanted, and its end is another event.
            return Ok(None);
        }
        let broken = |e| damaged("a row event in fragments", e);
        let whole = self.fragments.push(fragment, self.checksum, MAX_EVENT_BYTES).map_err(broken)?;
        let Some(whole) = whole.map(Bytes::from) else { return Ok(None) };
        match decoder.decode(&whole).map_err(broken)? {
            (_, Event::Rows(rows)) => self.rows(&rows, &whole),
            (inner, _) => Err(self.unsupported(&inner, "fragments of an event without rows")),
        }
    }

    /// Takes the events inside as if they had come one by one; each of them ends where the payload ends. They are
    /// expanded one after the other, so no more is held than of a transaction that was not compressed.
    fn payload(
        &mut self,
        outer: &EventHeader,
        payload: &PayloadEvent<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let inside = |e| damaged("in a compressed transaction", e);
        let mut reader = payload.reader(outer, MAX_EVENT_BYTES).map_err(inside)?;
        let mut finished = None;
        loop {
            let item = match reader.advance() {
                Ok(Some(item)) => item,
                Ok(None) => return Ok(finished),
                Err(error) => return Err(inside(error)),
            };
            if finished.is_some() {
                return Err(Failure::new(
                    Code::BinlogCorrupt,
                    format!(
                        "a compressed transaction has events behind its commit (event type {})",
                        item.header.type_code
                    ),
                ));
            }
            finished = self.take(&item.header, &item.event, &Bytes::copy_from_slice(item.raw))?;
        }
    }

    /// Puts in front where the open transaction begins and how far was read, in DM's form. Without one the next event is meant, which can't be
    /// read.
    pub fn located(&self, failure: Failure) -> Failure {
        let start = self.open.as_ref().map_or(&self.position, |open| &open.start);
        self.located_from(start, failure)
    }

    /// The same from a position on.
    fn located_from(&self, start: &BinlogPosition, failure: Failure) -> Failure {
        let gtid = self.open.as_ref().and_then(|t| t.gtid.as_ref());
        failure.context(super::location_text(start, &self.position, gtid))
    }

    /// As [`Assembler::step`]; what it says of an error names no place.
    pub fn take(
        &mut self,
        header: &EventHeader,
        event: &Event<'_>,
        raw: &Bytes,
    ) -> Result<Option<Transaction>, Failure> {
        if let Event::Rotate(rotate) = event {
            let file = String::from_utf8_lossy(rotate.file);
            if self.position.file != file {
                self.position = BinlogPosition { file: file.into_owned(), pos: rotate.position };
                self.gap = false;
            }
            return Ok(None);
        }
        if let Event::Format(format) = event {
            self.checksum = Some(format.checksum);
            if !header.is_artificial() {
                if let Some(end) = header.next_position().filter(|_| self.position.pos == 4) {
                    self.position.pos = u64::from(end);
                }
                self.forget_unfinished()?;
            }
            return Ok(None);
        }
        let before = self.moved(header);
        if self.open.is_none() && matches!(event, Event::Query(_)) && self.operator(&before, None).is_some() {
            // A source that writes no heads: the statement itself begins it.
            self.current(header, before.clone());
        }
        if let (Event::Query(query), Some(open)) = (event, &mut self.open)
            && !open.begun
            && *query.query != *b"BEGIN"
        {
            open.statement_start = Some(before.clone());
        }
        if self.skips_contents() {
            return self.skip_event(header, event);
        }
        match event {
            Event::Gtid(gtid) => self.begin(gtid.gtid.clone(), header, before, Head::Open),
            Event::AnonymousGtid(_) => self.begin(None, header, before, Head::Open),
            Event::MariaGtid(gtid) => {
                let head = if gtid.is_standalone() { Head::Standalone } else { Head::Begun };
                self.begin(Some(gtid.gtid.clone()), header, before, head)?;
                if self.skips_contents() {
                    return Ok(None);
                }
                if let Some(open) = &mut self.open {
                    // Both halves of a two-phase ALTER carry the statement: the one that commits it runs.
                    open.void = gtid.flags_extra & (EXTRA_START_ALTER | EXTRA_ROLLBACK_ALTER) != 0;
                }
                Ok(None)
            }
            Event::Query(query) | Event::LoadQuery(query) => self.query(header, query, before),
            Event::Xid(_) => self.finish().map(Some),
            Event::TableMap(map) => {
                // The decoder knows it for the rows that follow.
                if self.open.is_none() && !self.excluded(map) {
                    return Err(self.no_transaction());
                }
                Ok(None)
            }
            Event::Annotate(statement) => {
                self.annotation.set(statement);
                Ok(None)
            }
            Event::Rows(rows) => self.rows(rows, raw),
            Event::Payload(payload) => {
                self.current(header, before);
                self.payload(header, payload)
            }
            Event::XaPrepare(prepare) => self.xa_prepare(prepare),
            Event::Incident(incident) => {
                Err(Failure::new(Code::BinlogCorrupt, "the source says that its binlog lost events")
                    .cause(&incident.message))
            }
            // They belong to the statement that follows, which is refused if it changes data.
            Event::IntVar(_) | Event::Rand(_) | Event::UserVar(_) => Ok(None),
            other if other.carries_data() => {
                Err(self.unsupported(header, &format!("an event of type {}", header.type_code)))
            }
            _ => Ok(None),
        }
    }

    fn begin(
        &mut self,
        gtid: Option<Gtid>,
        header: &EventHeader,
        start: BinlogPosition,
        head: Head,
    ) -> Result<Option<Transaction>, Failure> {
        if self.open.is_some() {
            return Err(self.no_end());
        }
        self.open = Some(Transaction {
            operator: self.operator(&start, gtid.as_ref()),
            gtid,
            timestamp: header.timestamp,
            start,
            standalone: head == Head::Standalone,
            begun: head == Head::Begun,
            ..Transaction::default()
        });
        Ok(None)
    }

    fn no_end(&self) -> Failure {
        let start = self.open.as_ref().map(|open| open.start.text()).unwrap_or_default();
        Failure::new(
            Code::BinlogCorrupt,
            format!("a transaction began at {start} and has no end before {}", self.position.text()),
        )
    }

    /// The open transaction; a stream may begin without a head only where there are no GTID events at all.
    fn current(&mut self, header: &EventHeader, start: BinlogPosition) -> &mut Transaction {
        let operator = if self.open.is_none() { self.operator(&start, None) } else { None };
        self.open.get_or_insert_with(|| Transaction {
            timestamp: header.timestamp,
            operator,
            start,
            ..Transaction::default()
        })
    }

    fn excluded(&mut self, map: &Arc<TableMap>) -> bool {
        self.excluded.as_mut().is_some_and(|excluded| excluded.has(map))
    }

    fn rows(&mut self, rows: &RowsEvent<'_>, raw: &Bytes) -> Result<Option<Transaction>, Failure> {
        let ends_statement = rows.ends_statement();
        let resets_omitted = self.annotation.resets_omitted(rows);
        if let Some(open) = &mut self.open {
            open.marker.read(rows);
        }
        let held = if self.excluded(&rows.table) {
            let (kind, table) = (rows.kind, Arc::clone(&rows.table));
            Held::Passed(Passed { kind, rows: rows.count(), table })
        } else {
            let end = raw.len().saturating_sub(self.checksum.map_or(0, ChecksumAlgorithm::size));
            Held::Rows(HeldRows { table: Arc::clone(&rows.table), event: raw.slice(..end), resets_omitted })
        };
        self.hold(held)?;
        let ends = self.open.as_ref().is_some_and(|open| open.standalone && !open.begun && ends_statement);
        if ends { self.finish().map(Some) } else { Ok(None) }
    }

    fn hold(&mut self, held: Held) -> Result<(), Failure> {
        match &mut self.open {
            Some(open) => open.events.push(held, &self.space),
            None => Err(self.no_transaction()),
        }
    }

    fn no_transaction(&self) -> Failure {
        Failure::new(
            Code::BinlogCorrupt,
            format!(
                "a row event at {} belongs to no transaction: the start position is in the middle of one",
                self.position.text()
            ),
        )
    }

    fn finish(&mut self) -> Result<Transaction, Failure> {
        let Some(mut transaction) = self.open.take() else {
            return Err(Failure::new(
                Code::BinlogCorrupt,
                format!("a commit at {} belongs to no transaction", self.position.text()),
            ));
        };
        if !self.placed {
            return Err(Failure::new(
                Code::BinlogCorrupt,
                format!("the end of the transaction at {} has no position", transaction.start.text()),
            ));
        }
        transaction.end = self.position.clone();
        if transaction.void {
            transaction.events.clear();
            transaction.ddl = None;
        }
        transaction.events.seal()?;
        Ok(transaction)
    }

    fn unsupported(&self, header: &EventHeader, what: &str) -> Failure {
        Failure::new(
            Code::EventUnsupported,
            format!("the binlog has {what} (event type {})", header.type_code),
        )
    }
}

#[cfg(test)]
mod tests;
