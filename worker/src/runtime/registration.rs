//! Registers this process with the masters.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_net::{MasterSurvey, SurveyedMaster, should_log};
use dm_proto::{
    error::Code,
    error_text::has_code,
    metadata::{CLUSTER, INCARNATION},
    pb::{GetMasterStatusResponse, RegisterWorkerRequest, master_client::MasterClient},
};
use dm_worker_core::context::{LEADER_SILENCE_TIMEOUT, Process};
use tonic::{Request, transport::Channel};
use tracing::{info, warn};

const REGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// A leader that has accepted the registration opens its session within this time.
const SESSION_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// A master has permanently rejected this worker.
#[derive(Debug, thiserror::Error)]
#[error(
    "[code=40077:class=dm-worker:scope=internal:level=high], Message: the masters rejected the \
     registration of worker {name:?}: {answer}, Workaround: Check that no other worker uses this worker's \
     name or advertise-addr."
)]
pub(super) struct RegistrationRejected {
    name: String,
    answer: String,
}

/// Registers the worker, and again whenever the leader is silent: the worker may have been removed (`offline-member`)
/// during a partition, or its cluster may have been recovered. Returns only if the worker is rejected.
pub(super) async fn stay_registered(process: &Arc<Process>) -> Result<(), RegistrationRejected> {
    loop {
        let mut failures = 0;
        let mut attempt_start = Instant::now();
        while !try_register(process, failures).await? {
            failures += 1;
            tokio::time::sleep(RETRY_DELAY).await;
            attempt_start = Instant::now();
        }

        let check_session = async {
            tokio::time::sleep(SESSION_TIMEOUT).await;
            process.contact.record_unusable(attempt_start);
        };
        tokio::join!(check_session, process.contact.wait_for_silence(LEADER_SILENCE_TIMEOUT));
        warn!(silence_s = LEADER_SILENCE_TIMEOUT.as_secs(), "no message from a leader; registering again");
    }
}

/// Returns the masters in `join`, and those that the last leader has named.
pub(super) fn known_masters(process: &Process) -> Vec<String> {
    let mut addresses = process.settings.join.clone();
    addresses.extend(
        process.authority.masters().into_iter().filter(|master| !process.settings.join.contains(master)),
    );
    addresses
}

/// Tries the known masters, and returns whether one has accepted the worker.
async fn try_register(process: &Process, failures: u32) -> Result<bool, RegistrationRejected> {
    let addresses = known_masters(process);
    let (own, _) = process.clusters();
    let is_sufficient = |status: &GetMasterStatusResponse| {
        own.is_empty() || status.cluster_id.is_empty() || leads_cluster(status, &own)
    };
    let survey = MasterSurvey::run(&process.security, &addresses, &is_sufficient).await;
    if let Some(error) = survey.several_clusters_error()
        && should_log("", "several clusters")
    {
        warn!(%error, "this worker knows the masters of several clusters");
    }

    for master in choose_masters(process, &survey, &own) {
        let address = &master.address;
        match tokio::time::timeout(REGISTER_TIMEOUT, register_at(process, master.channel.clone())).await {
            Ok(Ok(())) => {
                info!(master = %address, name = %process.settings.name, "registered");
                let may_be_successor = master.status.cluster_id != own && process.contact.is_silent();
                process.authority.invite_successor(may_be_successor.then_some(&master.status.cluster_id));
                return Ok(true);
            }
            Ok(Err(RegisterError::Rejected(answer))) => {
                return Err(RegistrationRejected { name: process.settings.name.clone(), answer });
            }
            Ok(Err(RegisterError::Failed(reason))) => log_failure(failures, address, &reason),
            Err(_) => log_failure(failures, address, "the request timed out"),
        }
    }

    for (address, reason) in &survey.failures {
        log_failure(failures, address, reason);
    }
    Ok(false)
}

pub(super) fn leads_cluster(status: &GetMasterStatusResponse, cluster_id: &str) -> bool {
    status.cluster_id == cluster_id && status.has_leader && !status.retired
}

/// Returns the masters at which a worker of cluster `own` may register, the best first. A recovered cluster may be a
/// restore drill, so it qualifies only while `own` has no leader.
fn choose_masters<'a>(process: &Process, survey: &'a MasterSurvey, own: &str) -> Vec<&'a SurveyedMaster> {
    if own.is_empty() {
        // A new worker waits rather than guessing its cluster. The caller has logged the error.
        return survey
            .choose_cluster()
            .map(|cluster| survey.masters_of(cluster.as_deref()))
            .unwrap_or_default();
    }

    let has_lost_leader = process.contact.is_silent()
        && !survey.masters.iter().any(|master| leads_cluster(&master.status, own));
    let mut masters: Vec<_> = survey.masters.iter().collect();
    // The masters of an unrelated cluster stay in the list, because their rejection explains the problem.
    masters.retain(|master| {
        has_lost_leader || !master.status.former_clusters.iter().any(|former| former == own)
    });

    // The worker's own cluster comes first, then masters without a cluster, each with those that have a leader first.
    masters.sort_by_key(|master| {
        (master.status.cluster_id != own, !master.status.cluster_id.is_empty(), !master.status.has_leader)
    });
    masters
}

enum RegisterError {
    Failed(String),
    Rejected(String),
}

/// Sends one registration request to a master.
async fn register_at(process: &Process, channel: Channel) -> Result<(), RegisterError> {
    let failed = |e: &dyn std::fmt::Display| RegisterError::Failed(e.to_string());
    let mut request = Request::new(RegisterWorkerRequest {
        name: process.settings.name.clone(),
        address: process.settings.advertise_addr.clone(),
    });
    let incarnation = process.incarnation.to_string().parse().map_err(|e| failed(&e))?;
    request.metadata_mut().insert(INCARNATION, incarnation);
    if let Some(seen) = process.authority.highest() {
        request.metadata_mut().insert(CLUSTER, seen.cluster_id.parse().map_err(|e| failed(&e))?);
    }

    match MasterClient::new(channel).register_worker(request).await {
        Ok(response) if response.get_ref().result => {
            process.revoke_keys(response.into_inner().revoked_keys);
            Ok(())
        }
        Ok(response) => {
            let text = response.into_inner().msg;
            if is_transient_rejection(&text) {
                Err(RegisterError::Failed(text))
            } else {
                Err(RegisterError::Rejected(text))
            }
        }
        Err(status) => match status.code() {
            tonic::Code::AlreadyExists | tonic::Code::InvalidArgument | tonic::Code::PermissionDenied => {
                Err(RegisterError::Rejected(status.message().to_owned()))
            }
            _ => Err(RegisterError::Failed(status.to_string())),
        },
    }
}

/// Returns whether a retry or another master may accept the worker: there is no leader, the leader does not
/// know yet whether the previous process of this name has exited, or the master belongs to another cluster.
fn is_transient_rejection(response: &str) -> bool {
    let transient = [Code::NotLeader, Code::WorkerNameInDoubt, Code::WorkerOfOtherCluster];
    transient.into_iter().any(|code| has_code(response, code))
}

/// Logs the first few failed registrations and then every 30th, so that a starting cluster does not flood the
/// log.
fn log_failure(failures: u32, address: &str, reason: &str) {
    if failures < 3 || failures.is_multiple_of(30) {
        warn!(master = %address, reason, "cannot register with the master; retrying");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_permanent_rejection_stops_the_worker() {
        assert!(is_transient_rejection(&Code::WorkerNameInDoubt.error("x").to_string()));
        assert!(is_transient_rejection(&Code::NotLeader.error("x").to_string()));
        assert!(is_transient_rejection(&Code::WorkerOfOtherCluster.error("x").to_string()));
        assert!(!is_transient_rejection(&Code::WorkerNameTaken.error("x").to_string()));
        assert!(!is_transient_rejection(&Code::WorkerNameTaken.error("worker leaderboard").to_string()));
    }
}
