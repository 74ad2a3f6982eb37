//! Rows of one chunk, cut into statements and pieces for the target.
use bytes::Bytes;
use dm_proto::error::{Code, Scope};
use dm_schema::{CheckedRow, LineWriter, LoadWriter, RowNeeds, WriteError};
use dm_target::{Batch, ChunkMark};
use mysql_async::Row;

use crate::{
    failure::{Failure, Next},
    scan::text_values,
    unit::load::{
        errors::unwritable,
        plan::{Chunk, LoadTable},
    },
};

/// Larger statements are slower at the server, smaller ones cost more round trips through its parser.
const STATEMENT_ROWS: u64 = 500;
/// The check of stored generated columns compares each row with the keys of all rows of its statement.
const MAX_CHECKED_ROWS: usize = 100;
const STATEMENT_BYTES: usize = 256 << 10;
/// Text of one piece; below half of the smallest `max_allowed_packet` that is in use. Each lane holds several, in copies.
const PIECE_BYTES: usize = 256 << 10;
/// The same for lines, of which there is one copy.
const LINES_BYTES: usize = 1 << 20;
/// What the fence and the chunk's record add to a packet, and a statement's guard.
const REST_BYTES: usize = 128 << 10;
const GUARD_BYTES: usize = 80;

/// A part of a chunk that the target commits atomically.
pub struct ChunkBatch {
    pub batch: Batch,
    pub rows: u64,
    /// The size of the values as the source sent them.
    pub bytes: u64,
}

/// How rows of one table are written.
pub struct RowWriters {
    pub plain: LoadWriter,
    pub replacing: LoadWriter,
    /// The task wants its rows in the place of those that the target has, and there may be some.
    pub replaces: bool,
    /// The target reads them as lines of `LOAD DATA`.
    pub lines: Option<LineWriter>,
}

/// Cuts one chunk's rows into statements and pieces.
pub struct BatchBuilder<'a> {
    chunk: &'a Chunk,
    table: &'a LoadTable,
    index: usize,
    writer: &'a LoadWriter,
    /// Rows may take the place of others.
    replace: bool,
    /// In place of the writer, where the target takes them.
    lines: Option<&'a LineWriter>,
    piece_bytes: usize,
    lines_bytes: usize,
    /// The next piece is a small one.
    small: bool,
    packet_bytes: usize,
    piece: u32,
    batch: Batch,
    statement: Vec<u8>,
    statement_rows: u64,
    /// The offset from UTC, in minutes, in which the statement's rows are written.
    offset: i16,
    /// The rows of the statement whose stored generated columns are verified, and the bytes that this takes.
    checked: Vec<CheckedRow>,
    checked_bytes: usize,
    /// What the rows of the statement, or of the lines, ask of the session.
    needs: RowNeeds,
    rows: u64,
    bytes: u64,
}

impl<'a> BatchBuilder<'a> {
    /// `index` is the table's, as which its batches are known. Pieces for a distant target are larger by `growth`.
    pub fn new(
        chunk: &'a Chunk,
        table: &'a LoadTable,
        index: usize,
        writers: &'a RowWriters,
        packet_bytes: usize,
        growth: usize,
    ) -> Self {
        let replace = chunk.replace || writers.replaces;
        Self {
            chunk,
            table,
            index,
            writer: if replace { &writers.replacing } else { &writers.plain },
            replace,
            // The check of a whole LOAD DATA would not fit into a request.
            lines: writers.lines.as_ref().filter(|_| !replace && !writers.plain.checks_generated_columns()),
            piece_bytes: (PIECE_BYTES * growth).min(packet_bytes / 4),
            lines_bytes: LINES_BYTES * growth,
            small: false,
            packet_bytes,
            piece: chunk.pieces,
            batch: Batch::new(),
            statement: Vec::new(),
            statement_rows: 0,
            offset: 0,
            checked: Vec::new(),
            checked_bytes: 0,
            needs: RowNeeds::default(),
            rows: 0,
            bytes: 0,
        }
    }

    /// The first piece has the size for a target nearby: that has nothing to do until it comes.
    pub fn begin_small(&mut self) {
        self.small = true;
    }

    /// Adds a row; gives a piece when one is full.
    pub fn push(&mut self, row: &Row) -> Result<Option<ChunkBatch>, Failure> {
        let mut values = text_values(row, &self.table.source)?;
        let offset = self.writer.take_offset(&mut values).map_err(|e| self.row_error(&values, &e))?;
        let checked =
            self.writer.take_checked_row(&mut values, offset).map_err(|e| self.row_error(&values, &e))?;
        let check_bytes = checked.as_ref().map_or(0, CheckedRow::bytes);
        let row_bytes = values.iter().flatten().map(|v| v.len() as u64).sum::<u64>();
        let mut full = None;
        if self.lines.is_some_and(|lines| offset != 0 || !lines.takes(&values)) {
            // The rest of the chunk is written with INSERT.
            full = (self.rows > 0).then(|| self.end_piece(false));
            self.lines = None;
        }
        self.bytes += row_bytes;
        if let Some(lines) = self.lines {
            return self.push_line(lines, &values);
        }
        if offset != self.offset {
            self.end_statement();
            self.offset = offset;
        }
        let before = self.statement.len();
        self.write(&values)?;
        if !self.fits(check_bytes) && (self.statement_rows > 0 || self.batch.statements() > 0) {
            // Alone it may fit: what was there before leaves first.
            self.statement.truncate(before);
            let bytes = std::mem::take(&mut self.bytes);
            self.bytes = bytes - row_bytes;
            full = Some(self.end_piece(false));
            self.bytes = row_bytes;
            self.write(&values)?;
        }
        if !self.fits(check_bytes) {
            return Err(self.too_large(self.statement.len()));
        }
        if self.replace {
            // The statement with the row follows in the same piece.
            for deletion in self.writer.deletions(&values) {
                self.batch.push_statement(&deletion, None, false);
            }
        }
        self.checked.extend(checked);
        self.checked_bytes += check_bytes;
        self.statement_rows += 1;
        self.needs += self.writer.needs(&values);
        self.rows += 1;
        if full.is_some() {
            return Ok(full);
        }
        if self.statement_rows >= STATEMENT_ROWS
            || self.checked.len() >= MAX_CHECKED_ROWS
            || self.statement.len() + self.checked_bytes >= STATEMENT_BYTES.min(self.piece_bytes)
        {
            self.end_statement();
        }
        let most = if self.small { self.piece_bytes.min(PIECE_BYTES) } else { self.piece_bytes };
        Ok((self.batch.sql_bytes() >= most).then(|| self.end_piece(false)))
    }

    fn push_line(
        &mut self,
        lines: &LineWriter,
        values: &[Option<&[u8]>],
    ) -> Result<Option<ChunkBatch>, Failure> {
        // Not before it is clear that the table is not a small one.
        if self.statement.len() >= self.lines_bytes >> 6 {
            let whole = self.lines_bytes + (self.lines_bytes >> 4);
            self.statement.reserve_exact(whole.saturating_sub(self.statement.len()));
        }
        let before = self.statement.len();
        lines.row(&mut self.statement, values).map_err(|e| self.row_error(values, &e))?;
        // The server would take it, and not the change of it that the stream brings one day.
        let line = self.statement.len() - before;
        if line.saturating_add(REST_BYTES) > self.packet_bytes {
            return Err(self.too_large(line));
        }
        self.needs += self.writer.needs(values);
        self.rows += 1;
        let most = if self.small { LINES_BYTES } else { self.lines_bytes };
        Ok((self.statement.len() >= most).then(|| self.end_piece(false)))
    }

    fn write(&mut self, values: &[Option<&[u8]>]) -> Result<(), Failure> {
        let first = self.statement_rows == 0;
        if first {
            self.writer.begin(&mut self.statement);
        }
        let written = self.writer.row_with_offset(&mut self.statement, first, values, self.offset);
        written.map_err(|e| self.row_error(values, &e))
    }

    /// Names the row.
    fn row_error(&self, values: &[Option<&[u8]>], error: &WriteError) -> Failure {
        let failure = unwritable(self.table, error);
        let model = self.table.model();
        let key = model.identity_key().map(|(_, columns)| columns).unwrap_or_default();
        let names: Vec<&str> = key.iter().map(|&i| model.columns[i].name.as_str()).collect();
        match self.writer.shown(&names, values) {
            key if key.is_empty() => failure,
            key => failure.context(format!("the row with {key}")),
        }
    }

    /// One packet holds what there is so far, with what the fence, the guards and the chunk's record add.
    fn fits(&self, check_bytes: usize) -> bool {
        let rest = self.batch.sql_bytes() + self.batch.statements() * GUARD_BYTES + REST_BYTES;
        self.statement.len().saturating_add(rest + self.checked_bytes + check_bytes) <= self.packet_bytes
    }

    /// Sent all the same, it would end the connection, and be copied again and again.
    fn too_large(&self, row: usize) -> Failure {
        let (table, packet) = (&self.table.source, self.packet_bytes);
        Failure::new(
            Code::LoadFailed,
            format!(
                "a row of {table} is {row} bytes of text, more than the target's max_allowed_packet of {packet} takes"
            ),
        )
        .scope(Scope::Downstream)
        .next(Next::Person)
        .workaround("Please set max_allowed_packet of the target to 1G and resume the task.")
    }

    /// The piece that completes the chunk; also for a chunk without a row.
    pub fn last(&mut self) -> ChunkBatch {
        self.end_piece(true)
    }

    fn end_statement(&mut self) {
        if self.statement_rows > 0 {
            // Fewer rows inserted than sent can't go unseen; one that takes another's place counts twice.
            let expected = (!self.replace).then_some(self.statement_rows);
            if self.offset != 0 {
                self.batch.set_time_zone(self.offset);
            }
            self.batch.push_statement(&self.statement, expected, true);
            let terms = self.writer.terms(std::mem::take(&mut self.needs));
            self.batch.expect_warnings(terms.warnings, terms.non_strict);
            if let Some(check) = self.writer.generated_check(&self.checked) {
                self.batch.push_check(&check.sql, check.finding, check.remedy);
            }
            self.checked.clear();
            self.checked_bytes = 0;
            if self.offset != 0 {
                self.batch.set_time_zone(0);
            }
            self.statement.clear();
            self.statement_rows = 0;
        }
    }

    fn end_piece(&mut self, last: bool) -> ChunkBatch {
        self.end_statement();
        let mut batch = std::mem::take(&mut self.batch);
        if let Some(lines) = self.lines.filter(|_| self.rows > 0) {
            // LOCAL takes the errors of strict mode for warnings, and warns of nothing else.
            let terms = self.writer.terms(std::mem::take(&mut self.needs));
            let warnings = if terms.non_strict { terms.warnings } else { Some(0) };
            let text = Bytes::from(std::mem::take(&mut self.statement));
            batch.push_lines(lines.statement(), text, self.rows, warnings);
        }
        batch.rows = self.rows;
        batch.tables.push(self.index as u64);
        batch.chunk = Some(ChunkMark { chunk: self.chunk.id, piece: self.piece, last, rows: self.rows });
        self.piece += 1;
        self.small = false;
        ChunkBatch { batch, rows: std::mem::take(&mut self.rows), bytes: std::mem::take(&mut self.bytes) }
    }
}
