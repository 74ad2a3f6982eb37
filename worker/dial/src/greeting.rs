//! The server's first packet.

const PROTOCOL_VERSION: u8 = 10;

/// The server's initial handshake packet (`HandshakeV10`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The version, which a proxy may have replaced.
    pub version: String,
    /// The id by which `KILL` finds the connection.
    pub connection_id: u32,
    /// The `CLIENT_*` flags that the server supports.
    pub capabilities: u32,
    /// The random bytes for the default authentication plugin.
    pub nonce: Vec<u8>,
    /// The server's default authentication plugin.
    pub plugin: String,
}

impl Greeting {
    /// Parses the packet's payload. Returns `None` if it is truncated or has another protocol version.
    pub fn parse(packet: &[u8]) -> Option<Self> {
        let rest = packet.strip_prefix(&[PROTOCOL_VERSION])?;
        let (version, rest) = split_at_nul(rest)?;
        let (connection_id, rest) = rest.split_first_chunk::<4>()?;
        let (nonce1, rest) = rest.split_first_chunk::<8>()?;
        let (_filler, rest) = rest.split_first()?;
        let (low, rest) = rest.split_first_chunk::<2>()?;
        let (_charset_status, rest) = rest.split_first_chunk::<3>()?;
        let (high, rest) = rest.split_first_chunk::<2>()?;
        let (_nonce_len, rest) = rest.split_first()?;
        let (_reserved, rest) = rest.split_first_chunk::<10>()?;
        // The nonce has 20 bytes in total and is followed by a NUL.
        let (nonce2, rest) = rest.split_first_chunk::<12>()?;
        let plugin = rest.get(1..).map(|p| split_at_nul(p).map_or(p, |(name, _)| name)).unwrap_or_default();

        Some(Self {
            version: String::from_utf8_lossy(version).into_owned(),
            connection_id: u32::from_le_bytes(*connection_id),
            capabilities: u32::from(u16::from_le_bytes(*low)) | u32::from(u16::from_le_bytes(*high)) << 16,
            nonce: [&nonce1[..], &nonce2[..]].concat(),
            plugin: String::from_utf8_lossy(plugin).into_owned(),
        })
    }
}

/// Returns the bytes before and after the first NUL, or `None` if there is no NUL.
pub fn split_at_nul(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|b| *b == 0)?;
    Some((&bytes[..end], &bytes[end + 1..]))
}
