//! The replicated state machine as this crate sees it: bytes in, bytes out.

/// The replicated state. Every replica applies the same commands in the same order, so an implementation
/// must be deterministic: no clock, randomness, environment or configuration inside `apply`.
pub trait Machine: Send + Sync + 'static {
    /// Applies a committed command and returns the response for its proposer.
    ///
    /// `index` is the command's log index. It increases with gaps, because membership changes and the blank
    /// entries of new leaders also have indexes. A rejected command is a *response*. An error means that this
    /// version cannot understand the command, and stops the member permanently.
    fn apply(&mut self, index: u64, command: &[u8]) -> Result<Vec<u8>, Incompatible>;

    /// Is called after each applied entry, including those without a `command`.
    fn record_entry(&mut self, _term: u64, _index: u64, _command: Option<&[u8]>) {}

    /// Returns whether a snapshot comes from a log that contradicts the applied entries.
    fn conflicts_with(&self, _snapshot: &[u8]) -> bool {
        false
    }

    /// Returns the newest command version that this state machine supports. Members exchange it: see
    /// `Consensus::min_voter_version`.
    fn version(&self) -> u64 {
        0
    }

    /// Returns the fingerprints of the public keys that this member must reject on all its ports.
    fn revoked_keys(&self) -> Vec<&String> {
        Vec::new()
    }

    /// Serialises the complete state, for the snapshot file and for lagging replicas.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole state by that of a snapshot.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;
}

/// A committed command that this program does not understand: its checksum is right, so a later version wrote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot apply a committed command: {reason}; it was written by a later version: run that one")]
pub struct Incompatible {
    /// What was not understood.
    pub reason: String,
}

impl Incompatible {
    /// Creates the error from its reason.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}

/// A snapshot whose bytes this program does not understand.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot restore a snapshot: {reason}; it was written by a later version: run that one")]
pub struct RestoreError {
    /// What was not understood.
    pub reason: String,
}

impl RestoreError {
    /// Creates the error from its reason.
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into() }
    }
}
