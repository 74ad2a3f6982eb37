//! Reads events from a binlog file through a read-ahead buffer. A large compressed transaction is returned in parts.
use std::{fs::File, os::unix::fs::FileExt as _, path::Path};

use bytes::{Bytes, BytesMut};
use dm_binlog::{EventHeader, HEADER_LEN, type_code};

use crate::error::RelayError;

const READ_AHEAD_BYTES: u64 = 1 << 20;
/// A larger compressed transaction is split, as it is by the replication client.
const MAX_UNSPLIT_BYTES: usize = 16 << 20;
const PART_BYTES: usize = 64 << 10;
/// The largest `max_allowed_packet`, plus a margin for headers.
const MAX_EVENT_BYTES: usize = (1 << 30) + (1 << 20);

/// A buffered reader of the events in one binlog file.
#[derive(Debug)]
pub(crate) struct BinlogFileReader {
    file: File,
    name: String,
    pos: u64,
    buffer: BytesMut,
    /// The bytes that remain of an event which is being returned in parts.
    unread_event_bytes: usize,
}

/// The bytes that the reader returns next, and the bytes of their event that follow.
struct NextPart {
    size: usize,
    rest: usize,
}

impl NextPart {
    fn split_from(unread: usize) -> Self {
        let size = unread.min(PART_BYTES);
        Self { size, rest: unread - size }
    }
}

impl BinlogFileReader {
    /// Opens a binlog file at `pos`, which must be the start of an event or the end of the file.
    pub(crate) fn open(path: &Path, pos: u64) -> Result<Self, RelayError> {
        let file = File::open(path).map_err(RelayError::io("open", path))?;
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default().to_owned();
        Ok(Self { file, name, pos, buffer: BytesMut::new(), unread_event_bytes: 0 })
    }

    /// Returns the offset of the next event or part.
    pub(crate) fn pos(&self) -> u64 {
        self.pos
    }

    pub(crate) fn file_size(&self) -> Result<u64, RelayError> {
        self.file.metadata().map(|m| m.len()).map_err(RelayError::io("read", Path::new(&self.name)))
    }

    /// Returns whether further parts of the last event follow.
    pub(crate) fn is_inside_event(&self) -> bool {
        self.unread_event_bytes > 0
    }

    /// Returns the next event or part if all of it is in the buffer. Does not read from disk.
    pub(crate) fn take_buffered(&mut self) -> Result<Option<Bytes>, RelayError> {
        let Some(NextPart { size, rest }) = self.next_part_size()? else { return Ok(None) };
        if self.buffer.len() < size {
            return Ok(None);
        }

        self.pos += size as u64;
        self.unread_event_bytes = rest;
        Ok(Some(self.buffer.split_to(size).freeze()))
    }

    /// Returns `None` if the header of the next event is not buffered yet. Fails if the event's size is impossible.
    fn next_part_size(&self) -> Result<Option<NextPart>, RelayError> {
        if self.is_inside_event() {
            return Ok(Some(NextPart::split_from(self.unread_event_bytes)));
        }
        if self.buffer.len() < HEADER_LEN {
            return Ok(None);
        }

        let header =
            EventHeader::parse(&self.buffer).map_err(RelayError::corrupt_event(&self.name, self.pos))?;
        let size = header.event_size as usize;
        if !(HEADER_LEN..=MAX_EVENT_BYTES).contains(&size) {
            return Err(RelayError::Corrupt(format!(
                "the relay log event at ({}, {}) has an invalid size of {size} bytes",
                self.name, self.pos
            )));
        }

        let is_split = header.type_code == type_code::TRANSACTION_PAYLOAD && size > MAX_UNSPLIT_BYTES;
        Ok(Some(if is_split { NextPart::split_from(size) } else { NextPart { size, rest: 0 } }))
    }

    /// Reads more of the file into the buffer, but not beyond offset `end`. Returns `false` if nothing is
    /// left to read.
    pub(crate) fn fill_buffer(&mut self, end: u64) -> Result<bool, RelayError> {
        let buffered = self.buffer.len();
        let at = self.pos + buffered as u64;
        let missing = self.next_part_size()?.map_or(0, |next| next.size.saturating_sub(buffered) as u64);
        let wanted = missing.max(READ_AHEAD_BYTES).min(end.saturating_sub(at)) as usize;
        if wanted == 0 {
            return Ok(false);
        }

        self.buffer.resize(buffered + wanted, 0);
        let read = self.file.read_at(&mut self.buffer[buffered..], at);
        self.buffer.truncate(buffered + read.as_ref().map_or(0, |n| *n));
        read.map(|n| n > 0).map_err(RelayError::io("read", Path::new(&self.name)))
    }

    /// Returns the next event or part, or `None` if it does not end by offset `end`.
    pub(crate) fn next_event(&mut self, end: u64) -> Result<Option<Bytes>, RelayError> {
        loop {
            if let Some(event) = self.take_buffered()? {
                return Ok(Some(event));
            }
            if !self.fill_buffer(end)? {
                return Ok(None);
            }
        }
    }
}
