//! How to reach a source and where to start.

use std::fmt;
use std::time::Duration;

use dm_binlog::{BinlogPosition, Flavor, GtidSet, LAST_32_BIT_POSITION};

/// A password that does not appear in logs and errors.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Password(String);

impl Password {
    /// Wraps a password.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

impl From<String> for Password {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Password {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Where the stream begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartAt {
    /// After all transactions of this set.
    Gtid(GtidSet),
    /// At an event's position in a file, at most 4 GiB: the protocol has no more bits. 4 is the first event, and an empty file
    /// name is the first file.
    Position(BinlogPosition),
}

/// Where the first event of a binlog file begins.
const FIRST_EVENT: u64 = 4;

impl StartAt {
    /// At the beginning of a file; an empty name is the first file.
    pub fn file(name: &str) -> Self {
        Self::Position(BinlogPosition::new(name, FIRST_EVENT))
    }

    /// At a position, or at the beginning of its file where the protocol has no bits for the position: whoever reads then skips what
    /// comes before it.
    pub fn at_or_before(position: BinlogPosition) -> Self {
        if position.pos > LAST_32_BIT_POSITION {
            Self::file(&position.file)
        } else {
            Self::Position(position)
        }
    }
}

/// What a [`crate::BinlogClient`] needs.
#[derive(Debug, Clone)]
pub struct ReplicationConfig {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// User, with REPLICATION SLAVE.
    pub user: String,
    /// Its password.
    pub password: Password,
    /// How the connection is made secure; `None` = it is in clear.
    pub tls: Option<dm_dial::Tls>,
    /// Our id among the source's replicas: not 0, not the source's, not another replica's.
    pub server_id: u32,
    /// What the source must be.
    pub flavor: Flavor,
    /// How often an idle source shows that it lives.
    pub heartbeat: Duration,
    /// Silence after which the connection counts as lost; at least twice the heartbeat makes sense.
    pub read_timeout: Duration,
    /// Limit of connecting, authenticating and asking for the stream, together.
    pub connect_timeout: Duration,
    /// Where to begin.
    pub start: StartAt,
}
