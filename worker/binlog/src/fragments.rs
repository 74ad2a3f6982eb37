//! Reassembles the row events that MariaDB 12.3 and later split into fragments (`PARTIAL_ROW_DATA_EVENT`).

use crate::checksum::{CHECKSUM_LEN, ChecksumAlgorithm};
use crate::error::DecodeError;
use crate::header::{EVENT_SIZE_OFFSET, EventHeader, HEADER_LEN};
use crate::reader::Reader;

/// The flag of the first fragment, which has the size of the complete event.
const HAS_SIZE: u8 = 1;
/// The bytes of an event header that hold the event size.
const EVENT_SIZE_FIELD: std::ops::Range<usize> = EVENT_SIZE_OFFSET..EVENT_SIZE_OFFSET + 4;

/// One fragment of a row event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fragment<'a> {
    /// The number of fragments of the event.
    pub total: u32,
    /// The number of this fragment, starting at 1.
    pub number: u32,
    /// The size of the complete event. Only the first fragment has it.
    pub size: Option<u64>,
    /// This fragment's part of the event. The first part starts with the event header.
    pub bytes: &'a [u8],
}

impl<'a> Fragment<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let total = reader.u32()?;
        let number = reader.u32()?;
        let flags = reader.u8()?;
        let size = if flags & HAS_SIZE != 0 { Some(reader.u64()?) } else { None };
        Ok(Self { total, number, size, bytes: reader.rest() })
    }
}

/// Reassembles a row event from its fragments.
#[derive(Debug, Default)]
pub struct FragmentAssembler {
    /// The number of the next expected fragment, or 0 between events.
    next: u32,
    total: u32,
    size: u64,
    bytes: Vec<u8>,
}

impl FragmentAssembler {
    /// Returns whether some, but not all, fragments of an event have arrived.
    pub fn has_partial_event(&self) -> bool {
        self.next != 0
    }

    /// Adds the next fragment. After the last fragment, returns the complete raw event, with a checksum if
    /// `checksum` requires one.
    ///
    /// # Errors
    /// Fails if a fragment is missing or out of sequence, or the event exceeds `max_bytes`. The partial event
    /// is then discarded.
    pub fn push(
        &mut self,
        fragment: &Fragment<'_>,
        checksum: Option<ChecksumAlgorithm>,
        max_bytes: u64,
    ) -> Result<Option<Vec<u8>>, DecodeError> {
        let added = self.add(fragment, checksum, max_bytes);
        if added.is_err() {
            *self = Self::default();
        }
        added
    }

    /// Adds a fragment like [`Self::push`], but does not reset the state after an error.
    fn add(
        &mut self,
        fragment: &Fragment<'_>,
        checksum: Option<ChecksumAlgorithm>,
        max_bytes: u64,
    ) -> Result<Option<Vec<u8>>, DecodeError> {
        let invalid = |what| Err(DecodeError::invalid(HEADER_LEN, what));
        if fragment.number == 1
            && !self.has_partial_event()
            && let Some(size) = fragment.size
        {
            if size > max_bytes {
                return invalid("fragmented row event: it exceeds the maximum event size");
            }
            *self = Self { next: 1, total: fragment.total, size, bytes: Vec::new() };
        }

        let received = self.bytes.len() as u64 + fragment.bytes.len() as u64;
        let is_expected =
            self.has_partial_event() && fragment.number == self.next && fragment.total == self.total;
        if !is_expected || received > self.size {
            return invalid("fragmented row event: a fragment does not continue the previous fragment");
        }
        self.bytes.extend_from_slice(fragment.bytes);
        if self.next < self.total {
            self.next += 1;
            return Ok(None);
        }

        let Self { size, mut bytes, .. } = std::mem::take(self);
        if received != size {
            return invalid("fragmented row event: part of the event is missing");
        }
        let header = EventHeader::parse(&bytes)?;

        // The event's own checksum may have been omitted, because each fragment has one.
        let has_checksum = checksum == Some(ChecksumAlgorithm::Crc32);
        if has_checksum && u64::from(header.event_size) == size && ends_with_checksum(&bytes) {
            return Ok(Some(bytes));
        }

        let length = size + if has_checksum { CHECKSUM_LEN as u64 } else { 0 };
        let (Ok(length), Some(size_field)) = (u32::try_from(length), bytes.get_mut(EVENT_SIZE_FIELD)) else {
            return invalid("size of a fragmented row event");
        };
        size_field.copy_from_slice(&length.to_le_bytes());
        if has_checksum {
            let sum = crc32fast::hash(&bytes);
            bytes.extend_from_slice(&sum.to_le_bytes());
        }
        Ok(Some(bytes))
    }
}

/// Returns whether the last four bytes of `event` are the CRC32 of the rest.
fn ends_with_checksum(event: &[u8]) -> bool {
    event
        .split_last_chunk::<CHECKSUM_LEN>()
        .is_some_and(|(rest, sum)| crc32fast::hash(rest) == u32::from_le_bytes(*sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: u64 = 1 << 20;

    fn event(checksum: bool) -> Vec<u8> {
        let mut event = vec![7; HEADER_LEN + 500];
        let length = event.len() as u32 + if checksum { 4 } else { 0 };
        event[EVENT_SIZE_FIELD].copy_from_slice(&length.to_le_bytes());
        if checksum {
            let sum = crc32fast::hash(&event);
            event.extend_from_slice(&sum.to_le_bytes());
        }
        event
    }

    fn split(event: &[u8]) -> Vec<Fragment<'_>> {
        let chunks: Vec<_> = event.chunks(200).collect();
        let total = chunks.len() as u32;
        let size = |number| (number == 1).then_some(event.len() as u64);
        (1..)
            .zip(chunks)
            .map(|(number, bytes)| Fragment { total, number, size: size(number), bytes })
            .collect()
    }

    fn join(fragments: &[Fragment<'_>], checksum: ChecksumAlgorithm) -> Result<Option<Vec<u8>>, DecodeError> {
        let mut all = FragmentAssembler::default();
        let mut whole = None;
        for fragment in fragments {
            assert!(whole.is_none());
            whole = all.push(fragment, Some(checksum), MAX_BYTES)?;
        }
        assert_eq!(all.has_partial_event(), whole.is_none());
        Ok(whole)
    }

    #[test]
    fn reassembly_restores_the_original_event() {
        let (plain, protected) = (event(false), event(true));
        assert_eq!(join(&split(&plain), ChecksumAlgorithm::None).unwrap().unwrap(), plain);
        // With its checksum, and without.
        for sent in [&protected[..], &protected[..protected.len() - 4]] {
            assert_eq!(join(&split(sent), ChecksumAlgorithm::Crc32).unwrap().unwrap(), protected);
        }
    }

    #[test]
    fn inconsistent_fragments_are_rejected() {
        let event = event(false);
        let fragments = split(&event);
        let none = ChecksumAlgorithm::None;
        assert!(join(&fragments[..2], none).unwrap().is_none());
        assert!(join(&fragments[1..], none).is_err());
        assert!(join(&[fragments[0], fragments[2]], none).is_err());
        assert!(join(&[fragments[0], fragments[0]], none).is_err());
        let shorter = Fragment { bytes: &fragments[1].bytes[1..], ..fragments[1] };
        assert!(join(&[fragments[0], shorter, fragments[2]], none).is_err());
        let large = Fragment { size: Some(MAX_BYTES + 1), ..fragments[0] };
        assert!(join(&[large], none).unwrap_err().to_string().contains("exceeds the maximum event size"));
    }
}
