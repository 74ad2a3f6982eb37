//! Errors of the replication client and their classification.

use std::fmt;

use dm_binlog::BinlogPosition;
use dm_dial::{
    ACCESS_DENIED_STATE, DialError, LoginError, PasswordError, ServerErrorClass, classify_server_error,
    error_number::{
        CR_NOT_IMPLEMENTED, ER_ACCESS_DENIED_ERROR, ER_ACCESS_DENIED_NO_PASSWORD_ERROR,
        ER_ACCOUNT_HAS_BEEN_LOCKED, ER_DBACCESS_DENIED_ERROR, ER_HOST_NOT_PRIVILEGED,
        ER_MUST_CHANGE_PASSWORD_LOGIN, ER_NOT_SUPPORTED_AUTH_MODE, ER_PASSWORD_ANONYMOUS_USER,
        ER_PLUGIN_IS_NOT_LOADED, ER_PROCACCESS_DENIED_ERROR, ER_SECURE_TRANSPORT_REQUIRED,
        ER_SOURCE_FATAL_ERROR_READING_BINLOG, ER_SPECIFIC_ACCESS_DENIED_ERROR, ER_TABLEACCESS_DENIED_ERROR,
        ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK, MARIADB_ACCOUNT_HAS_BEEN_LOCKED,
        MARIADB_SLAVE_SAME_ID, MARIADB_USER_IS_BLOCKED,
    },
};

/// How the caller should recover from a replication error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecoveryAction {
    /// Reconnect with backoff and resume at the position reached.
    Retry,
    /// A retry cannot succeed until the operator changes something.
    Manual,
}

/// The category of a [`ReplicationError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationErrorKind {
    /// The connection could not be opened, was closed or timed out, or the server is shutting down.
    Lost,
    /// The server rejected the user, password or host, or requires an unsupported authentication plugin.
    Auth,
    /// TLS is required, but cannot be established with this server or these certificates.
    Tls,
    /// A privilege is missing.
    Privilege,
    /// The source has purged the requested events.
    Purged,
    /// The requested position is beyond the end of the binlog or is not an event boundary.
    BadPosition,
    /// The requested GTID set has transactions that the source lacks: it is a different server, or it has
    /// lost them.
    Diverged,
    /// Another replica uses the same server id. With retries, the two would disconnect each other forever.
    DuplicateServerId,
    /// The server's flavor differs from the configured flavor.
    WrongFlavor,
    /// The server violated the protocol or exceeded a size limit.
    Protocol,
    /// The protocol or the server does not support the request.
    Unsupported,
    /// Any other error of the server.
    Server,
}

impl ReplicationErrorKind {
    /// Returns whether an error of this kind can be retried or needs action by the operator.
    pub fn recovery_action(self) -> RecoveryAction {
        match self {
            // A protocol error usually means a corrupted connection. Otherwise the caller's retry limit ends
            // the attempts.
            Self::Lost | Self::Protocol => RecoveryAction::Retry,
            Self::Auth
            | Self::Tls
            | Self::Privilege
            | Self::Purged
            | Self::BadPosition
            | Self::Diverged
            | Self::DuplicateServerId
            | Self::WrongFlavor
            | Self::Unsupported
            | Self::Server => RecoveryAction::Manual,
        }
    }
}

/// An error of a replication connection. Never holds a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicationError {
    pub kind: ReplicationErrorKind,
    /// The error number, if the server returned the error.
    pub code: Option<u16>,
    /// The SQLSTATE, which is empty until the handshake is complete.
    pub state: String,
    /// The server's message if there is one, and otherwise the client's description.
    pub message: String,
    /// The credential's error, if it had no password for the login.
    pub password_error: Option<Box<PasswordError>>,
}

impl ReplicationError {
    pub(crate) fn new(kind: ReplicationErrorKind, message: impl Into<String>) -> Self {
        Self { kind, code: None, state: String::new(), message: message.into(), password_error: None }
    }

    /// Creates a retryable error for a failed or lost connection.
    pub(crate) fn lost(message: impl Into<String>) -> Self {
        Self::new(ReplicationErrorKind::Lost, message)
    }

    /// Creates an error for a protocol violation by the server.
    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::new(ReplicationErrorKind::Protocol, message)
    }

    /// Returns whether the error can be retried or needs action by the operator.
    pub fn recovery_action(&self) -> RecoveryAction {
        self.kind.recovery_action()
    }

    /// Returns the position of the event inside which a binlog file ends, if that is the error. Only the server's message
    /// has this information.
    pub(crate) fn truncated_event(&self) -> Option<BinlogPosition> {
        let details = self.message.strip_prefix("binlog truncated in the middle of event")?;
        let (_, location) = details.split_once("the last event read from '")?;
        let (file, rest) = location.split_once("' at ")?;
        let (pos, _) = rest.split_once(',')?;
        Some(BinlogPosition::new(file, pos.parse().ok()?))
    }

    /// Parses and classifies an ERR packet: 0xFF, the error number, `#` with a five-character SQLSTATE, and
    /// the message. The SQLSTATE is absent until the handshake is complete.
    pub(crate) fn from_packet(packet: &[u8]) -> Self {
        let Some((code, rest)) = packet.get(1..).and_then(|p| p.split_first_chunk::<2>()) else {
            return Self::protocol("the source sent a truncated error message");
        };
        let code = u16::from_le_bytes(*code);

        let (state, message) = match rest.strip_prefix(b"#") {
            Some(rest) => rest.split_at_checked(5).unwrap_or_default(),
            None => (&[][..], rest),
        };
        let state = String::from_utf8_lossy(state).into_owned();
        let message = String::from_utf8_lossy(message).into_owned();
        Self { kind: classify(code, &message), code: Some(code), state, message, password_error: None }
    }
}

impl fmt::Display for ReplicationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            // This is the format of the `mysql` client.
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
            DialError::PluginDeclined(_) => ReplicationErrorKind::Auth,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<PasswordError> for ReplicationError {
    fn from(error: PasswordError) -> Self {
        let kind = match error {
            PasswordError::Unavailable(_) | PasswordError::Refused(_) => ReplicationErrorKind::Lost,
            PasswordError::Forbidden(_) => ReplicationErrorKind::Auth,
        };
        let message = error.to_string();
        Self { password_error: Some(Box::new(error)), ..Self::new(kind, message) }
    }
}

impl LoginError for ReplicationError {
    fn server_error(&self) -> Option<u16> {
        self.code
    }

    fn server_message(&self) -> Option<&str> {
        self.code.and(Some(&self.message))
    }

    fn from_server(code: u16, message: String) -> Self {
        Self {
            kind: classify(code, &message),
            code: Some(code),
            state: ACCESS_DENIED_STATE.to_owned(),
            message,
            password_error: None,
        }
    }

    fn is_plugin_declined(&self) -> bool {
        self.kind == ReplicationErrorKind::Auth && self.code.is_none()
    }
}

/// Classifies a server error.
fn classify(code: u16, message: &str) -> ReplicationErrorKind {
    use ReplicationErrorKind as K;
    match code {
        ER_DBACCESS_DENIED_ERROR
        | ER_ACCESS_DENIED_ERROR
        | ER_HOST_NOT_PRIVILEGED
        | ER_PASSWORD_ANONYMOUS_USER
        | ER_NOT_SUPPORTED_AUTH_MODE
        | ER_PLUGIN_IS_NOT_LOADED
        | ER_ACCESS_DENIED_NO_PASSWORD_ERROR
        | ER_MUST_CHANGE_PASSWORD_LOGIN
        | CR_NOT_IMPLEMENTED
        | ER_ACCOUNT_HAS_BEEN_LOCKED
        | ER_USER_ACCESS_DENIED_FOR_USER_ACCOUNT_BLOCKED_BY_PASSWORD_LOCK
        | MARIADB_USER_IS_BLOCKED
        | MARIADB_ACCOUNT_HAS_BEEN_LOCKED => K::Auth,
        // The server rejects plaintext connections.
        ER_SECURE_TRANSPORT_REQUIRED => K::Tls,
        ER_TABLEACCESS_DENIED_ERROR | ER_SPECIFIC_ACCESS_DENIED_ERROR | ER_PROCACCESS_DENIED_ERROR => {
            K::Privilege
        }
        MARIADB_SLAVE_SAME_ID => K::DuplicateServerId,
        ER_SOURCE_FATAL_ERROR_READING_BINLOG => classify_dump_failure(message),
        code if classify_server_error(code, "") != ServerErrorClass::Permanent => K::Lost,
        _ => K::Server,
    }
}

/// Classifies error 1236. Servers use it for every failure to send the binlog, so only their message distinguishes the
/// causes.
fn classify_dump_failure(message: &str) -> ReplicationErrorKind {
    let text = message.to_ascii_lowercase();
    let has = |words: &[&str]| words.iter().any(|w| text.contains(w));
    if has(&["same server_uuid", "same server_id", "same server id"]) {
        ReplicationErrorKind::DuplicateServerId
    } else if has(&["has more gtids", "not in the master's binlog", "diverged", "alternate future"]) {
        ReplicationErrorKind::Diverged
    } else if has(&[
        "purged",
        "could not find first log file",
        "could not find gtid state",
        "is missing the gtid",
    ]) {
        ReplicationErrorKind::Purged
    } else if has(&["impossible position", "> file size", "bogus data in log event", "from position"]) {
        ReplicationErrorKind::BadPosition
    } else {
        ReplicationErrorKind::Server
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
        assert_eq!(e.recovery_action(), RecoveryAction::Manual);
        assert_eq!(ReplicationError::from_packet(&[0xFF, 1]).kind, ReplicationErrorKind::Protocol);
        assert_eq!(
            ReplicationError::from_packet(b"\xFF\x10\x04Too many connections").message,
            "Too many connections"
        );
        assert_eq!(
            ReplicationError::from_packet(b"\xFF\x10\x04Too many connections").recovery_action(),
            RecoveryAction::Retry
        );
    }

    #[test]
    fn errors_of_an_unavailable_server_are_retried() {
        for (code, text) in [
            (1047u16, "WSREP has not yet prepared node for application use"),
            (1129, "Host 'w1' is blocked because of many connection errors"),
            (3032, "The server is currently in offline mode"),
            (3168, "Server isn't available"),
        ] {
            let packet = [&[0xFF], &code.to_le_bytes()[..], b"#HY000", text.as_bytes()].concat();
            assert_eq!(
                ReplicationError::from_packet(&packet).recovery_action(),
                RecoveryAction::Retry,
                "{text}"
            );
        }
    }
}
