//! Finds the packets in one direction of a connection, however its bytes are divided.

use crate::packet::{HEADER_BYTES, SEQUENCE_ID};

/// A payload of this length continues in the next packet.
const MAX_PAYLOAD_BYTES: usize = 0xFF_FFFF;

/// The header of a packet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    pub length: usize,
    pub sequence_id: u8,
    /// Whether the payload continues that of the previous packet.
    pub is_continuation: bool,
}

impl Header {
    pub(super) fn with_sequence_id(self, sequence_id: u8) -> [u8; HEADER_BYTES] {
        let [low, middle, high, ..] = self.length.to_le_bytes();
        [low, middle, high, sequence_id]
    }
}

/// The next bytes of a stream of packets.
pub(super) enum Piece<'a> {
    Header(Header),
    /// A part of a payload, which is never empty.
    Payload {
        bytes: &'a [u8],
        is_start: bool,
    },
}

#[derive(Debug, Default)]
pub(super) struct PacketSplitter {
    /// The received bytes of the next header.
    header: Vec<u8>,
    /// The length of the current packet's payload.
    length: usize,
    unread: usize,
    is_continuation: bool,
}

impl PacketSplitter {
    /// Removes the next piece from `input`. Returns `None` once `input` is empty.
    pub(super) fn next_piece<'a>(&mut self, input: &mut &'a [u8]) -> Option<Piece<'a>> {
        if input.is_empty() {
            return None;
        }

        if self.unread > 0 {
            let is_start = self.unread == self.length && !self.is_continuation;
            let bytes = input.split_off(..self.unread.min(input.len()))?;
            self.unread -= bytes.len();
            return Some(Piece::Payload { bytes, is_start });
        }

        let missing = HEADER_BYTES - self.header.len();
        self.header.extend_from_slice(input.split_off(..missing.min(input.len()))?);
        let header = *self.header.first_chunk::<HEADER_BYTES>()?;
        self.header.clear();

        self.is_continuation = self.length == MAX_PAYLOAD_BYTES;
        self.length = read_length(&header);
        self.unread = self.length;
        Some(Piece::Header(Header {
            length: self.length,
            sequence_id: header[SEQUENCE_ID],
            is_continuation: self.is_continuation,
        }))
    }
}

/// Returns the three-byte length at the start of `bytes`.
pub(super) fn read_length(bytes: &[u8]) -> usize {
    usize::from(bytes[0]) | usize::from(bytes[1]) << 8 | usize::from(bytes[2]) << 16
}
