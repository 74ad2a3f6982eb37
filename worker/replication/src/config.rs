//! The connection settings and the start position of a replication client.

use std::time::Duration;

use dm_binlog::{BinlogPosition, Flavor, GtidSet, LAST_32_BIT_POSITION};
pub(crate) use dm_dial::Password;
use dm_dial::PasswordSource;

/// The start of a binlog stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartAt {
    /// After all transactions of this set.
    Gtid(GtidSet),
    /// At the position of an event. The protocol limits the offset to 4 GiB. Offset 4 is the first event, and
    /// an empty file name selects the oldest file.
    Position(BinlogPosition),
}

impl StartAt {
    /// Starts at the first event of a binlog file. An empty name selects the oldest file.
    pub fn beginning_of_file(name: &str) -> Self {
        Self::Position(BinlogPosition::first_event(name))
    }

    /// Starts at the first event of the oldest binlog file.
    pub fn beginning_of_oldest_file() -> Self {
        Self::beginning_of_file("")
    }

    /// Starts at `position`, or at the beginning of its file if the offset exceeds the protocol's 32 bits. In
    /// that case the caller must skip the events before `position`.
    pub fn at_or_before(position: BinlogPosition) -> Self {
        if position.pos > LAST_32_BIT_POSITION {
            Self::beginning_of_file(&position.file)
        } else {
            Self::Position(position)
        }
    }
}

/// The settings of a [`crate::BinlogClient`].
#[derive(Debug, Clone)]
pub struct ReplicationConfig {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// An account with the `REPLICATION SLAVE` privilege.
    pub user: String,
    pub password: PasswordSource,
    /// The TLS settings, or `None` for a plaintext connection.
    pub tls: Option<dm_dial::Tls>,
    /// Whether the server may request the password in cleartext, over TLS or a Unix socket.
    pub allows_cleartext: bool,
    /// Whether a TCP connection uses the compressed protocol, if the server offers it.
    pub compress: bool,
    /// The server id of this client. It must be non-zero and differ from the ids of the source and its other
    /// replicas.
    pub server_id: u32,
    /// The expected flavor of the source.
    pub flavor: Flavor,
    /// The interval at which an idle source sends heartbeats.
    pub heartbeat: Duration,
    /// The time without data after which the connection counts as lost. It should be at least twice the
    /// heartbeat interval.
    pub read_timeout: Duration,
    /// The timeout for connecting and authenticating, and again for requesting the stream.
    pub connect_timeout: Duration,
    pub start: StartAt,
}
