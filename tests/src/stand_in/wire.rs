//! The subset of the MySQL protocol that is needed to forward statements one at a time.

use anyhow::{Context as _, Result};
use futures::FutureExt as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::state::SqlError;

const MAX_PAYLOAD_BYTES: usize = 0xff_ffff;
pub(super) const QUERY: u8 = 3;
pub(super) const PING: u8 = 14;
const OK: u8 = 0;
const LOCAL_INFILE_REQUEST: u8 = 0xfb;
const EOF: u8 = 0xfe;
const ERROR: u8 = 0xff;
/// The capabilities hidden from clients so that all responses have one format: compression, TLS, session
/// tracking, results without EOF, and query attributes.
const HIDDEN_CAPABILITIES: u32 = 1 << 5 | 1 << 11 | 1 << 23 | 1 << 24 | 1 << 26 | 1 << 27;

/// A connection that reads and writes MySQL packets.
pub(super) struct PacketStream {
    stream: BufReader<TcpStream>,
    sequence: u8,
    unsent: Vec<u8>,
}

impl PacketStream {
    pub(super) fn new(stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream: BufReader::new(stream), sequence: 0, unsent: Vec::new() })
    }

    /// Waits until data is available. Returns false if the peer has disconnected.
    pub(super) async fn readable(&mut self) -> bool {
        self.stream.fill_buf().await.is_ok_and(|bytes| !bytes.is_empty())
    }

    pub(super) fn is_disconnected(&mut self) -> bool {
        self.readable().now_or_never() == Some(false)
    }

    /// Reads one payload, reassembling it if it spans several packets.
    pub(super) async fn read(&mut self) -> Result<Vec<u8>> {
        let mut payload = Vec::new();
        loop {
            let head = self.stream.read_u32_le().await?;
            let (length, from) = (head as usize & MAX_PAYLOAD_BYTES, payload.len());
            self.sequence = head.to_le_bytes()[3].wrapping_add(1);
            payload.resize(from + length, 0);
            self.stream.read_exact(&mut payload[from..]).await?;
            if length < MAX_PAYLOAD_BYTES {
                return Ok(payload);
            }
        }
    }

    /// Splits a payload into packets and buffers them until the next flush.
    pub(super) fn queue(&mut self, payload: &[u8]) {
        for part in payload
            .chunks(MAX_PAYLOAD_BYTES)
            .chain(payload.len().is_multiple_of(MAX_PAYLOAD_BYTES).then_some(&[][..]))
        {
            self.unsent.extend_from_slice(&part.len().to_le_bytes()[..3]);
            self.unsent.push(self.sequence);
            self.unsent.extend_from_slice(part);
            self.sequence = self.sequence.wrapping_add(1);
        }
    }

    pub(super) async fn flush(&mut self) -> Result<()> {
        Ok(self.stream.write_all(&std::mem::take(&mut self.unsent)).await?)
    }

    async fn send(&mut self, payload: &[u8]) -> Result<()> {
        self.queue(payload);
        self.flush().await
    }

    pub(super) async fn close(&mut self) -> Result<()> {
        Ok(self.stream.shutdown().await?)
    }

    /// Sends a command to the server and reads the complete response. Relays the file from `client` if the
    /// server requests one for LOAD DATA LOCAL.
    pub(super) async fn command(&mut self, kind: u8, text: &[u8], client: &mut Self) -> Result<Response> {
        self.sequence = 0;
        self.send(&[&[kind], text].concat()).await?;
        let mut first = self.read().await?;
        if first.first() == Some(&LOCAL_INFILE_REQUEST) {
            client.send(&first).await?;
            while !first.is_empty() {
                first = client.read().await?;
                self.send(&first).await?;
            }
            first = self.read().await?;
        }
        // A result set has two EOF packets: one after the columns and one after the rows.
        let mut pending_eofs = if matches!(first.first(), Some(&(OK | ERROR))) { 0 } else { 2 };
        let mut packets = vec![first];
        while pending_eofs > 0 {
            let packet = self.read().await?;
            match packet.first() {
                Some(&ERROR) => pending_eofs = 0,
                Some(&EOF) if packet.len() < 9 => pending_eofs -= 1,
                _ => {}
            }
            packets.push(packet);
        }
        Ok(Response(packets))
    }
}

/// Relays the handshake between client and server, and returns the server's connection id. If `refusal` is
/// set, sends that error to the client instead of authenticating it, and fails.
pub(super) async fn log_in(
    client: &mut PacketStream,
    server: &mut PacketStream,
    refusal: Option<SqlError>,
) -> Result<u64> {
    let mut greeting = server.read().await?;
    if greeting.first() == Some(&ERROR) {
        client.send(&greeting).await?;
        anyhow::bail!("the MySQL server rejected the connection");
    }
    let id_at = 1 + greeting
        .iter()
        .position(|b| *b == 0)
        .context("the MySQL server's greeting has no version string")?;
    let id = u32::from_le_bytes(greeting[id_at..id_at + 4].try_into()?);
    for (at, bits) in [13, 14, 18, 19].into_iter().zip(HIDDEN_CAPABILITIES.to_le_bytes()) {
        greeting[id_at + at] &= !bits;
    }
    client.send(&greeting).await?;
    if let Some(refusal) = refusal {
        client.read().await?;
        client.send(&Response::from(refusal).0.concat()).await?;
        anyhow::bail!("the TiDB stand-in rejected the login");
    }
    loop {
        tokio::select! {
            _ = client.readable() => server.send(&client.read().await?).await?,
            _ = server.readable() => {
                let packet = server.read().await?;
                client.send(&packet).await?;
                if packet.first() == Some(&OK) {
                    return Ok(id.into());
                }
            }
        }
    }
}

/// The packets of the response to one statement.
pub(super) struct Response(pub Vec<Vec<u8>>);

impl From<SqlError> for Response {
    fn from((code, text): SqlError) -> Self {
        Self(vec![[&[ERROR][..], &code.to_le_bytes(), b"#HY000", text.as_bytes()].concat()])
    }
}

impl Response {
    pub(super) fn error_code(&self) -> Option<u16> {
        match self.0.last()?.as_slice() {
            [ERROR, low, high, ..] => Some(u16::from_le_bytes([*low, *high])),
            _ => None,
        }
    }

    /// Sets the status flag that tells the client that another result follows.
    pub(super) fn set_more_results(&mut self) {
        const MORE_RESULTS: u8 = 8;
        let Some(last) = self.0.last_mut() else { return };
        let status =
            if last[0] == EOF { 3 } else { read_length_encoded(last, read_length_encoded(last, 1).1).1 };
        last[status] |= MORE_RESULTS;
    }

    /// Returns the rows of a result set without NULL values. Fails if the response is an error.
    pub(super) fn into_rows(mut self) -> Result<Vec<Vec<String>>> {
        anyhow::ensure!(self.error_code().is_none(), "{}", String::from_utf8_lossy(&self.0.concat()));
        let mut found = Vec::new();
        self.change_rows(|rows| found = std::mem::take(rows));
        Ok(found)
    }

    /// Applies `change` to the rows of a result set without NULL values.
    pub(super) fn change_rows(&mut self, change: impl FnOnce(&mut Vec<Vec<String>>)) {
        let rows = usize::from(self.0[0][0]) + 2..self.0.len() - 1;
        let decode = |row: &Vec<u8>| {
            let (mut values, mut at) = (Vec::new(), 0);
            while at < row.len() {
                let (length, from) = read_length_encoded(row, at);
                at = from + length;
                values.push(String::from_utf8_lossy(&row[from..at]).into_owned());
            }
            values
        };
        let mut values = self.0[rows.clone()].iter().map(decode).collect();
        change(&mut values);
        let encode = |value: &String| [&[0xfd], &value.len().to_le_bytes()[..3], value.as_bytes()].concat();
        self.0.splice(rows, values.iter().map(|row| row.iter().flat_map(encode).collect()));
    }
}

/// Decodes the length-encoded integer at offset `at`, and returns its value and the offset after it.
fn read_length_encoded(packet: &[u8], at: usize) -> (usize, usize) {
    let bytes = match packet[at] {
        0xfc => 2,
        0xfd => 3,
        0xfe => 8,
        small => return (small.into(), at + 1),
    };
    (packet[at + 1..=at + bytes].iter().rfold(0, |n, byte| n << 8 | usize::from(*byte)), at + 1 + bytes)
}
