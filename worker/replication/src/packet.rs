//! The framing of the MySQL protocol. A packet has a 3-byte length, a 1-byte sequence id and a payload.

use std::{io, time::Duration};

use bytes::{Buf as _, Bytes, BytesMut};
use dm_dial::{CompressedProtocol, CompressionAlgorithm, DialError, Greeting};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, timeout_at};

use crate::{error::ReplicationError, handshake::handshake_response, socket::Socket};

/// The first byte of the server's packets.
pub(crate) mod status {
    pub(crate) const OK: u8 = 0x00;
    pub(crate) const AUTH_MORE_DATA: u8 = 0x01;
    pub(crate) const AUTH_SWITCH: u8 = 0xFE;
    pub(crate) const EOF: u8 = 0xFE;
    pub(crate) const ERR: u8 = 0xFF;
}

/// Returns whether a payload is an EOF packet. Only data that is longer can start with the same byte.
pub(crate) fn is_eof(payload: &[u8]) -> bool {
    payload.first() == Some(&status::EOF) && payload.len() < 9
}

/// The size of a packet's length and sequence id.
const HEADER_BYTES: usize = 4;
/// A payload of this size continues in the next packet.
const MAX_FRAME_BYTES: usize = 0xFF_FFFF;
/// The limit for a reassembled payload: the largest `max_allowed_packet` (1 GiB), plus a margin for event
/// headers.
const MAX_PAYLOAD_BYTES: usize = (1 << 30) + (1 << 20);
/// The buffer lets one read fetch many small packets.
const READ_BUFFER_BYTES: usize = 64 << 10;
/// The minimum wait of a read that resumes after its deadline, so that a slow caller does not cause a false
/// timeout.
const READ_GRACE_PERIOD: Duration = Duration::from_millis(200);

/// The first part of a split payload has at least this size, so that its headers are complete.
const FIRST_PART_BYTES: usize = 128;

/// Decides from its first bytes whether a payload of several packets is returned in parts.
pub(crate) type SplitRule = fn(&[u8]) -> bool;

/// The current packet of a payload that is being returned in parts.
#[derive(Debug, Clone, Copy)]
struct SplitPacket {
    unread: usize,
    is_last: bool,
}

/// The layer between the socket and the packets of a compressed connection.
#[derive(Debug)]
struct Compression {
    protocol: CompressedProtocol,
    /// The received bytes that are not decompressed yet.
    frames: BytesMut,
}

/// A connection that reads and writes MySQL packets. Reading is cancel-safe.
#[derive(Debug)]
pub(crate) struct PacketStream {
    stream: Socket,
    compression: Option<Compression>,
    buffer: BytesMut,
    /// The received part of a payload that spans several packets.
    partial: Option<BytesMut>,
    split: Option<SplitPacket>,
    sequence: u8,
    authenticated: bool,
    /// The time from which the idle timeout of the pending read is counted.
    waiting_since: Option<Instant>,
}

impl PacketStream {
    pub(crate) fn new(stream: Socket) -> Self {
        Self {
            stream,
            compression: None,
            buffer: BytesMut::with_capacity(READ_BUFFER_BYTES),
            partial: None,
            split: None,
            sequence: 0,
            authenticated: false,
            waiting_since: None,
        }
    }

    /// Sends the `SSLRequest` packet and performs the TLS handshake. MySQL takes the `compression` from that packet.
    pub(crate) async fn upgrade_to_tls(
        mut self,
        greeting: &Greeting,
        tls: &dm_dial::Tls,
        host: &str,
        compression: Option<CompressionAlgorithm>,
        timeout: Duration,
    ) -> Result<Self, ReplicationError> {
        let mut response = handshake_response(greeting, "", "", &[], compression)?;
        let request = dm_dial::prepare_ssl_request(greeting.capabilities, &mut response)?;
        self.write(&request, timeout).await?;
        // Data that arrived in plaintext must not be mistaken for data that arrived over TLS.
        if !self.buffer.is_empty() {
            return Err(ReplicationError::protocol(
                "the source sent unexpected plaintext data before the TLS handshake",
            ));
        }
        self.stream = self.stream.upgrade_to_tls(tls, host).await?;
        Ok(self)
    }

    /// Records that authentication has succeeded, after which any TLS error counts as a lost connection. An
    /// earlier TLS error may be the server's rejection of the client certificate, which TLS 1.3 delivers
    /// after the handshake.
    pub(crate) fn mark_authenticated(&mut self) {
        self.authenticated = true;
    }

    /// Switches to the compressed protocol, as the server does after a successful login.
    pub(crate) fn start_compression(&mut self, algorithm: CompressionAlgorithm) {
        let protocol = CompressedProtocol::new(algorithm);
        self.compression = Some(Compression { protocol, frames: self.buffer.split() });
    }

    /// Decompresses one received frame into the buffer. Returns false if there is no complete frame.
    fn decompress_frame(&mut self) -> Result<bool, ReplicationError> {
        let Some(Compression { protocol, frames }) = &mut self.compression else { return Ok(false) };
        // A new connection reads the same events again, so the damage is not permanent.
        protocol.decode(frames, &mut self.buffer).map_err(|error| self.map_read_error(error))
    }

    /// Converts an I/O error to a lost connection, or to a TLS rejection if TLS failed before authentication.
    fn map_read_error(&self, error: io::Error) -> ReplicationError {
        let lost = ReplicationError::lost(format!("lost the connection to the source: {error}"));
        match DialError::from(error) {
            refused @ DialError::Refused(_) if !self.authenticated => refused.into(),
            _ => lost,
        }
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.stream, Socket::Secure(_))
    }

    /// Returns whether the server expects a password in plaintext.
    pub(crate) fn is_secure(&self) -> bool {
        matches!(self.stream, Socket::Secure(_) | Socket::Local(_))
    }

    /// Shrinks the socket's receive buffer to the minimum, so that the server can send little ahead of the
    /// reader.
    pub(crate) fn minimise_receive_buffer(&self) -> Result<(), ReplicationError> {
        let socket = self.stream.raw();
        socket.set_recv_buffer_size(1).map_err(|e| ReplicationError::lost(e.to_string()))
    }

    /// Reads one complete payload. Fails if no byte arrives for `idle_timeout`.
    pub(crate) async fn read(&mut self, idle_timeout: Duration) -> Result<Bytes, ReplicationError> {
        self.read_part(idle_timeout, |_| false).await
    }

    /// Works like [`Self::read`], but returns a payload that `splits` selects as its bytes arrive.
    pub(crate) async fn read_part(
        &mut self,
        idle_timeout: Duration,
        splits: SplitRule,
    ) -> Result<Bytes, ReplicationError> {
        loop {
            if let Some(payload) = self.take_buffered(splits)? {
                self.waiting_since = None;
                return Ok(payload);
            }
            if self.decompress_frame()? {
                continue;
            }

            let received = match &mut self.compression {
                Some(Compression { frames, .. }) => {
                    frames.reserve(READ_BUFFER_BYTES);
                    frames
                }
                None => &mut self.buffer,
            };
            let now = Instant::now();
            let since = *self.waiting_since.get_or_insert(now);
            let deadline = (since + idle_timeout).max(now + READ_GRACE_PERIOD.min(idle_timeout));
            let read = timeout_at(deadline, self.stream.read_buf(received)).await;
            match read {
                Ok(Ok(0)) => return Err(ReplicationError::lost("the source closed the connection")),
                Ok(Ok(_)) => self.waiting_since = Some(Instant::now()),
                Ok(Err(e)) => return Err(self.map_read_error(e)),
                Err(_) => {
                    let silent = since.elapsed().as_millis();
                    return Err(ReplicationError::lost(format!(
                        "read timeout: the source sent no data for {silent} ms"
                    )));
                }
            }
        }
    }

    /// Returns whether the last read has returned a part of a payload.
    pub(crate) fn is_splitting(&self) -> bool {
        self.split.is_some()
    }

    /// Removes the next payload from the buffer, reassembling split packets. Returns `None` if the payload is
    /// incomplete.
    fn take_buffered(&mut self, splits: SplitRule) -> Result<Option<Bytes>, ReplicationError> {
        loop {
            // A payload that is being split is returned as its bytes arrive.
            if self.split.is_some_and(|packet| packet.unread == 0 && packet.is_last) {
                self.split = None;
            }
            if let Some(packet) = &mut self.split
                && packet.unread > 0
                && !self.buffer.is_empty()
            {
                let part = self.buffer.split_to(packet.unread.min(self.buffer.len()));
                packet.unread -= part.len();
                return Ok(Some(part.freeze()));
            }

            // Otherwise the next packet must be buffered: all of it, or only its start if it is split.
            let Some(&[a, b, c, sequence]) = self.buffer.first_chunk::<HEADER_BYTES>() else {
                self.buffer.reserve(READ_BUFFER_BYTES);
                return Ok(None);
            };
            let len = usize::from(a) | usize::from(b) << 8 | usize::from(c) << 16;
            let may_split = len == MAX_FRAME_BYTES && self.partial.is_none();
            // The rule is applied as soon as the first bytes are there, before room for the packet is reserved.
            let is_split = self.split.is_some()
                || (may_split
                    && self.buffer.get(HEADER_BYTES..HEADER_BYTES + FIRST_PART_BYTES).is_none_or(splits));
            let needed = if is_split { len.min(FIRST_PART_BYTES) } else { len };
            let missing = (HEADER_BYTES + needed).saturating_sub(self.buffer.len());
            if missing > 0 {
                self.buffer.reserve(missing.max(READ_BUFFER_BYTES));
                return Ok(None);
            }

            // The ERR packet of a server that closes the connection on its own may have any sequence id.
            if sequence != self.sequence && self.buffer.get(HEADER_BYTES) != Some(&status::ERR) {
                let wanted = self.sequence;
                return Err(ReplicationError::protocol(format!(
                    "got packets out of order from the source: expected sequence id {wanted}, received \
                     {sequence}"
                )));
            }
            self.sequence = sequence.wrapping_add(1);

            if is_split {
                self.buffer.advance(HEADER_BYTES);
                self.split = Some(SplitPacket { unread: len, is_last: len < MAX_FRAME_BYTES });
                continue;
            }

            let mut packet = self.buffer.split_to(HEADER_BYTES + len);
            let payload = packet.split_off(HEADER_BYTES);
            let joined = self.partial.as_ref().map_or(0, BytesMut::len) + payload.len();
            if joined > MAX_PAYLOAD_BYTES {
                return Err(ReplicationError::protocol(format!(
                    "the source sent a message larger than the limit of {MAX_PAYLOAD_BYTES} bytes"
                )));
            }
            let whole = match self.partial.take() {
                Some(mut earlier) => {
                    earlier.extend_from_slice(&payload);
                    earlier
                }
                None => payload,
            };
            if len < MAX_FRAME_BYTES {
                return Ok(Some(whole.freeze()));
            }
            self.partial = Some(whole);
        }
    }

    /// Sends a payload with the next sequence id, split into several packets if necessary.
    pub(crate) async fn write(&mut self, payload: &[u8], timeout: Duration) -> Result<(), ReplicationError> {
        let mut out = Vec::with_capacity(payload.len() + 8);
        let mut chunks = payload.chunks(MAX_FRAME_BYTES);
        loop {
            let chunk = chunks.next().unwrap_or_default();
            out.extend_from_slice(&(chunk.len() as u32).to_le_bytes()[..3]);
            out.push(self.sequence);
            self.sequence = self.sequence.wrapping_add(1);
            out.extend_from_slice(chunk);
            if chunk.len() < MAX_FRAME_BYTES {
                break;
            }
        }

        if let Some(compression) = &mut self.compression {
            out = compression.protocol.encode(&out);
        }
        match timeout_at(Instant::now() + timeout, self.stream.send(&out)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(ReplicationError::lost(format!("lost the connection to the source: {e}"))),
            Err(_) => Err(ReplicationError::lost("timed out sending a request to the source")),
        }
    }

    /// Sends a command, which restarts the sequence ids at 0.
    pub(crate) async fn send_command(
        &mut self,
        payload: &[u8],
        timeout: Duration,
    ) -> Result<(), ReplicationError> {
        self.sequence = 0;
        self.write(payload, timeout).await
    }

    /// Closes the connection, waiting at most one second.
    pub(crate) async fn shutdown(mut self) {
        // Errors are ignored, because the server may have closed the connection already.
        let _ = timeout_at(Instant::now() + Duration::from_secs(1), self.stream.shutdown()).await;
    }
}
