//! Verifies and hashes the events of a stream in which a large compressed transaction arrives in parts.
use dm_binlog::{DecodeError, Decoder, EventHeader, PayloadParts, hash_event};

#[derive(Debug, Default)]
pub(crate) struct EventVerifier {
    incomplete: Option<PayloadParts>,
}

impl EventVerifier {
    /// Returns whether further parts of the last event must follow.
    pub fn is_inside_event(&self) -> bool {
        self.incomplete.is_some()
    }

    /// Consumes an event or a part of one. Returns the event's header, and its hash if the event is complete and valid.
    pub fn push(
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
}
