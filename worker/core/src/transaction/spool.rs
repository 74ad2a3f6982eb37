//! Buffers the row events of a transaction: in memory while it is small, otherwise in a temporary file.
use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    sync::Arc,
};

use bytes::Bytes;
use dm_binlog::{DecodeError, RowsEvent, RowsKind, TableMap};
use dm_worker_db::failure::Failure;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::spool_space::SpoolSpace;

/// The buffer size for writing and reading the file.
const BUFFER_BYTES: usize = 256 << 10;
/// The approximate memory that an event needs in addition to its bytes.
const OVERHEAD_BYTES: u64 = 64;

// The file is a sequence of frames, each of which starts with one of these bytes.
const FRAME_ROWS: u8 = 0;
const FRAME_EXCLUDED_ROWS: u8 = 1;
const FRAME_RESETTING_ROWS: u8 = 2;
/// The frame's type, the table's index and the event's length, which the event follows.
const ROWS_FRAME_HEADER_BYTES: u64 = 1 + 4 + 4;
/// The frame's type, the kind of rows, the cascade flag, the table's index and the number of rows.
const EXCLUDED_FRAME_BYTES: u64 = 1 + 1 + 1 + 4 + 8;

/// A buffered row event.
#[derive(Debug, Clone)]
pub enum SpooledEvent {
    Rows(SpooledRows),
    /// The event belongs to a table that is not migrated.
    Excluded(ExcludedRows),
}

/// A raw row event without its checksum, and its table map.
#[derive(Debug, Clone)]
pub struct SpooledRows {
    pub table: Arc<TableMap>,
    pub event: Bytes,
    /// The event is an UPDATE that also resets the columns which its after images omit to their defaults.
    pub resets_omitted: bool,
}

impl SpooledRows {
    /// Decodes the event. Only the column bitmaps are parsed, because the checksum and the table were checked
    /// on arrival.
    pub fn decode(&self) -> Result<RowsEvent<'_>, DecodeError> {
        RowsEvent::decode_with_table_map(&self.event, Arc::clone(&self.table))
    }
}

/// The summary of a row event that is not buffered. Its rows still count when the parts of a transaction are
/// numbered.
#[derive(Debug, Clone)]
pub struct ExcludedRows {
    pub kind: RowsKind,
    pub rows: u64,
    /// See [`RowsEvent::may_have_unlogged_cascades`].
    pub may_cascade: bool,
    pub table: Arc<TableMap>,
}

impl SpooledEvent {
    fn table_mut(&mut self) -> &mut Arc<TableMap> {
        match self {
            Self::Rows(rows) => &mut rows.table,
            Self::Excluded(excluded) => &mut excluded.table,
        }
    }
}

/// The distinct table maps of a transaction, which the spool file refers to by index. A table is stored once,
/// even if the source reopens it between statements and assigns it a new table id.
#[derive(Debug, Default)]
struct SpoolTables {
    all: Vec<Arc<TableMap>>,
    by_name: HashMap<u64, u32>,
}

impl SpoolTables {
    /// Returns the index of a table map, adding the map if it is new. Otherwise `table` is replaced by the
    /// stored copy.
    fn intern(&mut self, table: &mut Arc<TableMap>) -> u32 {
        let name = xxh3_64_with_seed(&table.table, xxh3_64(&table.schema));
        if let Some(&number) = self.by_name.get(&name)
            && let Some(known) = self.all.get(number as usize)
            && (Arc::ptr_eq(known, table) || has_same_definition(known, table))
        {
            table.clone_from(known);
            return number;
        }

        let number = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        self.all.push(Arc::clone(table));
        self.by_name.insert(name, number);
        number
    }
}

fn has_same_definition(a: &TableMap, b: &TableMap) -> bool {
    a.schema == b.schema && a.table == b.table && a.columns == b.columns && a.primary_key == b.primary_key
}

/// A state that a spool can be rolled back to.
#[derive(Debug, Clone, Copy)]
pub struct SpoolMark {
    count: usize,
    framed: u64,
    bytes: u64,
}

/// An ordered buffer of row events. When it exceeds the memory limit, all events move to an unnamed file,
/// which the operating system deletes when the process exits.
#[derive(Debug, Default)]
pub struct Spool {
    memory: Vec<SpooledEvent>,
    /// The number of events.
    count: usize,
    /// The size of the events in the file format, whether or not they have spilled.
    framed: u64,
    /// The size of the events in memory, whether or not they have spilled.
    bytes: u64,
    file: Option<SpoolFile>,
    tables: SpoolTables,
}

impl Spool {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the table maps of all events, including those that were rolled back to a savepoint.
    pub fn table_maps(&self) -> &[Arc<TableMap>] {
        &self.tables.all
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Appends an event, and moves all events to a file if they exceed the memory limit.
    ///
    /// # Errors
    /// Fails if the disk is full or the worker's spool limit is reached.
    pub fn push(&mut self, mut event: SpooledEvent, space: &Arc<SpoolSpace>) -> Result<(), Failure> {
        self.count += 1;
        self.framed += size_in_file(&event);
        self.bytes += size_in_memory(&event);

        if let Some(file) = &mut self.file {
            return file.append(&mut event, &mut self.tables);
        }

        self.tables.intern(event.table_mut());
        self.memory.push(event);
        if self.bytes > space.memory_limit_bytes() { self.spill(space) } else { Ok(()) }
    }

    /// Returns the approximate memory that the events use, which is 0 after they have spilled.
    pub fn memory_bytes(&self) -> u64 {
        if self.file.is_some() { 0 } else { self.bytes }
    }

    /// Returns whether the events have spilled to a file.
    pub fn is_on_disk(&self) -> bool {
        self.file.is_some()
    }

    /// Moves all events to a file, unless they have already spilled.
    pub fn spill(&mut self, space: &Arc<SpoolSpace>) -> Result<(), Failure> {
        if self.file.is_some() {
            return Ok(());
        }

        let mut file = SpoolFile::create(space)?;
        for mut event in self.memory.drain(..) {
            file.append(&mut event, &mut self.tables)?;
        }

        self.memory.shrink_to_fit();
        self.file = Some(file);
        Ok(())
    }

    /// Flushes and frees the write buffer, if the events have spilled.
    pub fn seal(&mut self) -> Result<(), Failure> {
        match &mut self.file {
            Some(file) => file.seal(),
            None => Ok(()),
        }
    }

    /// Returns the current state, for [`Spool::roll_back_to`].
    pub fn mark(&self) -> SpoolMark {
        SpoolMark { count: self.count, framed: self.framed, bytes: self.bytes }
    }

    /// Discards the events that were appended after `mark`.
    pub fn roll_back_to(&mut self, mark: SpoolMark) -> Result<(), Failure> {
        self.count = mark.count;
        self.framed = mark.framed;
        self.bytes = mark.bytes;

        match &mut self.file {
            Some(file) => file.truncate(mark.framed),
            None => {
                self.memory.truncate(mark.count);
                Ok(())
            }
        }
    }

    /// Returns a reader that starts at the first event. The spool must have been sealed since the last push.
    pub fn read(&self) -> Result<SpoolReader<'_>, Failure> {
        let input = match &self.file {
            Some(file) => {
                let mut source = &file.file;
                source.seek(SeekFrom::Start(0)).map_err(|e| file.space.io_failure(&e))?;
                let stream = BufReader::with_capacity(BUFFER_BYTES, source);
                SpoolInput::File { stream, remaining: file.written, space: &file.space }
            }
            None => SpoolInput::Memory(self.memory.iter()),
        };
        Ok(SpoolReader { input, tables: &self.tables.all })
    }
}

/// A spool's file and write buffer. Dropping it releases its share of the spool space.
#[derive(Debug)]
struct SpoolFile {
    file: File,
    buffer: Vec<u8>,
    written: u64,
    space: Arc<SpoolSpace>,
}

impl SpoolFile {
    fn create(space: &Arc<SpoolSpace>) -> Result<Self, Failure> {
        let file = space.create_file()?;
        Ok(Self { file, buffer: Vec::with_capacity(BUFFER_BYTES), written: 0, space: Arc::clone(space) })
    }

    /// Encodes an event as a frame at the end of the file. A large event bypasses the write buffer.
    fn append(&mut self, spooled: &mut SpooledEvent, tables: &mut SpoolTables) -> Result<(), Failure> {
        let table = tables.intern(spooled.table_mut()).to_le_bytes();
        match spooled {
            SpooledEvent::Rows(SpooledRows { event, resets_omitted, .. }) => {
                self.buffer.push(if *resets_omitted { FRAME_RESETTING_ROWS } else { FRAME_ROWS });
                self.buffer.extend_from_slice(&table);
                self.buffer.extend_from_slice(&event_length(event).to_le_bytes());
                if event.len() > BUFFER_BYTES {
                    self.flush()?;
                    return self.write(event);
                }
                self.buffer.extend_from_slice(event);
            }
            SpooledEvent::Excluded(excluded) => {
                self.buffer.extend_from_slice(&[
                    FRAME_EXCLUDED_ROWS,
                    excluded.kind as u8,
                    excluded.may_cascade.into(),
                ]);
                self.buffer.extend_from_slice(&table);
                self.buffer.extend_from_slice(&excluded.rows.to_le_bytes());
            }
        }

        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), Failure> {
        // `write` borrows all of `self`. The buffer is put back, so that its allocation is reused.
        let buffer = std::mem::take(&mut self.buffer);
        let written = self.write(&buffer);
        self.buffer = buffer;
        self.buffer.clear();
        written
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.space.reserve(bytes.len() as u64)?;
        self.written += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|e| self.space.io_failure(&e))
    }

    fn seal(&mut self) -> Result<(), Failure> {
        self.flush()?;
        self.buffer = Vec::new();
        Ok(())
    }

    fn truncate(&mut self, len: u64) -> Result<(), Failure> {
        self.flush()?;
        self.file.set_len(len).map_err(|e| self.space.io_failure(&e))?;
        self.file.seek(SeekFrom::Start(len)).map_err(|e| self.space.io_failure(&e))?;

        self.space.release(self.written.saturating_sub(len));
        self.written = len;
        Ok(())
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.space.release(self.written);
    }
}

enum SpoolInput<'a> {
    Memory(std::slice::Iter<'a, SpooledEvent>),
    File { stream: BufReader<&'a File>, remaining: u64, space: &'a SpoolSpace },
}

/// Iterates over the events of a spool.
pub struct SpoolReader<'a> {
    input: SpoolInput<'a>,
    tables: &'a [Arc<TableMap>],
}

impl SpoolReader<'_> {
    /// Returns the next event, or `None` after the last event.
    pub fn next_event(&mut self) -> Result<Option<SpooledEvent>, Failure> {
        match &mut self.input {
            SpoolInput::Memory(events) => Ok(events.next().cloned()),
            SpoolInput::File { remaining: 0, .. } => Ok(None),
            SpoolInput::File { stream, remaining, space } => {
                let event = read_frame(stream, self.tables).map_err(|e| space.io_failure(&e))?;
                *remaining = remaining.saturating_sub(size_in_file(&event));
                Ok(Some(event))
            }
        }
    }
}

fn read_frame(stream: &mut impl Read, tables: &[Arc<TableMap>]) -> io::Result<SpooledEvent> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the spool file is corrupt");
    let table = |number| tables.get(u32::from_le_bytes(number) as usize).map(Arc::clone).ok_or_else(damaged);

    match read_array::<1>(stream)? {
        [kind @ (FRAME_ROWS | FRAME_RESETTING_ROWS)] => {
            let table = table(read_array(stream)?)?;
            let mut event = vec![0; u32::from_le_bytes(read_array(stream)?) as usize];
            stream.read_exact(&mut event)?;
            Ok(SpooledEvent::Rows(SpooledRows {
                table,
                event: event.into(),
                resets_omitted: kind == FRAME_RESETTING_ROWS,
            }))
        }
        [FRAME_EXCLUDED_ROWS] => {
            let [kind, may_cascade] = read_array(stream)?;
            let kind = [RowsKind::Write, RowsKind::Update, RowsKind::Delete]
                .into_iter()
                .find(|k| *k as u8 == kind)
                .ok_or_else(damaged)?;
            let table = table(read_array(stream)?)?;
            Ok(SpooledEvent::Excluded(ExcludedRows {
                kind,
                may_cascade: may_cascade != 0,
                table,
                rows: u64::from_le_bytes(read_array(stream)?),
            }))
        }
        _ => Err(damaged()),
    }
}

fn read_array<const N: usize>(stream: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

/// Returns the length of an event. It always fits, because the event header stores it in 32 bits.
fn event_length(raw: &Bytes) -> u32 {
    u32::try_from(raw.len()).unwrap_or(u32::MAX)
}

fn size_in_file(event: &SpooledEvent) -> u64 {
    match event {
        SpooledEvent::Rows(rows) => ROWS_FRAME_HEADER_BYTES + rows.event.len() as u64,
        SpooledEvent::Excluded(_) => EXCLUDED_FRAME_BYTES,
    }
}

fn size_in_memory(event: &SpooledEvent) -> u64 {
    match event {
        SpooledEvent::Rows(rows) => OVERHEAD_BYTES + rows.event.len() as u64,
        SpooledEvent::Excluded(_) => OVERHEAD_BYTES,
    }
}

#[cfg(test)]
impl Spool {
    pub fn len(&self) -> usize {
        self.count
    }
}

#[cfg(test)]
pub(crate) mod tests;
