//! Verifies and hashes the events of a stream in which a large compressed transaction arrives in parts.
use dm_binlog::{DecodeError, Decoder, EventHeader, FIRST_EVENT_POS, PayloadParts, hash_event};

use crate::error::RelayError;

/// The state of an event whose parts are arriving.
#[derive(Debug, Default)]
pub(crate) struct EventVerifier {
    incomplete: Option<PayloadParts>,
}

impl EventVerifier {
    /// Returns whether further parts of the last event must follow.
    pub(crate) fn is_inside_event(&self) -> bool {
        self.incomplete.is_some()
    }

    /// Consumes an event or a part of one. Returns the event's header, and its hash if the event is complete and valid.
    pub(crate) fn push(
        &mut self,
        decoder: &Decoder,
        part: &[u8],
    ) -> Result<(EventHeader, Option<u64>), DecodeError> {
        if self.incomplete.is_none() {
            self.incomplete = PayloadParts::begin(part, decoder.checksum())?;
        }
        let Some(parts) = &mut self.incomplete else {
            let header = decoder.verify(part)?;
            return Ok((header, Some(hash_event(&header, part, decoder.checksum()))));
        };

        parts.push(part)?;
        let header = parts.header;
        let complete = self.incomplete.take_if(|parts| parts.is_complete());
        Ok((header, complete.map(|parts| parts.hash())))
    }

    /// Consumes the event or the part that `file` has at offset `start`, and adopts the checksum algorithm of a format
    /// description.
    pub(crate) fn push_stored(
        &mut self,
        decoder: &mut Decoder,
        part: &[u8],
        file: &str,
        start: u64,
    ) -> Result<EventHeader, RelayError> {
        let (header, _) = self.push(decoder, part).map_err(RelayError::corrupt_event(file, start))?;

        // A format description with another size can seem to turn the checksums off, including its own.
        let is_format = decoder.observe_format_description(part).is_some();
        let has_own_size =
            header.next_position().is_none_or(|end| u64::from(end) == start + part.len() as u64);
        if start == FIRST_EVENT_POS && !(is_format && has_own_size) {
            return Err(RelayError::Corrupt(format!(
                "the relay log file {file} has no valid format description"
            )));
        }
        Ok(header)
    }
}
