//! Causes each incident of `dm-chaos run` in a cluster without other tasks, and again without the safeguard for it.

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use dm_chaos::{health, incidents::Incident};
use dm_failpoints::Safeguard;
use dm_tests::{Cluster, ClusterOptions, Database, DatabaseOptions, Flavor, Network};

use crate::fixture::WAIT_TIMEOUT;

/// A negative control always waits this long, which is three times the slowest reaction.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(30);

async fn start_cluster(incident: Incident, disabled: Option<Safeguard>) -> Result<Cluster> {
    let mut options = ClusterOptions { masters: 3, workers: 2, ..ClusterOptions::default() };
    options.env.extend(disabled.map(|safeguard| (Safeguard::VARIABLE.to_owned(), format!("{safeguard:?}"))));
    match incident {
        Incident::WorkersFirewalled | Incident::ClientPortFirewalled => {
            options.network = Some(Arc::new(Network::start(3, 1).await?))
        }
        Incident::WorkerReadOnly => options.disks = Some(32),
        _ => {}
    }
    Cluster::start_with(options).await
}

/// Causes the incident, with servers of its own if it needs any.
async fn run(incident: Incident, cluster: &mut Cluster, timeout: Duration) -> Result<()> {
    if incident != Incident::OldSnapshot {
        return incident.run(cluster, "w1", None, timeout).await;
    }
    let start = || Database::start(Flavor::MariaDb, DatabaseOptions::default());
    let (source, target) = tokio::try_join!(start(), start())?;
    // The control fails at a dropped database, and so does not wait for its timeout.
    incident.run(cluster, "w1", Some([&source, &target]), WAIT_TIMEOUT).await
}

async fn assert_survived(incident: Incident) -> Result<()> {
    let mut cluster = start_cluster(incident, None).await?;
    let outcome = run(incident, &mut cluster, WAIT_TIMEOUT).await;
    cluster.attach_logs(outcome)?;
    cluster.attach_logs(health::wait_for_quiet_doctor(&cluster, WAIT_TIMEOUT).await)?;
    let has_alarm = cluster.count_alarms()? > 0;
    ensure!(has_alarm == (incident == Incident::HistoryForked), "{}", cluster.log_tails());
    Ok(())
}

async fn assert_caught(incident: Incident, safeguard: Safeguard, expectation: &str) -> Result<()> {
    let mut cluster = start_cluster(incident, Some(safeguard)).await?;
    let outcome = run(incident, &mut cluster, CONTROL_TIMEOUT).await;
    ensure!(outcome.as_ref().is_err_and(|error| format!("{error:#}").contains(expectation)), "{outcome:?}");
    Ok(())
}

/// Defines a module for each incident, with its test and its negative controls.
macro_rules! incidents {
    ($($name:ident: $incident:ident { $($control:ident: $safeguard:ident => $expectation:literal),+ })*) => {$(
        mod $name {
            use super::*;

            #[tokio::test(flavor = "multi_thread")]
            async fn is_survived() -> Result<()> {
                assert_survived(Incident::$incident).await
            }

            mod extended {
                use super::*;

                $(#[tokio::test(flavor = "multi_thread")]
                async fn $control() -> Result<()> {
                    assert_caught(Incident::$incident, Safeguard::$safeguard, $expectation).await
                })+
            }
        }
    )*};
}

incidents! {
    addresses_swapped: AddressesSwapped { needs_reconnecting: Reconnect => "after DNS has followed" }
    workers_firewalled: WorkersFirewalled { needs_a_handover: Handover => "to hand over" }
    client_port_firewalled: ClientPortFirewalled { needs_a_handover: Handover => "to hand over" }
    join_outdated: JoinOutdated { needs_learnt_addresses: LearnMasters => "to find the masters" }
    worker_read_only: WorkerReadOnly { needs_the_memory: AuthorityInMemory => "worker w1 is offline" }
    follower_restored: FollowerRestored { needs_a_catch_up: CatchUp => "equal states" }
    history_forked: HistoryForked {
        needs_a_witness: Witness => "history-lost",
        needs_a_comparison: CompareStates => "state-mismatch"
    }
    members_cloned: MembersCloned { needs_a_probe: RejectClones => "the copy of" }
    restore_drill: RestoreDrill { needs_consent: SuccessorConsent => "to reject the drill" }
    lost_masters_return: LostMastersReturn { needs_a_retirement: Retirement => "to retire" }
    old_snapshot: OldSnapshot { needs_a_confirmation: ConfirmRestored => "has dropped its database" }
}
