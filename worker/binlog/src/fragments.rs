//! Row events that MariaDB 12.3 and later write in pieces (`PARTIAL_ROW_DATA_EVENT`).

use crate::checksum::{CHECKSUM_LEN, ChecksumAlgorithm};
use crate::error::DecodeError;
use crate::header::{EventHeader, HEADER_LEN};
use crate::reader::Reader;

/// The first fragment says how long the whole event is.
const HAS_SIZE: u8 = 1;
/// Where an event's header has its size.
const SIZE: std::ops::Range<usize> = 9..13;

/// One piece of a row event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fragment<'a> {
    /// How many there are.
    pub total: u32,
    /// Which one this is, from 1 on.
    pub number: u32,
    /// Bytes of the whole event, in the first one.
    pub size: Option<u64>,
    /// Its part of the event, whose header comes first.
    pub bytes: &'a [u8],
}

impl<'a> Fragment<'a> {
    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let (total, number, flags) = (r.u32()?, r.u32()?, r.u8()?);
        let size = if flags & HAS_SIZE != 0 { Some(r.u64()?) } else { None };
        Ok(Self { total, number, size, bytes: r.rest() })
    }
}

/// Puts them together again.
#[derive(Debug, Default)]
pub struct Fragments {
    /// Number of the next one; 0: none is open.
    next: u32,
    total: u32,
    size: u64,
    bytes: Vec<u8>,
}

impl Fragments {
    /// Some have come, and not all.
    pub fn is_open(&self) -> bool {
        self.next != 0
    }

    /// Takes the next one; gives the whole event with the last, as it would have come, protected by `checksum`. No event may have more
    /// than `most` bytes.
    ///
    /// # Errors
    /// They are not of one event, or it is too large.
    pub fn push(
        &mut self,
        fragment: &Fragment<'_>,
        checksum: Option<ChecksumAlgorithm>,
        most: u64,
    ) -> Result<Option<Vec<u8>>, DecodeError> {
        let added = self.add(fragment, checksum, most);
        if added.is_err() {
            *self = Self::default();
        }
        added
    }

    fn add(
        &mut self,
        fragment: &Fragment<'_>,
        checksum: Option<ChecksumAlgorithm>,
        most: u64,
    ) -> Result<Option<Vec<u8>>, DecodeError> {
        let invalid = |what| Err(DecodeError::invalid(HEADER_LEN, what));
        if let Some(size) = fragment.size.filter(|_| fragment.number == 1 && self.next == 0) {
            if size > most {
                return invalid("row event in fragments: it is larger than any packet may be");
            }
            *self = Self { next: 1, total: fragment.total, size, bytes: Vec::new() };
        }
        let whole = self.bytes.len() as u64 + fragment.bytes.len() as u64;
        if self.next == 0 || (fragment.number, fragment.total) != (self.next, self.total) || whole > self.size
        {
            return invalid("fragment of a row event: it does not follow the one before it");
        }
        self.bytes.extend_from_slice(fragment.bytes);
        if self.next < self.total {
            self.next += 1;
            return Ok(None);
        }
        let Self { size, mut bytes, .. } = std::mem::take(self);
        if whole != size {
            return invalid("row event in fragments: a part of it is missing");
        }
        let header = EventHeader::parse(&bytes)?;
        // Its own checksum may have been left out, for each fragment has one.
        let protected = checksum == Some(ChecksumAlgorithm::Crc32);
        if protected && u64::from(header.event_size) == size && ends_with_checksum(&bytes) {
            return Ok(Some(bytes));
        }
        let length = size + if protected { CHECKSUM_LEN as u64 } else { 0 };
        let (Ok(length), Some(place)) = (u32::try_from(length), bytes.get_mut(SIZE)) else {
            return invalid("row event in fragments: its size");
        };
        place.copy_from_slice(&length.to_le_bytes());
        if protected {
            let sum = crc32fast::hash(&bytes);
            bytes.extend_from_slice(&sum.to_le_bytes());
        }
        Ok(Some(bytes))
    }
}

fn ends_with_checksum(event: &[u8]) -> bool {
    event
        .split_last_chunk::<CHECKSUM_LEN>()
        .is_some_and(|(rest, sum)| crc32fast::hash(rest) == u32::from_le_bytes(*sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOST: u64 = 1 << 20;

    fn event(checksum: bool) -> Vec<u8> {
        let mut event = vec![7; HEADER_LEN + 500];
        let length = event.len() as u32 + if checksum { 4 } else { 0 };
        event[SIZE].copy_from_slice(&length.to_le_bytes());
        if checksum {
            let sum = crc32fast::hash(&event);
            event.extend_from_slice(&sum.to_le_bytes());
        }
        event
    }

    fn cut(event: &[u8]) -> Vec<Fragment<'_>> {
        let chunks: Vec<_> = event.chunks(200).collect();
        let total = chunks.len() as u32;
        let size = |number| (number == 1).then_some(event.len() as u64);
        (1..)
            .zip(chunks)
            .map(|(number, bytes)| Fragment { total, number, size: size(number), bytes })
            .collect()
    }

    fn join(fragments: &[Fragment<'_>], checksum: ChecksumAlgorithm) -> Result<Option<Vec<u8>>, DecodeError> {
        let mut all = Fragments::default();
        let mut whole = None;
        for fragment in fragments {
            assert!(whole.is_none());
            whole = all.push(fragment, Some(checksum), MOST)?;
        }
        assert_eq!(all.is_open(), whole.is_none());
        Ok(whole)
    }

    #[test]
    fn an_event_comes_out_as_it_was() {
        let (plain, protected) = (event(false), event(true));
        assert_eq!(join(&cut(&plain), ChecksumAlgorithm::None).unwrap().unwrap(), plain);
        // With its checksum, and without.
        for sent in [&protected[..], &protected[..protected.len() - 4]] {
            assert_eq!(join(&cut(sent), ChecksumAlgorithm::Crc32).unwrap().unwrap(), protected);
        }
    }

    #[test]
    fn what_does_not_belong_together_is_refused() {
        let event = event(false);
        let fragments = cut(&event);
        let none = ChecksumAlgorithm::None;
        assert!(join(&fragments[..2], none).unwrap().is_none());
        assert!(join(&fragments[1..], none).is_err());
        assert!(join(&[fragments[0], fragments[2]], none).is_err());
        assert!(join(&[fragments[0], fragments[0]], none).is_err());
        let shorter = Fragment { bytes: &fragments[1].bytes[1..], ..fragments[1] };
        assert!(join(&[fragments[0], shorter, fragments[2]], none).is_err());
        let large = Fragment { size: Some(MOST + 1), ..fragments[0] };
        assert!(join(&[large], none).unwrap_err().to_string().contains("larger than any packet"));
    }
}
