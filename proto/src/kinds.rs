//! Enums for the values that the wire formats carry as strings.
//!
//! This module is the only place that knows the strings. `into()` fills a message field, and an accessor with the name of
//! the field reads it, as for the enum fields that prost generates.
use crate::{error::Scope, pb, worker};

/// Defines an enum together with its conversions from and to the wire strings.
macro_rules! wire_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $text:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)+
        }

        impl $name {
            /// Returns the wire string.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)+
                }
            }

            /// Parses a wire string. Returns `None` if this release does not know the value.
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl From<$name> for String {
            fn from(value: $name) -> Self {
                value.as_str().to_owned()
            }
        }
    };
}

wire_enum! {
    /// The processing unit that a subtask is running.
    UnitKind {
        /// Checks the source and the target before the subtask starts.
        Check = "Check",
        /// Writes dump files.
        Dump = "Dump",
        /// Copies the tables to the target.
        Load = "Load",
        /// Applies the binlog to the target.
        Sync = "Sync",
    }
}

impl UnitKind {
    /// Returns true for the units that copy whole tables: dump and load.
    pub const fn copies_tables(self) -> bool {
        matches!(self, Self::Dump | Self::Load)
    }
}

impl From<UnitKind> for pb::UnitType {
    fn from(unit: UnitKind) -> Self {
        match unit {
            UnitKind::Check => Self::Check,
            UnitKind::Dump => Self::Dump,
            UnitKind::Load => Self::Load,
            UnitKind::Sync => Self::Sync,
        }
    }
}

wire_enum! {
    /// The result of one pre-check item, ordered from best to worst.
    CheckState {
        /// The check passed.
        Success = "success",
        /// The check found a risk, but the task may start.
        Warning = "warning",
        /// The task must not start.
        Failure = "failure",
    }
}

wire_enum! {
    /// The stage of a worker in the output of `list-member`.
    WorkerStage {
        /// The worker has exited or does not respond.
        Offline = "offline",
        /// The worker is online and has no source.
        Free = "free",
        /// The worker is online and serves at least one source.
        Bound = "bound",
    }
}

wire_enum! {
    /// The role of a master in the Raft group.
    MasterRole {
        /// The master leads.
        Leader = "leader",
        /// The master votes.
        Follower = "follower",
        /// The master is joining, and only receives the log.
        Learner = "learner",
    }
}

wire_enum! {
    /// The role of a cluster member.
    MemberKind {
        /// A `dm-master` process.
        Master = "master",
        /// A `dm-worker` process.
        Worker = "worker",
    }
}

wire_enum! {
    /// The kinds of findings that masters report. Workers add further kinds, most of them named after pre-check items.
    FindingKind {
        /// A subtask has failed and waits for the operator.
        TaskError = "task-error",
        /// A subtask is retrying after an error.
        TaskRetrying = "task-retrying",
        /// A check of a running subtask found a risk to the data.
        TaskFinding = "task-finding",
        /// The worker has stopped reporting on a subtask.
        NoReport = "no-report",
        /// The operator has paused a subtask.
        Paused = "paused",
        /// The replication lag is high.
        Lag = "lag",
        /// A subtask is waiting for a lock on the target.
        TargetLock = "target-lock",
        /// The worker cannot query a source.
        SourceUnhealthy = "source-unhealthy",
        /// Validation found rows that differ.
        RowsDiffer = "rows-differ",
        /// Row changes matched no row on the target.
        RowsMissed = "rows-missed",
        /// Validation is stalled by an error.
        ValidationError = "validation-error",
        /// A shard is waiting at a shard DDL lock.
        ShardLock = "shard-lock",
        /// A cutover is running, or waits for `--finish`.
        Cutover = "cutover",
        /// A cutover cannot complete its current stage.
        CutoverStalled = "cutover-stalled",
        /// The idle side of a cutover has received a write that did not come from replication.
        ForeignWrite = "foreign-write",
        /// A source has no worker.
        NoWorker = "no-worker",
        /// The relay log of a source is not being written.
        RelayError = "relay-error",
        /// A worker is offline.
        WorkerOffline = "worker-offline",
        /// A master is offline.
        MasterOffline = "master-offline",
        /// A worker is running, but the leader does not let it register.
        WorkerRejected = "worker-rejected",
        /// A master is running, but the leader does not let it join.
        MasterRejected = "master-rejected",
        /// A master responds, but does not apply the leader's entries.
        MasterBehind = "master-behind",
        /// A master is evicted from leadership.
        MasterEvicted = "master-evicted",
        /// A master's secret key is missing, or differs from the leader's.
        SecretKeyDiffers = "secret-key-differs",
        /// A follower cannot forward requests to the leader.
        LeaderUnreachable = "leader-unreachable",
        /// A master cannot reach the peer address of another running master.
        MastersSeparated = "masters-separated",
        /// Masters have different states.
        StateMismatch = "state-mismatch",
        /// The masters lack a log entry that a worker has seen.
        HistoryLost = "history-lost",
        /// The masters were restored, and a subtask waits for a worker's confirmation.
        RestoreHold = "restore-hold",
        /// The masters were restored, and have paused a subtask that no worker has confirmed.
        RestorePaused = "restore-paused",
        /// The masters were restored, and the servers have not confirmed a cutover.
        CutoverUnconfirmed = "cutover-unconfirmed",
        /// A worker cannot write its data directory.
        WorkerStorage = "worker-storage",
        /// A master or a worker is low on disk space.
        DiskLow = "disk-low",
        /// `dmctl doctor` could not check a member or a database.
        NotExamined = "not-examined",
        /// A task does not verify some or all of its tables in the background.
        NotVerified = "not-verified",
        /// The loss of one more master would cost the quorum.
        NoSpareMaster = "no-spare-master",
        /// The number of masters is even.
        EvenMasters = "even-masters",
        /// No worker is available for a failover.
        NoSpareWorker = "no-spare-worker",
        /// The owner of a source cannot log in to it.
        SourceConnection = "source-connection",
        /// The owner of a source cannot log in to a target.
        TargetConnection = "target-connection",
        /// A worker cannot use a source or a target that another worker uses.
        StandbyAccess = "standby-access",
        /// The sources are distributed unevenly over the workers.
        Unbalanced = "unbalanced",
        /// Members accept plaintext connections from other hosts.
        NoTls = "no-tls",
        /// The masters store passwords unencrypted.
        NoSecretKey = "no-secret-key",
        /// Members run different versions.
        MixedVersions = "mixed-versions",
        /// The certificate of a member expires soon or has expired.
        CertificateExpires = "certificate-expires",
        /// The changed certificate files of a member cannot be loaded.
        CertificateFiles = "certificate-files",
        /// The masters give different roles to a common name.
        GrantsDiffer = "grants-differ",
        /// The grants in the changed configuration file of a member cannot be loaded.
        GrantsFile = "grants-file",
        /// The members do not all reject the same keys.
        RevocationsDiffer = "revocations-differ",
        /// The clock of a member differs from the leader's clock.
        ClockSkew = "clock",
    }
}

wire_enum! {
    /// The kind of rule that a pre-check item refers to. It is the first word of `CheckItem::rule`.
    RuleKind {
        /// An entry of `routes`.
        Route = "route",
        /// An entry of `filters`.
        Filter = "filter",
        /// An entry of `block-allow-list`.
        BlockAllowList = "block-allow-list",
    }
}

impl worker::SubtaskReport {
    /// Returns the unit that the subtask is running, or `None` if it has not started one.
    pub fn unit(&self) -> Option<UnitKind> {
        UnitKind::parse(&self.unit)
    }
}

impl worker::CheckItem {
    /// Returns the path of keys in the task file to the rule that the item refers to, or `None` if it refers to no rule.
    pub fn rule_path(&self) -> Option<Vec<&str>> {
        // Examples of the format: "route `orders`" and "block-allow-list `shop`: do-dbs `a`".
        let mut parts = self.rule.split('`');
        let kind = RuleKind::parse(parts.next()?.trim())?;
        let name = parts.next()?;

        Some(match kind {
            RuleKind::Route => vec!["routes", name],
            RuleKind::Filter => vec!["filters", name],
            RuleKind::BlockAllowList => {
                vec!["block-allow-list", name, parts.next().unwrap_or_default().trim_matches([':', ' '])]
            }
        })
    }

    /// Returns the result of the check. An unknown value counts as a failure.
    pub fn state(&self) -> CheckState {
        CheckState::parse(&self.state).unwrap_or(CheckState::Failure)
    }
}

impl pb::CheckLine {
    /// Returns the result of the check. An unknown value counts as a failure.
    pub fn state(&self) -> CheckState {
        CheckState::parse(&self.state).unwrap_or(CheckState::Failure)
    }
}

impl pb::WorkerInfo {
    /// Returns the stage of the worker, or `None` for a stage that only DM has.
    pub fn stage(&self) -> Option<WorkerStage> {
        WorkerStage::parse(&self.stage)
    }
}

impl pb::Finding {
    /// Returns the kind of the finding, or `None` for a kind that only workers report.
    pub fn kind(&self) -> Option<FindingKind> {
        FindingKind::parse(&self.kind)
    }
}

impl worker::ProcessError {
    /// Returns where the error occurred.
    pub fn scope(&self) -> Scope {
        parse_scope(&self.scope)
    }
}

impl crate::error::Details {
    /// Returns where the error occurred.
    pub fn scope(&self) -> Scope {
        parse_scope(&self.scope)
    }
}

fn parse_scope(text: &str) -> Scope {
    let scopes = [Scope::Upstream, Scope::Downstream, Scope::Internal];
    scopes.into_iter().find(|scope| scope.as_str() == text).unwrap_or(Scope::NotSet)
}

impl pb::SubtaskState {
    /// Returns the name that users read. The terminal, the web page and the manual use the same names.
    pub const fn label(self) -> &'static str {
        match self {
            Self::StateUnknown => "unknown",
            Self::NotStarted => "not started",
            Self::Starting => "starting",
            Self::Loading => "loading",
            Self::Replicating => "replicating",
            Self::WaitsAtLock => "waiting for shards",
            Self::Blocked => "blocked",
            Self::Retrying => "retrying",
            Self::Failed => "failed",
            Self::PausedByUser => "paused",
            Self::SourceDisabled => "source disabled",
            Self::NoWorker => "no worker",
            Self::Done => "finished",
            Self::Switched => "switched",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_strings_are_dms_unit_names() {
        for unit in [UnitKind::Check, UnitKind::Dump, UnitKind::Load, UnitKind::Sync] {
            assert_eq!(UnitKind::parse(pb::UnitType::from(unit).as_str_name()), Some(unit));
        }
    }

    #[test]
    fn an_unknown_check_state_is_a_failure() {
        let state = |text: &str| worker::CheckItem { state: text.into(), ..Default::default() }.state();
        assert_eq!([state("success"), state("warning")], [CheckState::Success, CheckState::Warning]);
        assert_eq!([state("failure"), state("skipped"), state("")], [CheckState::Failure; 3]);
    }
}
