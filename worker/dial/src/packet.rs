//! Reads and writes the packets of the connection phase, which ends with authentication.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// A packet's header has the length of the payload in three bytes, and then the sequence id.
pub(crate) const HEADER_BYTES: usize = 4;
/// The offset of the sequence id in a packet.
pub(crate) const SEQUENCE_ID: usize = 3;
/// A limit far above the size of any packet of the connection phase.
const MAX_PACKET_BYTES: usize = 1 << 20;

/// The first payload byte of the server's packets during the connection phase.
pub(crate) mod answer {
    pub(crate) const OK: u8 = 0x00;
    pub(crate) const MORE: u8 = 0x01;
    pub(crate) const SWITCH: u8 = 0xFE;
    pub(crate) const ERR: u8 = 0xFF;
}

/// Reads one packet and returns it with its 4-byte header.
pub(crate) async fn read_packet(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; HEADER_BYTES];
    from.read_exact(&mut packet).await?;
    let len = usize::from(packet[0]) | usize::from(packet[1]) << 8 | usize::from(packet[2]) << 16;
    if len > MAX_PACKET_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the server does not use the MySQL protocol: its handshake message is too large",
        ));
    }

    packet.resize(HEADER_BYTES + len, 0);
    from.read_exact(&mut packet[HEADER_BYTES..]).await?;
    Ok(packet)
}

/// Returns `payload` with a header.
pub(crate) fn with_header(sequence_id: u8, payload: &[u8]) -> Vec<u8> {
    let [low, middle, high, ..] = payload.len().to_le_bytes();
    [&[low, middle, high, sequence_id], payload].concat()
}

/// Sends and flushes a packet that already has its header.
pub(crate) async fn send_packet(to: &mut (impl AsyncWrite + Unpin), packet: &[u8]) -> io::Result<()> {
    to.write_all(packet).await?;
    to.flush().await
}

/// Sends `payload` as one packet with the given sequence id.
pub(crate) async fn send_payload(
    to: &mut (impl AsyncWrite + Unpin),
    sequence_id: u8,
    payload: &[u8],
) -> io::Result<()> {
    send_packet(to, &with_header(sequence_id, payload)).await
}
