//! Whether this member may start an election.

use parking_lot::Mutex;

/// Whether a member can do the work of a leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Eligibility {
    /// The member can lead.
    #[default]
    Eligible,
    /// The member may only win an election in order to pass its log to a successor.
    InterimOnly,
    /// The member must not pass its log to others.
    Never,
}

/// The reasons for which a member starts no election. It votes regardless.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Restrictions {
    /// The member has not ruled out yet that its data directory is a copy of a running member's.
    pub is_starting: bool,
    /// The operator has evicted the member. It still takes over if no other member can.
    pub is_evicted: bool,
    pub eligibility: Eligibility,
}

impl Restrictions {
    /// Returns whether the member may start an election.
    pub(crate) fn allow_election(self) -> bool {
        !self.is_starting && !self.is_evicted && self.eligibility == Eligibility::Eligible
    }

    /// Returns whether the member may start an election after no other member has won one. No other member can win
    /// if this member has the longest log among a bare majority.
    pub(crate) fn allow_last_resort(self) -> bool {
        !self.is_starting && self.eligibility != Eligibility::Never
    }
}

/// Holds the restrictions, and keeps openraft's election timer consistent with them.
pub(crate) struct Candidacy {
    restrictions: Mutex<Restrictions>,
    enable_timer: Box<dyn Fn(bool) + Send + Sync>,
}

impl Candidacy {
    /// Creates the candidacy of a member that is starting. The timer must be disabled.
    pub(crate) fn new(enable_timer: impl Fn(bool) + Send + Sync + 'static) -> Self {
        let restrictions = Mutex::new(Restrictions { is_starting: true, ..Restrictions::default() });
        Self { restrictions, enable_timer: Box::new(enable_timer) }
    }

    pub(crate) fn restrictions(&self) -> Restrictions {
        *self.restrictions.lock()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Restrictions)) {
        let mut restrictions = self.restrictions.lock();
        change(&mut restrictions);
        (self.enable_timer)(restrictions.allow_election());
    }
}
