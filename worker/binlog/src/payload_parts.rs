//! Verifies a TRANSACTION_PAYLOAD event that arrives in parts, because it is too large to be held in memory.

use std::ops::Range;

use crate::checksum::ChecksumAlgorithm;
use crate::error::{DecodeError, DecodeErrorKind};
use crate::event::PayloadEvent;
use crate::event_hash::EventHasher;
use crate::header::{EVENT_SIZE_OFFSET, EventHeader, HEADER_LEN, TYPE_CODE_OFFSET, type_code};
use crate::reader::Reader;

/// The progress through one event.
#[derive(Debug)]
pub struct PayloadParts {
    /// The event's header.
    pub header: EventHeader,
    /// The event without its data.
    pub event: PayloadEvent<'static>,
    /// The offsets of the compressed data in the event. Only the checksum follows.
    data: Range<u64>,
    received: u64,
    crc: crc32fast::Hasher,
    stored_crc: Vec<u8>,
    hasher: EventHasher,
}

impl PayloadParts {
    /// Returns `None` unless `first` is the start of an incomplete payload event. The caller must then pass `first` to
    /// [`Self::push`] too.
    ///
    /// # Errors
    /// Fails if the fields before the data are corrupt or incomplete.
    pub fn begin(first: &[u8], checksum: Option<ChecksumAlgorithm>) -> Result<Option<Self>, DecodeError> {
        if first.get(TYPE_CODE_OFFSET) != Some(&type_code::TRANSACTION_PAYLOAD) {
            return Ok(None);
        }
        let header = EventHeader::parse(first)?;
        if first.len() >= header.event_size as usize {
            return Ok(None);
        }

        let mut reader = Reader::with_base(&first[HEADER_LEN..], HEADER_LEN);
        let (event, size) = PayloadEvent::decode_fields(&mut reader, checksum)?;
        let start = reader.offset() as u64;
        let data = start..start.saturating_add(size);
        if data.end.saturating_add(event.checksum.size() as u64) != u64::from(header.event_size) {
            return Err(DecodeError::invalid(EVENT_SIZE_OFFSET, "size of a compressed transaction"));
        }

        Ok(Some(Self {
            header,
            event,
            data,
            received: 0,
            crc: crc32fast::Hasher::new(),
            stored_crc: Vec::new(),
            hasher: EventHasher::new(&header, checksum),
        }))
    }

    /// Consumes the next part, and returns the compressed data in it.
    ///
    /// # Errors
    /// Fails if the part exceeds the event, or completes an event whose checksum is wrong.
    pub fn push<'p>(&mut self, part: &'p [u8]) -> Result<&'p [u8], DecodeError> {
        let index_of = |offset: u64| offset.saturating_sub(self.received).min(part.len() as u64) as usize;
        let start = index_of(self.data.start);
        let (checked, trailer) = part.split_at(index_of(self.data.end));

        self.received += part.len() as u64;
        if self.received > u64::from(self.header.event_size) {
            return Err(DecodeError::invalid(EVENT_SIZE_OFFSET, "size of a compressed transaction"));
        }

        self.hasher.update(part);
        self.crc.update(checked);
        self.stored_crc.extend_from_slice(trailer);
        // The conversion succeeds once all four bytes of the checksum have arrived.
        if let Ok(stored) = self.stored_crc.as_slice().try_into().map(u32::from_le_bytes) {
            let computed = self.crc.clone().finalize();
            if stored != computed {
                return Err(DecodeError::new(
                    self.data.end as usize,
                    DecodeErrorKind::Checksum { stored, computed },
                ));
            }
        }
        Ok(&checked[start..])
    }

    /// Returns whether all parts have been consumed.
    pub fn is_complete(&self) -> bool {
        self.received == u64::from(self.header.event_size)
    }

    /// Returns the [`crate::hash_event`] of the complete event.
    pub fn hash(&self) -> u64 {
        self.hasher.finish()
    }

    /// Returns the size of the compressed data.
    pub fn data_bytes(&self) -> u64 {
        self.data.end - self.data.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: [u8; 40] = [7; 40];

    fn event(checksum: ChecksumAlgorithm) -> Vec<u8> {
        let mut event = [&[0; HEADER_LEN][..], &[1, 1, 40, 2, 1, 0, 3, 1, 99, 0], &DATA].concat();
        event[4] = type_code::TRANSACTION_PAYLOAD;
        event[9] = (event.len() + checksum.size()) as u8;
        let crc = crc32fast::hash(&event).to_le_bytes();
        [&event, &crc[..checksum.size()]].concat()
    }

    /// Passes 32 bytes and then parts of `size` bytes, and returns the data.
    fn receive(event: &[u8], checksum: ChecksumAlgorithm, size: usize) -> Result<Vec<u8>, DecodeError> {
        let (first, rest) = event.split_at(32);
        let mut parts = PayloadParts::begin(first, Some(checksum))?.unwrap();
        let mut data = Vec::new();
        for part in std::iter::once(first).chain(rest.chunks(size)) {
            assert!(!parts.is_complete());
            data.extend_from_slice(parts.push(part)?);
        }
        assert!(parts.is_complete());
        assert_eq!((parts.event.uncompressed_size, parts.data_bytes()), (99, 40));
        Ok(data)
    }

    #[test]
    fn parts_of_any_size_yield_the_data() {
        for checksum in [ChecksumAlgorithm::None, ChecksumAlgorithm::Crc32] {
            assert!(PayloadParts::begin(&event(checksum), Some(checksum)).unwrap().is_none());
            for size in 1..50 {
                assert_eq!(receive(&event(checksum), checksum, size).unwrap(), DATA);
            }
        }
    }

    #[test]
    fn a_changed_or_an_added_byte_is_rejected() {
        let checksum = ChecksumAlgorithm::Crc32;
        for at in (0..event(checksum).len()).filter(|at| *at != 4) {
            let mut event = event(checksum);
            event[at] ^= 1;
            assert!(receive(&event, checksum, 3).is_err(), "{at}");
        }
        assert!(receive(&[event(checksum), vec![0]].concat(), checksum, 100).is_err());
    }
}
