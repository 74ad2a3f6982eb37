//! Builds events that are not in the source's files: the artificial events that a server adds to a stream,
//! and fillers for gaps.
use bytes::Bytes;
use dm_binlog::{ChecksumAlgorithm, EventHeader, HEADER_LEN, header_flags, type_code};

const CHECKSUM_BYTES: usize = 4;

/// Builds an event whose timestamp and server id are 0.
fn build_event(type_code: u8, log_pos: u32, flags: u16, body: &[u8], checksum: ChecksumAlgorithm) -> Bytes {
    let tail = if checksum == ChecksumAlgorithm::Crc32 { CHECKSUM_BYTES } else { 0 };
    let size = HEADER_LEN + body.len() + tail;
    let mut out = Vec::with_capacity(size);
    // The header has the timestamp, the type, the server id, the size, the position and the flags.
    out.extend_from_slice(&[0; 4]);
    out.push(type_code);
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&(size as u32).to_le_bytes());
    out.extend_from_slice(&log_pos.to_le_bytes());
    out.extend_from_slice(&flags.to_le_bytes());

    out.extend_from_slice(body);
    if tail > 0 {
        out.extend_from_slice(&crc32fast::hash(&out).to_le_bytes());
    }
    out.into()
}

/// Builds an artificial ROTATE event, which announces that the stream continues at `pos` in `file`.
pub(crate) fn rotate_event(file: &str, pos: u64) -> Bytes {
    let body = [&pos.to_le_bytes()[..], file.as_bytes()].concat();
    build_event(type_code::ROTATE, 0, header_flags::ARTIFICIAL, &body, ChecksumAlgorithm::Crc32)
}

/// Builds a HEARTBEAT event, which reports that the binlog ends at `pos` in `file`.
pub(crate) fn heartbeat_event(file: &str, pos: u64, checksum: ChecksumAlgorithm) -> Bytes {
    build_event(type_code::HEARTBEAT, pos as u32, 0, file.as_bytes(), checksum)
}

/// Returns a copy of a format description event with its position set to 0, as a server sends it when a
/// stream starts in the middle of a file.
pub(crate) fn format_description_without_position(format: &Bytes) -> Bytes {
    let mut out = format.to_vec();
    if let Some(pos) = out.get_mut(13..17) {
        pos.fill(0);
    }

    // A format description always has a checksum field, even if checksums are off.
    let end = out.len().saturating_sub(CHECKSUM_BYTES);
    let sum = crc32fast::hash(&out[..end]).to_le_bytes();
    out[end..].copy_from_slice(&sum);
    out.into()
}

/// Builds an ignorable event of `size` bytes that ends at offset `end`. It replaces events that the source
/// omitted from its stream, so that later events keep their offsets. Returns `None` if `size` is too small
/// for an event.
pub(crate) fn filler_event(size: u64, end: u64, checksum: ChecksumAlgorithm) -> Option<Bytes> {
    let body = usize::try_from(size).ok()?.checked_sub(HEADER_LEN + CHECKSUM_BYTES)?;
    let tail = if checksum == ChecksumAlgorithm::Crc32 { 0 } else { CHECKSUM_BYTES };
    Some(build_event(
        type_code::IGNORABLE,
        end as u32,
        header_flags::IGNORABLE,
        &vec![0; body + tail],
        checksum,
    ))
}

/// Returns whether [`filler_event`] built the event. A real server's id is never 0.
pub(crate) fn is_filler(header: &EventHeader) -> bool {
    header.type_code == type_code::IGNORABLE && header.server_id == 0 && header.timestamp == 0
}

#[cfg(test)]
mod tests {
    use dm_binlog::{Decoder, Event, Flavor};

    use super::*;

    #[test]
    fn artificial_events_can_be_decoded() {
        let mut decoder = Decoder::new(Flavor::MySql);
        let bytes = rotate_event("b.000002", 5 << 32);
        let (_, event) = decoder.decode(&bytes).unwrap();
        assert!(matches!(event, Event::Rotate(r) if r.file == b"b.000002" && r.position == 5 << 32));
        for checksum in [ChecksumAlgorithm::Crc32, ChecksumAlgorithm::None] {
            decoder.set_checksum(Some(checksum));
            let bytes = heartbeat_event("b.000002", 400, checksum);
            assert!(matches!(decoder.decode(&bytes).unwrap().1, Event::Heartbeat(b"b.000002")));
            let bytes = filler_event(23, 423, checksum).unwrap();
            let (header, event) = decoder.decode(&bytes).unwrap();
            assert!(bytes.len() == 23 && is_filler(&header) && !event.carries_data());
        }
        assert_eq!(filler_event(22, 422, ChecksumAlgorithm::None), None);
    }
}
