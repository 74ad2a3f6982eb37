//! Reads the events inside a TRANSACTION_PAYLOAD event.
//!
//! Each event is decompressed on demand into a reused buffer.

use std::io::{self, BufRead, Read};

use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::checksum::ChecksumAlgorithm;
use crate::decoder::Decoder;
use crate::error::{DecodeError, DecodeErrorKind};
use crate::event::{Event, PayloadEvent};
use crate::flavor::Flavor;
use crate::header::{
    EVENT_SIZE_OFFSET, EventHeader, HEADER_LEN, LOG_POS_OFFSET, TYPE_CODE_OFFSET, type_code as code,
};

/// Values of [`PayloadEvent::compression`].
const ZSTD: u64 = 0;
const NONE: u64 = 255;

/// An event from a transaction payload, in the form that it would have outside the payload.
#[derive(Debug)]
pub struct PayloadItem<'r> {
    /// The event header, with the end position of the payload.
    pub header: EventHeader,
    /// The event.
    pub event: Event<'r>,
    /// The raw event, with a checksum if the stream has checksums.
    pub raw: &'r [u8],
}

/// Decompresses and decodes the events of a transaction payload one at a time.
#[derive(Debug)]
pub struct PayloadReader<'a> {
    source: PayloadData<'a>,
    decoder: Decoder,
    outer: EventHeader,
    checksum: ChecksumAlgorithm,
    /// The number of uncompressed bytes that remain, according to the payload header.
    remaining: u64,
    max_event_bytes: u64,
    buffer: Vec<u8>,
}

impl<'a> PayloadEvent<'a> {
    /// Creates a reader of the events in the payload. `outer` is the header of the payload event. The reader
    /// rejects an event larger than `max_event_bytes` before decompressing it.
    ///
    /// # Errors
    /// Fails if the compression algorithm is unknown or the zstd frame header is invalid.
    pub fn reader(
        &self,
        outer: &EventHeader,
        max_event_bytes: u64,
    ) -> Result<PayloadReader<'a>, DecodeError> {
        self.reader_of(Box::new(self.data), self.data.len() as u64, outer, max_event_bytes)
    }

    /// Works like [`Self::reader`] for data that the caller has stored elsewhere, and that has `data_bytes`.
    ///
    /// # Errors
    /// Fails like [`Self::reader`].
    pub fn reader_of<'d>(
        &self,
        mut data: Box<dyn BufRead + Send + 'd>,
        data_bytes: u64,
        outer: &EventHeader,
        max_event_bytes: u64,
    ) -> Result<PayloadReader<'d>, DecodeError> {
        let zstd = match self.compression {
            ZSTD => {
                let mut frame = Box::new(FrameDecoder::new());
                frame.init(&mut data).map_err(|e| decompression_error(&e))?;
                Some(frame)
            }
            NONE => None,
            other => {
                return Err(DecodeError::unsupported(HEADER_LEN, "transaction compression algorithm", other));
            }
        };

        let remaining = match (self.compression, self.uncompressed_size) {
            // An uncompressed payload omits the size.
            (NONE, 0) => data_bytes,
            (_, size) => size,
        };

        Ok(PayloadReader {
            source: PayloadData { data, zstd },
            decoder: Decoder::new(Flavor::MySql),
            outer: *outer,
            checksum: self.checksum,
            remaining,
            max_event_bytes,
            buffer: Vec::new(),
        })
    }
}

impl PayloadReader<'_> {
    /// Returns the next event, or `None` once the whole payload has been read.
    ///
    /// # Errors
    /// Fails if the data is corrupt or differs from its declared size. The transaction must then not be
    /// applied.
    pub fn advance(&mut self) -> Result<Option<PayloadItem<'_>>, DecodeError> {
        self.buffer.clear();
        if self.remaining == 0 {
            self.fill(1)?;
            if self.buffer.is_empty() {
                return Ok(None);
            }
            return Err(DecodeError::invalid(
                0,
                "compressed transaction: it is larger than its declared size",
            ));
        }

        self.fill(HEADER_LEN as u64)?;
        let mut header = EventHeader::parse(&self.buffer)?;
        let size = u64::from(header.event_size);
        if size > self.max_event_bytes {
            return Err(DecodeError::new(
                EVENT_SIZE_OFFSET,
                DecodeErrorKind::TooLarge { size, limit: self.max_event_bytes },
            ));
        }
        if size < HEADER_LEN as u64 || size > self.remaining {
            return Err(invalid_size_error());
        }

        self.fill(size - HEADER_LEN as u64)?;
        if (self.buffer.len() as u64) < size {
            let left = self.buffer.len();
            return Err(DecodeError::new(left, DecodeErrorKind::Truncated { wanted: size, left }));
        }
        self.remaining -= size;
        if !is_allowed_in_payload(header.type_code) {
            let kind = u64::from(header.type_code);
            return Err(DecodeError::unsupported(
                TYPE_CODE_OFFSET,
                "event in a compressed transaction: type",
                kind,
            ));
        }

        header.log_pos = self.outer.log_pos;
        self.rewrite_as_stream_event(&mut header)?;
        let end = size as usize;
        let event = self.decoder.decode_inner(&header, &self.buffer[HEADER_LEN..end])?;
        Ok(Some(PayloadItem { header, event, raw: &self.buffer }))
    }

    /// Decompresses up to `len` more bytes into the buffer. The buffer grows only with the actual data, so a
    /// corrupt length cannot cause a large allocation.
    fn fill(&mut self, len: u64) -> Result<(), DecodeError> {
        let read = Read::by_ref(&mut self.source).take(len).read_to_end(&mut self.buffer);
        read.map(|_| ()).map_err(|e| decompression_error(&e))
    }

    /// Rewrites the buffered event as an event of the enclosing stream: sets its size and position, and
    /// appends a checksum if the stream has checksums.
    fn rewrite_as_stream_event(&mut self, header: &mut EventHeader) -> Result<(), DecodeError> {
        if self.checksum == ChecksumAlgorithm::Crc32 {
            header.event_size = header.event_size.checked_add(4).ok_or_else(invalid_size_error)?;
        }
        self.buffer[EVENT_SIZE_OFFSET..][..4].copy_from_slice(&header.event_size.to_le_bytes());
        self.buffer[LOG_POS_OFFSET..][..4].copy_from_slice(&header.log_pos.to_le_bytes());

        if self.checksum == ChecksumAlgorithm::Crc32 {
            let crc = crc32fast::hash(&self.buffer);
            self.buffer.extend_from_slice(&crc.to_le_bytes());
        }
        Ok(())
    }
}

/// Returns whether an event type may occur in a transaction payload. GTID events and events that control the
/// stream may not.
fn is_allowed_in_payload(type_code: u8) -> bool {
    !matches!(
        type_code,
        code::FORMAT_DESCRIPTION
            | code::ROTATE
            | code::STOP
            | code::TRANSACTION_PAYLOAD
            | code::GTID
            | code::GTID_TAGGED
            | code::ANONYMOUS_GTID
            | code::PREVIOUS_GTIDS
            | code::HEARTBEAT
            | code::HEARTBEAT_V2
    )
}

fn invalid_size_error() -> DecodeError {
    DecodeError::invalid(EVENT_SIZE_OFFSET, "size of an event in a compressed transaction")
}

fn decompression_error(error: &dyn std::fmt::Display) -> DecodeError {
    DecodeError::new(0, DecodeErrorKind::Decompress(error.to_string()))
}

/// The bytes of the payload's events, decompressed as they are read.
struct PayloadData<'a> {
    data: Box<dyn BufRead + Send + 'a>,
    /// `None` if the data is not compressed.
    zstd: Option<Box<FrameDecoder>>,
}

impl std::fmt::Debug for PayloadData<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.zstd.is_some() { "Zstd" } else { "Plain" })
    }
}

impl Read for PayloadData<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let Some(frame) = &mut self.zstd else { return self.data.read(buf) };
        loop {
            while frame.can_collect() == 0 && !frame.is_finished() {
                frame
                    .decode_blocks(&mut self.data, BlockDecodingStrategy::UptoBlocks(1))
                    .map_err(io::Error::other)?;
            }
            let len = frame.read(buf)?;
            if len > 0 || buf.is_empty() {
                return Ok(len);
            }

            let sum = frame.get_checksum_from_data();
            if sum.is_some() && sum != frame.get_calculated_checksum() {
                return Err(io::Error::other("the checksum of a zstd frame does not match"));
            }
            if self.data.fill_buf()?.is_empty() {
                return Ok(0);
            }
            // A writer may end a frame and begin another.
            frame.reset(&mut self.data).map_err(io::Error::other)?;
        }
    }
}

#[cfg(test)]
mod tests;
