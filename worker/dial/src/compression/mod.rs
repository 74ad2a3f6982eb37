//! The compressed protocol, as a layer below a client that speaks the plain protocol
//! (docs/internals/decisions/015-tls-to-databases.md).
//!
//! After the login, both sides wrap their packets in *frames*, whose bounds need not be those of the packets. A frame's
//! header has its length, a sequence id of its own, and the length after decompression. The client still parses the
//! packets, so its limits apply to the decompressed bytes.
mod algorithm;
mod packet_splitter;
#[cfg(test)]
mod tests;

use std::io;

use bytes::{Buf as _, BytesMut};

pub use self::algorithm::Algorithm;
use self::packet_splitter::{Header, PacketSplitter, Piece, read_length};

const FRAME_HEADER_BYTES: usize = 7;
const FRAME_SEQUENCE_ID: usize = 3;
/// The offset of the length after decompression, which is 0 in a frame that is not compressed.
const FRAME_PLAIN_LENGTH: usize = 4;
/// Larger frames hardly compress better, and the server can start only on a complete frame.
const MAX_SENT_FRAME_BYTES: usize = 64 << 10;
/// Shorter frames are sent as they are, as the servers do.
const MIN_COMPRESSED_BYTES: usize = 50;
/// The first byte of the packet with which a server requests the input of `LOAD DATA LOCAL`.
const LOCAL_INFILE_REQUEST: u8 = 0xFB;

/// Translates between the packets of a client and the frames of one connection. It performs no I/O.
#[derive(Debug)]
pub struct CompressedProtocol {
    algorithm: Algorithm,
    sent: PacketSplitter,
    received: PacketSplitter,
    /// The id of the next frame. It restarts at each command.
    frame_id: u8,
    /// The id of the next packet as the client counts, without gaps.
    client_packet_id: u8,
    /// The id of the next packet as the server counts. The server continues with `frame_id` after each of its frames.
    server_packet_id: u8,
    /// Whether the server's last packet looks like a request for a file. A row can look the same, but a client never
    /// sends anything after a row.
    has_file_request: bool,
    is_sending_file: bool,
}

impl CompressedProtocol {
    /// Creates the layer for a connection whose login has just succeeded.
    pub fn new(algorithm: Algorithm) -> Self {
        Self {
            algorithm,
            sent: PacketSplitter::default(),
            received: PacketSplitter::default(),
            frame_id: 0,
            client_packet_id: 0,
            server_packet_id: 0,
            has_file_request: false,
            is_sending_file: false,
        }
    }

    /// Returns the frames for the client's next bytes.
    pub fn encode(&mut self, mut plain: &[u8]) -> Vec<u8> {
        let mut frames = Vec::new();
        let mut packets = Vec::with_capacity(plain.len());

        while let Some(piece) = self.sent.next_piece(&mut plain) {
            let header = match piece {
                Piece::Payload { bytes, .. } => {
                    packets.extend_from_slice(bytes);
                    continue;
                }
                Piece::Header(header) => header,
            };

            if self.begins_command(header) {
                // The server discards the rest of a frame after a command, and expects the id 0 for the next.
                self.append_frames(&packets, &mut frames);
                packets.clear();
                self.frame_id = 0;
                self.server_packet_id = 0;
            }
            packets.extend(header.with_sequence_id(self.server_packet_id));
            self.server_packet_id = self.server_packet_id.wrapping_add(1);
            self.client_packet_id = header.sequence_id.wrapping_add(1);
        }

        self.append_frames(&packets, &mut frames);
        frames
    }

    /// Returns whether the client's packet begins a command. Its sequence id cannot tell, because the ids of a long file
    /// pass 0 too.
    fn begins_command(&mut self, header: Header) -> bool {
        if header.is_continuation {
            return false;
        }

        let may_be_file = self.is_sending_file || self.has_file_request;
        let is_file = may_be_file && header.sequence_id == self.client_packet_id;
        self.has_file_request = false;
        // An empty packet ends the file.
        self.is_sending_file = is_file && header.length > 0;
        !is_file
    }

    fn append_frames(&mut self, packets: &[u8], frames: &mut Vec<u8>) {
        for plain in packets.chunks(MAX_SENT_FRAME_BYTES) {
            let start = frames.len();
            frames.resize(start + FRAME_HEADER_BYTES + plain.len(), 0);
            let (header, body) = frames[start..].split_at_mut(FRAME_HEADER_BYTES);

            let is_long = plain.len() >= MIN_COMPRESSED_BYTES;
            let compressed_length = if is_long { self.algorithm.compress(plain, body) } else { None };
            if compressed_length.is_some() {
                header[FRAME_PLAIN_LENGTH..].copy_from_slice(&plain.len().to_le_bytes()[..3]);
            } else {
                body.copy_from_slice(plain);
            }

            let length = compressed_length.unwrap_or(plain.len());
            header[..FRAME_SEQUENCE_ID].copy_from_slice(&length.to_le_bytes()[..3]);
            header[FRAME_SEQUENCE_ID] = self.frame_id;
            self.frame_id = self.frame_id.wrapping_add(1);
            frames.truncate(start + FRAME_HEADER_BYTES + length);
        }
    }

    /// Removes one frame from `frames`, and appends its bytes for the client to `plain`. Returns false if the frame is
    /// incomplete. A frame yields less than 16 MiB.
    ///
    /// # Errors
    /// Fails if the frame is damaged. The connection is then unusable.
    pub fn decode(&mut self, frames: &mut BytesMut, plain: &mut BytesMut) -> io::Result<bool> {
        let Some(&header) = frames.first_chunk::<FRAME_HEADER_BYTES>() else { return Ok(false) };
        let frame_bytes = FRAME_HEADER_BYTES + read_length(&header);
        let Some(body) = frames.get(FRAME_HEADER_BYTES..frame_bytes) else { return Ok(false) };

        // Like the servers' own clients, accept any id. A server that rejects a long request responds before its end.
        self.frame_id = header[FRAME_SEQUENCE_ID].wrapping_add(1);
        self.server_packet_id = self.frame_id;

        match read_length(&header[FRAME_PLAIN_LENGTH..]) {
            0 => self.append_packets(body, plain),
            length => {
                let mut packets = vec![0; length];
                self.algorithm.decompress(body, &mut packets)?;
                self.append_packets(&packets, plain);
            }
        }
        frames.advance(frame_bytes);
        Ok(true)
    }

    /// Appends the server's packets with the sequence ids that the client expects.
    fn append_packets(&mut self, mut packets: &[u8], plain: &mut BytesMut) {
        plain.reserve(packets.len());
        while let Some(piece) = self.received.next_piece(&mut packets) {
            match piece {
                Piece::Header(header) => {
                    plain.extend_from_slice(&header.with_sequence_id(self.client_packet_id));
                    self.client_packet_id = self.client_packet_id.wrapping_add(1);
                }
                Piece::Payload { bytes, is_start } => {
                    if is_start {
                        self.has_file_request = bytes[0] == LOCAL_INFILE_REQUEST;
                    }
                    plain.extend_from_slice(bytes);
                }
            }
        }
    }
}
