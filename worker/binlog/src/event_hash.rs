//! The hash by which an event is recognised when it is read again. Checkpoints store it, so it must not change.

use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::checksum::ChecksumAlgorithm;
use crate::header::{EventHeader, HEADER_LEN};

/// Hashes a binlog event. The result does not depend on the event's position, or on whether it is sent with a
/// checksum.
pub fn hash_event(header: &EventHeader, bytes: &[u8], checksum: Option<ChecksumAlgorithm>) -> u64 {
    let end = bytes.len().saturating_sub(checksum.map_or(0, ChecksumAlgorithm::size));
    xxh3_64_with_seed(bytes.get(HEADER_LEN..end).unwrap_or_default(), hash_seed(header))
}

fn hash_seed(header: &EventHeader) -> u64 {
    (u64::from(header.timestamp) << 32 | u64::from(header.server_id)) ^ u64::from(header.type_code) << 24
}

/// Computes [`hash_event`] for an event that arrives in parts.
pub struct EventHasher {
    hasher: Box<Xxh3>,
    received: usize,
    body_end: usize,
}

impl EventHasher {
    /// Starts the hash of the event that has this header.
    pub fn new(header: &EventHeader, checksum: Option<ChecksumAlgorithm>) -> Self {
        let body_end =
            (header.event_size as usize).saturating_sub(checksum.map_or(0, ChecksumAlgorithm::size));
        Self { hasher: Box::new(Xxh3::with_seed(hash_seed(header))), received: 0, body_end }
    }

    /// Adds the next part. The first part starts with the header.
    pub fn update(&mut self, part: &[u8]) {
        let index_of = |offset: usize| offset.saturating_sub(self.received).min(part.len());
        self.hasher.update(part.get(index_of(HEADER_LEN)..index_of(self.body_end)).unwrap_or_default());
        self.received += part.len();
    }

    /// Returns the hash of the parts so far.
    pub fn finish(&self) -> u64 {
        self.hasher.digest()
    }
}

impl std::fmt::Debug for EventHasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventHasher").field("received", &self.received).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_hash_ignores_only_position_and_checksum() {
        let event = |log_pos: u8, body: u8, tail: &[u8]| {
            let mut bytes = vec![7, 0, 0, 0, 16, 1, 0, 0, 0, 0, 0, 0, 0, log_pos, 0, 0, 0, 0, 0, body, 2, 3];
            bytes.extend_from_slice(tail);
            bytes
        };
        let of =
            |bytes: &[u8], checksum| hash_event(&EventHeader::parse(bytes).unwrap(), bytes, Some(checksum));
        use ChecksumAlgorithm::{Crc32, None};
        let plain = of(&event(9, 1, &[]), None);
        assert_eq!(plain, of(&event(8, 1, &[1, 2, 3, 4]), Crc32));
        assert_ne!(plain, of(&event(9, 2, &[]), None));
        let mut later = event(9, 1, &[]);
        later[0] = 8;
        assert_ne!(plain, of(&later, None));
    }

    #[test]
    fn an_event_has_the_same_hash_in_parts() {
        for size in [23_u32, 60, 300, 5000] {
            let mut event = Vec::from_iter((0..size).map(|i| (i * 7) as u8));
            event[9..13].copy_from_slice(&size.to_le_bytes());
            let header = EventHeader::parse(&event).unwrap();
            for checksum in [None, Some(ChecksumAlgorithm::Crc32)] {
                for part_bytes in [1, 21, 6000] {
                    let mut hasher = EventHasher::new(&header, checksum);
                    event.chunks(part_bytes).for_each(|part| hasher.update(part));
                    assert_eq!(hasher.finish(), hash_event(&header, &event, checksum));
                }
            }
        }
    }
}
