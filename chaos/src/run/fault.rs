//! The kinds of fault, and the scenarios that select them.
use std::str::FromStr;

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use dm_proto::FindingKind;
use serde::Serialize;

use crate::incidents::Incident;

/// A kind of fault. Its duration is chosen at random when it is injected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// SIGKILL of the leader; started again when healed.
    LeaderKill,
    /// SIGTERM of the leader; started again when healed.
    LeaderStop,
    /// SIGSTOP of the leader, SIGCONT when healed.
    LeaderFreeze,
    /// SIGKILL of a follower.
    FollowerKill,
    /// SIGTERM of a follower.
    FollowerStop,
    /// SIGSTOP of a follower.
    FollowerFreeze,
    /// A follower loses its disk, is removed, and joins as a new member.
    FollowerReplaced,
    /// The leader is partitioned from all other hosts.
    MastersLeaderAlone,
    /// The leader's outgoing traffic is dropped.
    MastersLeaderMute,
    /// The leader's incoming traffic is dropped.
    MastersLeaderDeaf,
    /// A follower is partitioned from all other hosts.
    MastersFollowerAlone,
    /// All masters are partitioned from each other, but not from workers and clients.
    MastersApart,
    /// Two masters are partitioned from each other, and both reach the third.
    MastersPairApart,
    /// The two followers are partitioned from each other, and both reach the leader.
    MastersFollowersApart,
    /// The leader and one follower are partitioned from each other, and both reach the third master.
    MastersLeaderFollowerApart,
    /// A firewall blocks the connections that one master opens to another, but not those in the other direction.
    MastersOneWay,
    /// Traffic between masters is delayed.
    MastersSlow,
    /// A share of the packets between masters is lost.
    MastersLossy,
    /// Connections between masters are half-open: silent, and not closed; new ones work.
    MastersHalfOpen,
    /// SIGKILL of a worker that serves a source.
    WorkerKill,
    /// SIGTERM of a worker that serves a source.
    WorkerStop,
    /// SIGSTOP of a worker that serves a source. The target must reject its stale requests after SIGCONT.
    WorkerFreeze,
    /// SIGSTOP of a worker that serves a source, for longer than its lease. It resumes while still
    /// partitioned from the masters, so only the target's fence can stop its writes.
    WorkerAsleep,
    /// A worker that serves a source is partitioned from the masters.
    WorkerAlone,
    /// Traffic from a worker to the masters is dropped.
    WorkerMute,
    /// Traffic from the masters to a worker is dropped.
    WorkerDeaf,
    /// SIGKILL of the target's server.
    TargetKill,
    /// SIGTERM of the target's server.
    TargetStop,
    /// The target is restored to its state at the start of the fault, and loses all later commits.
    TargetPutBack,
    /// SIGSTOP of the target's server.
    TargetFreeze,
    /// Connections to the target are reset, and new ones too.
    TargetCut,
    /// Connections to the target are half-open: silent, and not closed.
    TargetSilent,
    /// The target receives requests, but its responses are dropped.
    TargetMute,
    /// Traffic to and from the target is delayed.
    TargetSlow,
    /// Every client connection on the target is killed once (`KILL`).
    ConnectionsKilled,
    /// SIGKILL of a source's server.
    SourceKill,
    /// SIGTERM of a source's server.
    SourceStop,
    /// SIGSTOP of a source's server.
    SourceFreeze,
    /// Traffic to and from a source is delayed.
    SourceSlow,
    /// A source fails over to a replica at the same address.
    SourceSwitched,
    /// A source purges the binlogs whose transactions are all applied, and its connections are reset.
    SourcePurged,
    /// Connections to a source are reset, and new ones too.
    SourceCut,
    /// Connections to a source are half-open.
    SourceSilent,
    /// A master's disk is full. The master must exit, and is restarted after space is freed.
    DiskFullMaster,
    /// The disk of a worker that serves a source is full.
    DiskFullWorker,
    /// Writes to a master's disk hang. The master must give up its role before it blocks the others.
    DiskHungMaster,
    /// Writes hang on the disk of a worker that serves a source.
    DiskHungWorker,
    /// The wall clock of a master jumps.
    ClockMaster,
    /// The wall clock of a worker that serves a source jumps.
    ClockWorker,
    /// Every master and every worker is stopped and started again, one after another.
    RollingRestart,
    // `Incident` describes these faults.
    OpsAddressesSwapped,
    OpsWorkersFirewalled,
    OpsClientPortFirewalled,
    OpsJoinOutdated,
    OpsWorkerReadOnly,
    OpsFollowerRestored,
    OpsHistoryForked,
    OpsMembersCloned,
    OpsRestoreDrill,
    OpsLostMastersReturn,
    OpsOldSnapshot,
    /// One worker cannot use the target. A transfer to it must be refused, and a failover must end on another worker.
    OpsWorkerWithoutTarget,
    /// Each source restarts on another port, to which its address then leads.
    MaintenanceSourcePort,
    /// Each source restarts with another `log-bin`.
    MaintenanceSourceBinlogName,
    /// Each source with GTIDs restarts with another `server_uuid`, or on MariaDB with another `server_id`.
    MaintenanceSourceUuid,
    // The target restarts with the same changes.
    MaintenanceTargetPort,
    MaintenanceTargetBinlogName,
    MaintenanceTargetUuid,
    /// A source's address moves to a replica before that replica has caught up.
    MaintenanceLateReplica,
    /// A source purges files that the paused task still needs, and that its relay log has.
    MaintenanceRelayedPurge,
    /// The same, but the source fails over to a replica without those files.
    MaintenanceRelayedFailover,
    // A relay file that the paused task still needs is removed, is truncated, or gets another byte.
    MaintenanceRelayRemoved,
    MaintenanceRelayTruncated,
    MaintenanceRelayChanged,
    /// pt-online-schema-change is killed once or twice, and then runs to its end.
    MaintenanceSchemaChange,
    /// The passwords change on all servers. One is stored in the masters, and the others are credentials.
    MaintenancePasswords,
}

impl Fault {
    /// Returns the name that `--scenario` accepts.
    pub fn name(self) -> String {
        self.to_possible_value().map(|v| v.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns the incident of an `ops-…` fault.
    pub fn incident(self) -> Option<Incident> {
        Some(match self {
            Self::OpsAddressesSwapped => Incident::AddressesSwapped,
            Self::OpsWorkersFirewalled => Incident::WorkersFirewalled,
            Self::OpsClientPortFirewalled => Incident::ClientPortFirewalled,
            Self::OpsJoinOutdated => Incident::JoinOutdated,
            Self::OpsWorkerReadOnly => Incident::WorkerReadOnly,
            Self::OpsFollowerRestored => Incident::FollowerRestored,
            Self::OpsHistoryForked => Incident::HistoryForked,
            Self::OpsMembersCloned => Incident::MembersCloned,
            Self::OpsRestoreDrill => Incident::RestoreDrill,
            Self::OpsLostMastersReturn => Incident::LostMastersReturn,
            Self::OpsOldSnapshot => Incident::OldSnapshot,
            _ => return None,
        })
    }

    /// Returns whether the fault has several steps, and so does not overlap with another fault.
    fn is_procedure(self) -> bool {
        self.component() == "ops" || Procedure::of(self).is_some()
    }

    /// Returns whether `--scenario` selects the fault by this name.
    fn is_selected_by(self, name: &str) -> bool {
        name == "mixed"
            || name == self.name()
            || name == self.component()
            || (name == "maintenance" && self == Self::SourcePurged)
    }

    /// Returns whether the fault needs a virtual network between the masters.
    fn needs_network(self) -> bool {
        self.component() == "masters"
            || matches!(self, Self::OpsWorkersFirewalled | Self::OpsClientPortFirewalled)
    }

    /// Returns the finding with which `dmctl doctor` must name the fault if it lasts. The other faults end by themselves,
    /// only slow the cluster down, leave it without a leader, or are noticed after timeouts longer than they last.
    pub fn expected_finding(self) -> Option<FindingKind> {
        Some(match self {
            Self::LeaderKill
            | Self::LeaderStop
            | Self::LeaderFreeze
            | Self::FollowerKill
            | Self::FollowerStop
            | Self::FollowerFreeze
            | Self::FollowerReplaced
            | Self::MastersLeaderAlone
            | Self::MastersLeaderMute
            | Self::MastersLeaderDeaf
            | Self::MastersFollowerAlone => FindingKind::MasterOffline,
            Self::WorkerKill
            | Self::WorkerStop
            | Self::WorkerFreeze
            | Self::WorkerAlone
            | Self::WorkerMute
            | Self::WorkerDeaf => FindingKind::WorkerOffline,
            Self::DiskFullWorker => FindingKind::DiskLow,
            Self::TargetKill | Self::TargetStop | Self::TargetCut => FindingKind::TaskRetrying,
            _ => return None,
        })
    }

    /// Returns whether the fault separates two masters, and lasts until the status must have noticed that.
    pub fn separates_pair(self) -> bool {
        matches!(self, Self::MastersFollowersApart | Self::MastersLeaderFollowerApart | Self::MastersOneWay)
    }

    /// Returns whether rows should reach the target while the fault lasts. This includes all faults of
    /// masters, because workers replicate without them.
    pub fn replication_continues(self) -> bool {
        use Fault::{ConnectionsKilled, RollingRestart, TargetSlow};
        matches!(self.component().as_str(), "leader" | "masters" | "worker" | "disk" | "clock")
            || matches!(self, TargetSlow | ConnectionsKilled | RollingRestart)
    }

    /// Returns whether the fault disables the leader, so that a new one is elected if it lasts.
    pub fn affects_leader(self) -> bool {
        use Fault::{
            LeaderFreeze, LeaderKill, LeaderStop, MastersLeaderAlone, MastersLeaderDeaf, MastersLeaderMute,
        };
        matches!(
            self,
            LeaderKill
                | LeaderStop
                | LeaderFreeze
                | MastersLeaderAlone
                | MastersLeaderMute
                | MastersLeaderDeaf
        )
    }

    /// Returns the affected component, which is also a scenario name: the first word of the fault's name,
    /// with `follower` counted as `leader`.
    pub fn component(self) -> String {
        let name = self.name();
        match name.split_once('-') {
            Some(("follower", _)) => "leader".to_owned(),
            Some((part, _)) => part.to_owned(),
            None => name,
        }
    }

    /// Returns whether both faults may be active at once: they affect different components, and neither needs
    /// what the other breaks.
    pub fn can_overlap(self, other: Self) -> bool {
        // A restored target needs binlogs that the source would have purged as already applied.
        let pair = [self, other];
        if pair.contains(&Self::TargetPutBack) && pair.contains(&Self::SourcePurged) {
            return false;
        }
        if self.is_procedure() || other.is_procedure() {
            return false;
        }

        // A rolling restart disturbs both the masters and the workers.
        let affects_members =
            |fault: Self| matches!(fault.disturbed_part().as_str(), "masters" | "worker" | "rolling");
        if pair.contains(&Self::RollingRestart) && affects_members(self) && affects_members(other) {
            return false;
        }

        self.disturbed_part() != other.disturbed_part()
    }

    /// Returns the part of the system that takes only one fault at a time. The cluster is not expected to survive
    /// the loss of two of three masters, so their processes, links and disks are one part.
    fn disturbed_part(self) -> String {
        match self {
            Self::DiskFullMaster | Self::DiskHungMaster => "masters".to_owned(),
            Self::DiskFullWorker | Self::DiskHungWorker => "worker".to_owned(),
            _ if self.component() == "leader" => "masters".to_owned(),
            _ => self.component(),
        }
    }
}

/// The procedure of a `maintenance-…` fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Procedure {
    RestartSources(Change),
    RestartTarget(Change),
    LateReplica,
    PurgeRelayed,
    FailOverRelayed,
    DamageRelay(RelayDamage),
    SchemaChange,
    ChangePasswords,
}

impl Procedure {
    pub(super) fn of(fault: Fault) -> Option<Self> {
        Some(match fault {
            Fault::MaintenanceSourcePort => Self::RestartSources(Change::Port),
            Fault::MaintenanceSourceBinlogName => Self::RestartSources(Change::BinlogName),
            Fault::MaintenanceSourceUuid => Self::RestartSources(Change::Identity),
            Fault::MaintenanceTargetPort => Self::RestartTarget(Change::Port),
            Fault::MaintenanceTargetBinlogName => Self::RestartTarget(Change::BinlogName),
            Fault::MaintenanceTargetUuid => Self::RestartTarget(Change::Identity),
            Fault::MaintenanceLateReplica => Self::LateReplica,
            Fault::MaintenanceRelayedPurge => Self::PurgeRelayed,
            Fault::MaintenanceRelayedFailover => Self::FailOverRelayed,
            Fault::MaintenanceRelayRemoved => Self::DamageRelay(RelayDamage::Removed),
            Fault::MaintenanceRelayTruncated => Self::DamageRelay(RelayDamage::Truncated),
            Fault::MaintenanceRelayChanged => Self::DamageRelay(RelayDamage::ChangedByte),
            Fault::MaintenanceSchemaChange => Self::SchemaChange,
            Fault::MaintenancePasswords => Self::ChangePasswords,
            _ => return None,
        })
    }
}

/// The setting that a restart changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    /// The address of the workers leads to the new port, as the mapped port of a container does.
    Port,
    BinlogName,
    /// The `server_uuid` of MySQL, or the `server_id` of MariaDB.
    Identity,
}

/// The damage to one closed file of the relay log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RelayDamage {
    Removed,
    Truncated,
    ChangedByte,
}

/// The faults that a run chooses from: all (`mixed`), those of one component (`leader`, `masters`, `worker`,
/// `target`, `source`, `disk`, `clock`, `ops`, `maintenance`), or one by name. Commas separate several names.
#[derive(Debug, Clone)]
pub struct Scenario {
    pub name: String,
    pub faults: Vec<Fault>,
}

impl Scenario {
    /// Returns whether any fault needs a virtual network between the masters.
    pub fn needs_network(&self) -> bool {
        self.faults.iter().any(|f| f.needs_network())
    }

    /// Removes the faults that can interrupt a DDL in the MySQL server behind the TiDB stand-in, which could
    /// then not report the job's outcome. Fails if none remain.
    pub fn behind_stand_in(mut self) -> Result<Self> {
        use Fault::{ConnectionsKilled, TargetKill, TargetPutBack, TargetStop};
        self.faults.retain(|f| !matches!(f, TargetKill | TargetStop | TargetPutBack | ConnectionsKilled));
        self.faults.retain(|f| !matches!(Procedure::of(*f), Some(Procedure::RestartTarget(_))));
        self.faults.first().with_context(|| {
            format!("scenario `{}` is not supported with `--target tidb-stand-in`", self.name)
        })?;
        Ok(self)
    }

    /// Removes the faults that need a virtual network between the masters. Fails if none remain.
    pub fn without_network(mut self) -> Result<Self> {
        self.faults.retain(|f| !f.needs_network());
        self.faults
            .first()
            .with_context(|| format!("scenario `{}` needs network namespaces for the masters", self.name))?;
        Ok(self)
    }
}

impl FromStr for Scenario {
    type Err = anyhow::Error;

    fn from_str(names: &str) -> Result<Self> {
        let all = Fault::value_variants();
        if let Some(unknown) =
            names.split(',').find(|name| !all.iter().any(|fault| fault.is_selected_by(name)))
        {
            bail!(
                "unknown scenario `{unknown}`; use one of: mixed, leader, masters, worker, target, source, \
                 disk, clock, ops, maintenance, {}",
                Vec::from_iter(all.iter().map(|fault| fault.name())).join(", ")
            );
        }

        let is_selected = |fault: &Fault| names.split(',').any(|name| fault.is_selected_by(name));
        Ok(Self { name: names.to_owned(), faults: all.iter().copied().filter(is_selected).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_faults_are_removed_without_a_network() {
        let scenario = |name: &str| name.parse::<Scenario>().unwrap();
        assert!(scenario("mixed").needs_network() && !scenario("leader").needs_network());
        let left = scenario("mixed").without_network().unwrap();
        assert!(!left.needs_network() && left.faults.contains(&Fault::WorkerAlone));
        assert!(scenario("masters-apart").without_network().is_err());
    }

    #[test]
    fn scenarios_by_name() {
        let faults = |name: &str| name.parse::<Scenario>().map(|s| s.faults);
        assert_eq!(faults("mixed").unwrap().len(), Fault::value_variants().len());
        assert_eq!(faults("worker-freeze").unwrap(), [Fault::WorkerFreeze]);
        assert!(faults("leader").unwrap().contains(&Fault::FollowerKill));
        assert!(faults("worker").unwrap().iter().all(|f| f.name().starts_with("worker-")));
        assert!(
            Fault::WorkerKill.can_overlap(Fault::LeaderKill)
                && Fault::RollingRestart.can_overlap(Fault::TargetKill)
        );
        assert!(
            !Fault::WorkerKill.can_overlap(Fault::WorkerMute)
                && !Fault::WorkerStop.can_overlap(Fault::RollingRestart)
        );
        assert_eq!(faults("masters").unwrap().len(), 12);
        assert!(Fault::MastersApart.replication_continues() && !Fault::TargetCut.replication_continues());
        assert!(
            !Fault::MastersApart.can_overlap(Fault::LeaderKill)
                && !Fault::MastersSlow.can_overlap(Fault::RollingRestart)
                && Fault::MastersLossy.can_overlap(Fault::WorkerKill)
        );
        assert!(
            !Fault::TargetPutBack.can_overlap(Fault::SourcePurged)
                && !Fault::SourcePurged.can_overlap(Fault::TargetPutBack)
                && Fault::TargetPutBack.can_overlap(Fault::SourceKill)
        );
        assert_eq!(faults("target-cut,leader-kill").unwrap(), [Fault::LeaderKill, Fault::TargetCut]);
        assert!(faults("maintenance").unwrap().contains(&Fault::SourcePurged));
        assert!(!Fault::MaintenanceLateReplica.can_overlap(Fault::LeaderKill));
        assert!(faults("leader,nothing").is_err());
        assert!(faults("nothing").unwrap_err().to_string().contains("rolling-restart"));
    }
}
