//! The negative controls, which show that the simulation detects a missing safeguard.

use dm_failpoints::Safeguard;

/// A safeguard that a run disables, or an adverse condition that it adds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    None,
    NoEpoch,
    NoSeq,
    NoOtherLanes,
    VoteNotFlushed,
    StaleLeaderObeyed,
    SnapshotLosesField,
    PositionFirst,
    /// Rows are sent while the done record of a DDL statement is postponed.
    RowsBeforeDone,
    /// A takeover does not find the connections of index builds.
    BuildsIgnored,
    /// The run has no random faults, but the incident that needs this safeguard.
    Without(Safeguard),
    /// A very short lease, so that sources move constantly. This must not cause a violation.
    LeaseIgnored,
    /// Clocks run at half to double speed and jump by hours. This must not cause a violation.
    ClocksWrong,
}

impl Switch {
    pub const ALL: [(&'static str, Self); 27] = [
        ("none", Self::None),
        ("no_epoch", Self::NoEpoch),
        ("no_seq", Self::NoSeq),
        ("no_other_lanes", Self::NoOtherLanes),
        ("vote_not_flushed", Self::VoteNotFlushed),
        ("stale_leader_obeyed", Self::StaleLeaderObeyed),
        ("snapshot_loses_field", Self::SnapshotLosesField),
        ("position_first", Self::PositionFirst),
        ("rows_before_done", Self::RowsBeforeDone),
        ("builds_ignored", Self::BuildsIgnored),
        ("no_reconnect", Self::Without(Safeguard::Reconnect)),
        ("no_handover", Self::Without(Safeguard::Handover)),
        ("masters_only_counted", Self::Without(Safeguard::AllPairs)),
        ("targets_not_checked", Self::Without(Safeguard::TargetCheck)),
        ("no_relocation", Self::Without(Safeguard::Relocation)),
        ("workers_only_counted", Self::Without(Safeguard::StandbyLogins)),
        ("masters_not_learnt", Self::Without(Safeguard::LearnMasters)),
        ("authority_on_disk_only", Self::Without(Safeguard::AuthorityInMemory)),
        ("no_catch_up", Self::Without(Safeguard::CatchUp)),
        ("no_witness", Self::Without(Safeguard::Witness)),
        ("states_not_compared", Self::Without(Safeguard::CompareStates)),
        ("clones_accepted", Self::Without(Safeguard::RejectClones)),
        ("no_consent", Self::Without(Safeguard::SuccessorConsent)),
        ("no_retirement", Self::Without(Safeguard::Retirement)),
        ("restored_tasks_trusted", Self::Without(Safeguard::ConfirmRestored)),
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
