//! The first packets of a connection: the server's handshake and the client's response.

use dm_binlog::Flavor;
use dm_dial::{CompressionAlgorithm, Greeting};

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

/// Parses the first packet of a connection. Returns the server's error if it is an ERR packet.
pub(crate) fn parse_greeting(packet: &[u8]) -> Result<Greeting, ReplicationError> {
    if packet.first() == Some(&0xFF) {
        return Err(ReplicationError::from_packet(packet));
    }
    Greeting::parse(packet).ok_or_else(|| {
        ReplicationError::protocol("cannot parse the MySQL protocol handshake from the source")
    })
}

/// Fails if the server is not of the `wanted` flavor, because MySQL and MariaDB differ in GTIDs,
/// positions and commands.
pub(crate) fn check_flavor(greeting: &Greeting, wanted: Flavor) -> Result<(), ReplicationError> {
    let found = Flavor::from_version(&greeting.version);
    if found == wanted {
        return Ok(());
    }
    Err(ReplicationError::new(
        ReplicationErrorKind::WrongFlavor,
        format!("the source is {found} {}, but its configured `flavor` is {wanted}", greeting.version),
    ))
}

/// Builds the client's `HandshakeResponse41`. Fails if the server lacks a required capability.
pub(crate) fn handshake_response(
    greeting: &Greeting,
    user: &str,
    plugin: &str,
    auth: &[u8],
    compression: Option<CompressionAlgorithm>,
) -> Result<Vec<u8>, ReplicationError> {
    use capability as c;
    let needed = c::PROTOCOL_41 | c::SECURE_CONNECTION | c::PLUGIN_AUTH;
    if greeting.capabilities & needed != needed {
        return Err(ReplicationError::new(
            ReplicationErrorKind::Unsupported,
            format!(
                "the source's version {} is too old: it lacks protocol 4.1 or pluggable authentication",
                greeting.version
            ),
        ));
    }

    let requested = needed | c::LONG_PASSWORD | c::LONG_FLAG | c::TRANSACTIONS | c::PLUGIN_AUTH_LENENC;
    let flags = requested & (greeting.capabilities | c::LONG_PASSWORD);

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
    if let Some(algorithm) = compression {
        algorithm.request_in(&mut out);
    }
    Ok(out)
}
