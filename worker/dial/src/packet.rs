//! Packets of the time before a server lets a client in, with their headers.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Far above what either side says before the client is let in.
const MAX_PACKET: usize = 1 << 20;

/// First byte of the server's packets until then.
pub(crate) mod answer {
    pub const OK: u8 = 0x00;
    pub const MORE: u8 = 0x01;
    pub const SWITCH: u8 = 0xFE;
    pub const ERR: u8 = 0xFF;
}

pub(crate) async fn read(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; 4];
    from.read_exact(&mut packet).await?;
    let len = usize::from(packet[0]) | usize::from(packet[1]) << 8 | usize::from(packet[2]) << 16;
    if len > MAX_PACKET {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "this is no MySQL server"));
    }
    packet.resize(4 + len, 0);
    from.read_exact(&mut packet[4..]).await?;
    Ok(packet)
}

/// One that has its header.
pub(crate) async fn send(to: &mut (impl AsyncWrite + Unpin), packet: &[u8]) -> io::Result<()> {
    to.write_all(packet).await?;
    to.flush().await
}

pub(crate) async fn write(to: &mut (impl AsyncWrite + Unpin), number: u8, text: &[u8]) -> io::Result<()> {
    let len = u32::try_from(text.len()).map_err(io::Error::other)?.to_le_bytes();
    send(to, &[&[len[0], len[1], len[2], number], text].concat()).await
}
