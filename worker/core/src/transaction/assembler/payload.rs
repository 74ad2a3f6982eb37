//! Decompresses a compressed transaction (`binlog_transaction_compression`) one event at a time.
//!
//! A large one arrives in parts. They wait in a temporary file until the checksum is verified, so the memory that a
//! transaction needs does not depend on its compressed size either. The source limits that file to 1 GiB.
use std::{
    fs::File,
    io::{BufReader, Seek, Write},
};

use bytes::Bytes;
use dm_binlog::{Decoder, Event, EventHeader, PayloadEvent, PayloadParts, hash_event};
use dm_proto::error::Code;
use dm_worker_db::{failure::Failure, source::corrupt_event_failure};

use super::{Assembler, MAX_EVENT_BYTES, Transaction};

const READ_BUFFER_BYTES: usize = 256 << 10;

/// The parts of a compressed transaction that have arrived.
pub(super) struct SpooledPayload {
    parts: PayloadParts,
    /// The compressed data. Reading it takes the file, which frees its disk space before the rows are applied.
    file: Option<File>,
}

impl Assembler {
    /// Decodes the next event of a stream, or consumes a part of one. Returns `None` if further parts follow.
    pub fn decode<'a>(
        &mut self,
        decoder: &mut Decoder,
        raw: &'a Bytes,
    ) -> Result<Option<(EventHeader, Event<'a>)>, Failure> {
        let corrupt = |error| corrupt_event_failure(self.position.text(), error);

        self.payload.take_if(|payload| payload.parts.is_complete());
        if self.payload.is_none()
            && let Some(parts) = PayloadParts::begin(raw, decoder.checksum()).map_err(corrupt)?
        {
            let file = Some(self.space.create_file()?);
            self.payload = Some(Box::new(SpooledPayload { parts, file }));
        }

        let Some(SpooledPayload { parts, file: Some(file) }) = self.payload.as_deref_mut() else {
            return decoder.decode(raw).map(Some).map_err(corrupt);
        };
        let data = parts.push(raw).map_err(corrupt)?;
        file.write_all(data).map_err(|error| self.space.io_failure(&error))?;
        if !parts.is_complete() {
            return Ok(None);
        }
        Ok(Some((parts.header, Event::Payload(parts.event.clone()))))
    }

    /// Returns whether the last call of [`Self::decode`] has consumed only a part of an event.
    pub fn is_event_split(&self) -> bool {
        self.payload.is_some()
    }

    /// Returns the fingerprint of the event that [`Self::decode`] has just returned for `raw`.
    pub fn hash_event(&self, decoder: &Decoder, header: &EventHeader, raw: &Bytes) -> u64 {
        match &self.payload {
            Some(payload) => payload.parts.hash(),
            None => hash_event(header, raw, decoder.checksum()),
        }
    }

    /// Handles the events of a compressed transaction, which all end where the payload ends.
    pub(super) fn handle_payload(
        &mut self,
        outer: &EventHeader,
        payload: &PayloadEvent<'_>,
    ) -> Result<Option<Transaction>, Failure> {
        let corrupt = |error| corrupt_event_failure("in a compressed transaction", error);

        let reader = if let Some(spooled) = &mut self.payload
            && let Some(mut file) = spooled.file.take()
        {
            file.rewind().map_err(|error| self.space.io_failure(&error))?;
            let data = Box::new(BufReader::with_capacity(READ_BUFFER_BYTES, file));
            payload.reader_of(data, spooled.parts.data_bytes(), outer, MAX_EVENT_BYTES)
        } else {
            payload.reader(outer, MAX_EVENT_BYTES)
        };
        let mut reader = reader.map_err(corrupt)?;

        let mut finished = None;
        while let Some(item) = reader.advance().map_err(corrupt)? {
            if finished.is_some() {
                return Err(Failure::new(
                    Code::BinlogCorrupt,
                    format!(
                        "a compressed transaction in the binlog has events after its commit (event type {})",
                        item.header.type_code
                    ),
                ));
            }
            finished = self.handle_event(&item.header, &item.event, &Bytes::copy_from_slice(item.raw))?;
        }
        Ok(finished)
    }
}
