//! The events of one transaction: in memory while it is small, else in a file that no one else sees.
use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    sync::Arc,
};

use bytes::Bytes;
use dm_binlog::{DecodeError, RowsEvent, RowsKind, TableMap};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::spool_space::SpoolSpace;
use crate::failure::Failure;

/// What is written to the file at once, and read from it.
const BUFFER_BYTES: usize = 256 << 10;
/// About what an event takes in memory beside its bytes.
const OVERHEAD_BYTES: u64 = 64;
const EVENT: u8 = 0;
const PASSED: u8 = 1;
const RESETTING_EVENT: u8 = 2;

/// What is kept of one row event.
#[derive(Debug, Clone)]
pub enum Held {
    Rows(HeldRows),
    /// Of a table that is not replicated.
    Passed(Passed),
}

/// A row event as it came, without its checksum, and its table.
#[derive(Debug, Clone)]
pub struct HeldRows {
    pub table: Arc<TableMap>,
    pub event: Bytes,
    /// The event is an UPDATE that also resets the columns which its after images omit to their defaults.
    pub resets_omitted: bool,
}

impl HeldRows {
    /// The event. Its checksum was compared and its table found when it came: what is left to read are the bits for its columns.
    pub fn read(&self) -> Result<RowsEvent<'_>, DecodeError> {
        RowsEvent::of_table(&self.event, Arc::clone(&self.table))
    }
}

/// Row changes that are not kept; they count in the ordinals of parts.
#[derive(Debug, Clone)]
pub struct Passed {
    pub kind: RowsKind,
    pub rows: u64,
    pub table: Arc<TableMap>,
}

impl Held {
    fn table(&mut self) -> &mut Arc<TableMap> {
        match self {
            Self::Rows(rows) => &mut rows.table,
            Self::Passed(passed) => &mut passed.table,
        }
    }
}

/// The tables of a transaction's events. Each is kept once, also where the source closes and opens it between statements and gives it another
/// number each time. Files name them by their place here.
#[derive(Debug, Default)]
struct SpoolTables {
    all: Vec<Arc<TableMap>>,
    by_name: HashMap<u64, u32>,
}

impl SpoolTables {
    /// Gives the place of a table, and puts the one that is kept there in place of its equal.
    fn keep(&mut self, table: &mut Arc<TableMap>) -> u32 {
        let name = xxh3_64_with_seed(&table.table, xxh3_64(&table.schema));
        if let Some(&number) = self.by_name.get(&name)
            && let Some(known) = self.all.get(number as usize)
            && (Arc::ptr_eq(known, table) || is_same(known, table))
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

fn is_same(a: &TableMap, b: &TableMap) -> bool {
    a.schema == b.schema && a.table == b.table && a.columns == b.columns && a.primary_key == b.primary_key
}

/// A state to which a spool can go back.
#[derive(Debug, Clone, Copy)]
pub struct SpoolMark {
    count: usize,
    framed: u64,
    bytes: u64,
}

/// Events in order. Beyond the space's bound in memory all of them move to an unnamed file, which the system removes with
/// the process.
#[derive(Debug, Default)]
pub struct Spool {
    memory: Vec<Held>,
    /// Number of events.
    count: usize,
    /// What they take in the file, written or not.
    framed: u64,
    /// What they take in memory, held there or not.
    bytes: u64,
    file: Option<SpoolFile>,
    tables: SpoolTables,
}

impl Spool {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Adds an event at the end.
    ///
    /// # Errors
    /// The disk is full, or the space for spools is.
    pub fn push(&mut self, mut held: Held, space: &Arc<SpoolSpace>) -> Result<(), Failure> {
        self.count += 1;
        self.framed += framed(&held);
        self.bytes += in_memory(&held);
        if let Some(file) = &mut self.file {
            return file.append(&mut held, &mut self.tables);
        }
        self.tables.keep(held.table());
        self.memory.push(held);
        if self.bytes > space.memory_bytes() { self.spill(space) } else { Ok(()) }
    }

    /// What it takes in memory now, about; nothing where it is in a file.
    pub fn memory_bytes(&self) -> u64 {
        if self.file.is_some() { 0 } else { self.bytes }
    }

    /// It has a file.
    pub fn is_on_disk(&self) -> bool {
        self.file.is_some()
    }

    /// Moves everything to the file, if it is not there.
    pub fn spill(&mut self, space: &Arc<SpoolSpace>) -> Result<(), Failure> {
        if self.file.is_some() {
            return Ok(());
        }
        let mut file = SpoolFile::create(space)?;
        for mut held in self.memory.drain(..) {
            file.append(&mut held, &mut self.tables)?;
        }
        self.memory.shrink_to_fit();
        self.file = Some(file);
        Ok(())
    }

    /// Writes what waits in memory to the file, if there is one, and gives that memory back.
    pub fn seal(&mut self) -> Result<(), Failure> {
        match &mut self.file {
            Some(file) => file.seal(),
            None => Ok(()),
        }
    }

    /// The present state.
    pub fn mark(&self) -> SpoolMark {
        SpoolMark { count: self.count, framed: self.framed, bytes: self.bytes }
    }

    /// Forgets what came after a mark.
    pub fn go_back(&mut self, mark: SpoolMark) -> Result<(), Failure> {
        (self.count, self.framed, self.bytes) = (mark.count, mark.framed, mark.bytes);
        match &mut self.file {
            Some(file) => file.cut(mark.framed),
            None => {
                self.memory.truncate(mark.count);
                Ok(())
            }
        }
    }

    /// Reads them from the beginning; whatever was pushed has to be sealed.
    pub fn read(&self) -> Result<SpoolReader<'_>, Failure> {
        let from = match &self.file {
            Some(file) => {
                let mut source = &file.file;
                source.seek(SeekFrom::Start(0)).map_err(|e| file.space.broken(&e))?;
                let stream = BufReader::with_capacity(BUFFER_BYTES, source);
                From::File { stream, left: file.written, space: &file.space }
            }
            None => From::Memory(self.memory.iter()),
        };
        Ok(SpoolReader { from, tables: &self.tables.all })
    }
}

/// The file, what is not written yet, and its share of the space.
#[derive(Debug)]
struct SpoolFile {
    file: File,
    buffer: Vec<u8>,
    written: u64,
    space: Arc<SpoolSpace>,
}

impl SpoolFile {
    fn create(space: &Arc<SpoolSpace>) -> Result<Self, Failure> {
        let file = space.file()?;
        Ok(Self { file, buffer: Vec::with_capacity(BUFFER_BYTES), written: 0, space: Arc::clone(space) })
    }

    fn append(&mut self, held: &mut Held, tables: &mut SpoolTables) -> Result<(), Failure> {
        let table = tables.keep(held.table()).to_le_bytes();
        match held {
            Held::Rows(HeldRows { event, resets_omitted, .. }) => {
                self.buffer.push(if *resets_omitted { RESETTING_EVENT } else { EVENT });
                self.buffer.extend_from_slice(&table);
                self.buffer.extend_from_slice(&length(event).to_le_bytes());
                if event.len() > BUFFER_BYTES {
                    self.write_out()?;
                    return self.write(event);
                }
                self.buffer.extend_from_slice(event);
            }
            Held::Passed(passed) => {
                self.buffer.extend_from_slice(&[PASSED, passed.kind as u8]);
                self.buffer.extend_from_slice(&table);
                self.buffer.extend_from_slice(&passed.rows.to_le_bytes());
            }
        }
        if self.buffer.len() >= BUFFER_BYTES { self.write_out() } else { Ok(()) }
    }

    fn write_out(&mut self) -> Result<(), Failure> {
        let buffer = std::mem::take(&mut self.buffer);
        let written = self.write(&buffer);
        self.buffer = buffer;
        self.buffer.clear();
        written
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.space.take(bytes.len() as u64)?;
        self.written += bytes.len() as u64;
        self.file.write_all(bytes).map_err(|e| self.space.broken(&e))
    }

    fn seal(&mut self) -> Result<(), Failure> {
        self.write_out()?;
        self.buffer = Vec::new();
        Ok(())
    }

    fn cut(&mut self, len: u64) -> Result<(), Failure> {
        self.write_out()?;
        let cut = self.file.set_len(len).and_then(|()| self.file.seek(SeekFrom::Start(len)));
        cut.map_err(|e| self.space.broken(&e))?;
        self.space.give_back(self.written.saturating_sub(len));
        self.written = len;
        Ok(())
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        self.space.give_back(self.written);
    }
}

enum From<'a> {
    Memory(std::slice::Iter<'a, Held>),
    File { stream: BufReader<&'a File>, left: u64, space: &'a SpoolSpace },
}

/// Gives the events of a spool one by one.
pub struct SpoolReader<'a> {
    from: From<'a>,
    tables: &'a [Arc<TableMap>],
}

impl SpoolReader<'_> {
    /// The next one, `None` after the last.
    pub fn advance(&mut self) -> Result<Option<Held>, Failure> {
        match &mut self.from {
            From::Memory(events) => Ok(events.next().cloned()),
            From::File { left: 0, .. } => Ok(None),
            From::File { stream, left, space } => {
                let held = frame(stream, self.tables).map_err(|e| space.broken(&e))?;
                *left = left.saturating_sub(framed(&held));
                Ok(Some(held))
            }
        }
    }
}

fn frame(stream: &mut impl Read, tables: &[Arc<TableMap>]) -> io::Result<Held> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "the file is not what was written");
    let table = |number| tables.get(u32::from_le_bytes(number) as usize).map(Arc::clone).ok_or_else(damaged);
    match number::<1>(stream)? {
        [kind @ (EVENT | RESETTING_EVENT)] => {
            let table = table(number(stream)?)?;
            let mut event = vec![0; u32::from_le_bytes(number(stream)?) as usize];
            stream.read_exact(&mut event)?;
            Ok(Held::Rows(HeldRows { table, event: event.into(), resets_omitted: kind == RESETTING_EVENT }))
        }
        [PASSED] => {
            let [kind] = number(stream)?;
            let kind = [RowsKind::Write, RowsKind::Update, RowsKind::Delete]
                .into_iter()
                .find(|k| *k as u8 == kind)
                .ok_or_else(damaged)?;
            let table = table(number(stream)?)?;
            Ok(Held::Passed(Passed { kind, table, rows: u64::from_le_bytes(number(stream)?) }))
        }
        _ => Err(damaged()),
    }
}

fn number<const N: usize>(stream: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes).map(|()| bytes)
}

/// An event's length fits: its header has 32 bits for it.
fn length(raw: &Bytes) -> u32 {
    u32::try_from(raw.len()).unwrap_or(u32::MAX)
}

fn framed(held: &Held) -> u64 {
    match held {
        Held::Rows(rows) => 9 + rows.event.len() as u64,
        Held::Passed(_) => 14,
    }
}

fn in_memory(held: &Held) -> u64 {
    match held {
        Held::Rows(rows) => OVERHEAD_BYTES + rows.event.len() as u64,
        Held::Passed(_) => OVERHEAD_BYTES,
    }
}

#[cfg(test)]
impl Spool {
    pub fn len(&self) -> usize {
        self.count
    }
}

#[cfg(test)]
pub mod tests;
