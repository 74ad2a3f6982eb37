//! What can go wrong, and what to do about it.

use std::fmt;

use dm_dial::{DialError, Outcome, outcome};

/// What a caller should do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Connect again, with pauses, at the place reached.
    Retry,
    /// Trying again cannot help before a person changes something.
    NeedsPerson,
}

/// Classes of errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationErrorKind {
    /// The connection could not be made, ended, or was silent for too long; or the server is going down.
    Lost,
    /// User, password or host refused, or an authentication method we do not have.
    Auth,
    /// TLS was asked for and can't be had with this server or these certificates.
    Tls,
    /// A privilege is missing.
    Privilege,
    /// The source no longer has the events asked for.
    Purged,
    /// The position asked for lies behind the source's end or between events.
    BadPosition,
    /// We have transactions that the source does not have: another server, or one that lost some.
    Diverged,
    /// Another replica uses our server id; the two would throw each other out forever.
    DuplicateServerId,
    /// The server is not of the flavor it should be.
    WrongFlavor,
    /// The server sent what the protocol does not allow, or more than the limits.
    Protocol,
    /// A request that cannot be made.
    Unsupported,
    /// Any other error of the server.
    Server,
}

impl ReplicationErrorKind {
    /// What to do about it.
    pub fn verdict(self) -> Verdict {
        match self {
            // A protocol error is mostly a damaged connection; the retry limit of the caller ends the rest.
            Self::Lost | Self::Protocol => Verdict::Retry,
            Self::Auth
            | Self::Tls
            | Self::Privilege
            | Self::Purged
            | Self::BadPosition
            | Self::Diverged
            | Self::DuplicateServerId
            | Self::WrongFlavor
            | Self::Unsupported
            | Self::Server => Verdict::NeedsPerson,
        }
    }
}

/// An error of a replication connection. Never holds a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationError {
    /// Class.
    pub kind: ReplicationErrorKind,
    /// The server's error number, when it was the server that refused.
    pub code: Option<u16>,
    /// Its SQL state; empty before the handshake is done.
    pub state: String,
    /// What happened, in the server's words when there are some.
    pub message: String,
}

impl ReplicationError {
    pub(crate) fn new(kind: ReplicationErrorKind, message: impl Into<String>) -> Self {
        Self { kind, code: None, state: String::new(), message: message.into() }
    }

    pub(crate) fn lost(message: impl Into<String>) -> Self {
        Self::new(ReplicationErrorKind::Lost, message)
    }

    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::new(ReplicationErrorKind::Protocol, message)
    }

    /// What to do about it.
    pub fn verdict(&self) -> Verdict {
        self.kind.verdict()
    }

    /// From an ERR packet: 0xFF, code, `#` and five characters of state, message. Before the handshake is
    /// done there is no state.
    pub(crate) fn from_packet(packet: &[u8]) -> Self {
        let Some((code, rest)) = packet.get(1..).and_then(|p| p.split_first_chunk::<2>()) else {
            return Self::protocol("a truncated error packet");
        };
        let code = u16::from_le_bytes(*code);
        let text = if rest.first() == Some(&b'#') { rest.get(6..).unwrap_or_default() } else { rest };
        let state = rest.strip_prefix(b"#").and_then(|rest| rest.get(..5)).unwrap_or_default();
        let [state, message] = [state, text].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        Self { kind: classify(code, &message), code: Some(code), state, message }
    }
}

impl fmt::Display for ReplicationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            // As the servers' own clients print it.
            Some(code) if self.state.is_empty() => write!(f, "ERROR {code}: {}", self.message),
            Some(code) => write!(f, "ERROR {code} ({}): {}", self.state, self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for ReplicationError {}

impl From<DialError> for ReplicationError {
    fn from(error: DialError) -> Self {
        let kind = match error {
            DialError::Lost(_) => ReplicationErrorKind::Lost,
            DialError::NotOffered | DialError::Refused(_) => ReplicationErrorKind::Tls,
        };
        Self::new(kind, error.to_string())
    }
}

/// The class of a server's error. Number 1236 is used for everything about the binlog: only its text tells.
fn classify(code: u16, message: &str) -> ReplicationErrorKind {
    use ReplicationErrorKind as K;
    match code {
        1044 | 1045 | 1130 | 1131 | 1251 | 1524 | 1698 | 1862 | 2054 | 3118 | 3955 | 4151 => K::Auth,
        // The server takes no connections in clear.
        3159 => K::Tls,
        1142 | 1227 | 1370 => K::Privilege,
        4052 => K::DuplicateServerId,
        1236 => {
            let text = message.to_ascii_lowercase();
            let has = |words: &[&str]| words.iter().any(|w| text.contains(w));
            if has(&["same server_uuid", "same server_id", "same server id"]) {
                K::DuplicateServerId
            } else if has(&["has more gtids", "not in the master's binlog", "diverged", "alternate future"]) {
                K::Diverged
            } else if has(&[
                "purged",
                "could not find first log file",
                "could not find gtid state",
                "is missing the gtid",
            ]) {
                K::Purged
            } else if has(&["impossible position", "> file size", "bogus data in log event", "from position"])
            {
                K::BadPosition
            } else {
                K::Server
            }
        }
        code if outcome(code, "") != Outcome::Final => K::Lost,
        _ => K::Server,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_parsed_and_classified() {
        let mut packet = vec![0xFF, 0xD4, 0x04];
        packet.extend_from_slice(
            b"#HY000A replica with the same server_uuid/server_id as this replica has connected",
        );
        let e = ReplicationError::from_packet(&packet);
        assert_eq!((e.kind, e.code), (ReplicationErrorKind::DuplicateServerId, Some(1236)));
        assert_eq!(e.verdict(), Verdict::NeedsPerson);
        assert_eq!(ReplicationError::from_packet(&[0xFF, 1]).kind, ReplicationErrorKind::Protocol);
        assert_eq!(
            ReplicationError::from_packet(b"\xFF\x10\x04Too many connections").message,
            "Too many connections"
        );
        assert_eq!(
            ReplicationError::from_packet(b"\xFF\x10\x04Too many connections").verdict(),
            Verdict::Retry
        );
    }

    #[test]
    fn a_server_that_is_not_ready_is_waited_for() {
        for (code, text) in [
            (1047u16, "WSREP has not yet prepared node for application use"),
            (1129, "Host 'w1' is blocked because of many connection errors"),
            (3032, "The server is currently in offline mode"),
            (3168, "Server isn't available"),
        ] {
            let packet = [&[0xFF], &code.to_le_bytes()[..], b"#HY000", text.as_bytes()].concat();
            assert_eq!(ReplicationError::from_packet(&packet).verdict(), Verdict::Retry, "{text}");
        }
    }
}
