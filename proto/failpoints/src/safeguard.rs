//! Safeguards that a negative control can disable, to show that a test notices their absence.

use std::sync::OnceLock;

/// The name of the disabled safeguard, which is empty if there is none.
static DISABLED: OnceLock<String> = OnceLock::new();

/// A safeguard of the cluster. Only a build with the feature `failpoints` can disable one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A master closes a connection that leads to the wrong peer.
    Reconnect,
    /// A leader that cannot do its work transfers leadership.
    Handover,
    /// The failure tolerance depends on which masters reach each other, and not only on their number.
    AllPairs,
    /// A planned move is refused if its destination cannot use a target.
    TargetCheck,
    /// A source leaves a worker that alone cannot use one of its servers.
    Relocation,
    /// The status counts a worker as a standby only if it has logged in to the servers.
    StandbyLogins,
    /// A worker remembers the masters' addresses.
    LearnMasters,
    /// A worker continues if it cannot write `authority.json`.
    AuthorityInMemory,
    /// The leader sends entries again that a follower has forgotten.
    CatchUp,
    /// Workers reject a history that lacks an entry that they have seen.
    Witness,
    /// Masters compare their states.
    CompareStates,
    /// A copy of a running member is rejected.
    RejectClones,
    /// A worker follows a recovered cluster only after losing its own.
    SuccessorConsent,
    /// A cluster retires when its workers follow a successor.
    Retirement,
    /// A restored subtask runs only if a worker's last assignment confirms it.
    ConfirmRestored,
}

impl Safeguard {
    /// The environment variable whose value names the variant to disable.
    pub const VARIABLE: &str = "RAFT_DM_DISABLE_SAFEGUARD";

    /// Returns true unless a test has disabled the safeguard.
    pub fn is_enabled(self) -> bool {
        !cfg!(feature = "failpoints")
            || *DISABLED.get_or_init(|| std::env::var(Self::VARIABLE).unwrap_or_default())
                != format!("{self:?}")
    }

    /// Disables the safeguard in a process that has not checked any yet.
    pub fn disable(self) {
        DISABLED.get_or_init(|| format!("{self:?}"));
    }
}
