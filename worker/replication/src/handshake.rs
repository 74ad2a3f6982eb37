//! The first packets of a connection: the server's handshake and the client's response.

use dm_binlog::Flavor;

use crate::error::{ReplicationError, ReplicationErrorKind};

/// Capability bits of the protocol (`CLIENT_*`).
mod capability {
    pub(super) const LONG_PASSWORD: u32 = 1;
    pub(super) const LONG_FLAG: u32 = 4;
    pub(super) const PROTOCOL_41: u32 = 0x200;
    pub(super) const TRANSACTIONS: u32 = 0x2000;
    pub(super) const SECURE_CONNECTION: u32 = 0x8000;
    pub(super) const PLUGIN_AUTH: u32 = 0x8_0000;
    pub(super) const PLUGIN_AUTH_LENENC: u32 = 0x20_0000;
}

/// Collation `utf8mb4_general_ci`, known to both servers.
const UTF8MB4: u8 = 45;
/// The largest packet that the client announces to accept.
const MAX_PACKET_BYTES: u32 = 1 << 30;
const PROTOCOL_VERSION: u8 = 10;

/// The server's initial handshake packet (`HandshakeV10`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServerHandshake {
    pub(crate) version: String,
    pub(crate) connection_id: u32,
    pub(crate) capabilities: u32,
    pub(crate) nonce: Vec<u8>,
    pub(crate) plugin: String,
}

impl ServerHandshake {
    /// Parses the first packet of a connection. Returns the server's error if it is an ERR packet.
    pub(crate) fn parse(packet: &[u8]) -> Result<Self, ReplicationError> {
        if packet.first() == Some(&0xFF) {
            return Err(ReplicationError::from_packet(packet));
        }
        Self::parse_fields(packet).ok_or_else(|| {
            ReplicationError::protocol("cannot parse the MySQL protocol handshake from the source")
        })
    }

    /// Parses a `HandshakeV10` packet. Returns `None` if it is truncated or has another protocol version.
    fn parse_fields(packet: &[u8]) -> Option<Self> {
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

    /// Fails if the server is not of the `wanted` flavor, because MySQL and MariaDB differ in GTIDs,
    /// positions and commands.
    pub(crate) fn check_flavor(&self, wanted: Flavor) -> Result<(), ReplicationError> {
        let found = Flavor::from_version(&self.version);
        if found == wanted {
            return Ok(());
        }
        Err(ReplicationError::new(
            ReplicationErrorKind::WrongFlavor,
            format!("the source is {found} {}, but its configured `flavor` is {wanted}", self.version),
        ))
    }

    /// Builds the client's `HandshakeResponse41`. Fails if the server lacks a required capability.
    pub(crate) fn response(
        &self,
        user: &str,
        plugin: &str,
        auth: &[u8],
    ) -> Result<Vec<u8>, ReplicationError> {
        use capability as c;
        let needed = c::PROTOCOL_41 | c::SECURE_CONNECTION | c::PLUGIN_AUTH;
        if self.capabilities & needed != needed {
            return Err(ReplicationError::new(
                ReplicationErrorKind::Unsupported,
                format!(
                    "the source's version {} is too old: it lacks protocol 4.1 or pluggable authentication",
                    self.version
                ),
            ));
        }

        let requested = needed | c::LONG_PASSWORD | c::LONG_FLAG | c::TRANSACTIONS | c::PLUGIN_AUTH_LENENC;
        let flags = requested & (self.capabilities | c::LONG_PASSWORD);

        let mut out = Vec::with_capacity(128);
        out.extend_from_slice(&flags.to_le_bytes());
        out.extend_from_slice(&MAX_PACKET_BYTES.to_le_bytes());
        out.push(UTF8MB4);
        out.extend_from_slice(&[0; 23]);
        out.extend_from_slice(user.as_bytes());
        out.push(0);
        // The data has at most 250 bytes, so its length takes one byte whether or not it is length-encoded.
        out.push(auth.len() as u8);
        out.extend_from_slice(auth);
        out.extend_from_slice(plugin.as_bytes());
        out.push(0);
        Ok(out)
    }
}

/// Returns the bytes before and after the first NUL, or `None` if there is no NUL.
pub(crate) fn split_at_nul(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.iter().position(|b| *b == 0)?;
    Some((&bytes[..end], &bytes[end + 1..]))
}
