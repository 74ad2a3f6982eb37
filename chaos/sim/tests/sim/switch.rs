//! The negative controls, which show that the simulation detects a missing safeguard.

/// A safeguard that a run disables, or an adverse condition that it adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    None,
    NoEpoch,
    NoSeq,
    VoteNotFlushed,
    StaleLeaderObeyed,
    SnapshotLosesField,
    PositionFirst,
    /// A very short lease, so that sources move constantly. This must not cause a violation.
    LeaseIgnored,
    /// Clocks run at half to double speed and jump by hours. This must not cause a violation.
    ClocksWrong,
}

impl Switch {
    pub const ALL: [(&'static str, Self); 9] = [
        ("none", Self::None),
        ("no_epoch", Self::NoEpoch),
        ("no_seq", Self::NoSeq),
        ("vote_not_flushed", Self::VoteNotFlushed),
        ("stale_leader_obeyed", Self::StaleLeaderObeyed),
        ("snapshot_loses_field", Self::SnapshotLosesField),
        ("position_first", Self::PositionFirst),
        ("lease_ignored", Self::LeaseIgnored),
        ("clocks_wrong", Self::ClocksWrong),
    ];

    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, switch)| *switch == self).map_or("", |(name, _)| name)
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().find(|(known, _)| *known == name).map(|(_, switch)| *switch)
    }
}
