//! Registers this process with the masters.
use std::{sync::Arc, time::Duration};

use dm_proto::{
    error::Code,
    error_text::has_code,
    metadata::{CLUSTER, INCARNATION},
    pb::{RegisterWorkerRequest, master_client::MasterClient},
};
use dm_worker_core::context::Process;
use tonic::{Request, transport::Endpoint};
use tracing::{info, warn};

const REGISTER_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// A master has permanently rejected this worker.
#[derive(Debug, thiserror::Error)]
#[error(
    "[code=40077:class=dm-worker:scope=internal:level=high], Message: the masters rejected the \
     registration of worker {name:?}: {answer}, Workaround: Check that no other worker uses this worker's \
     name or advertise-addr."
)]
pub struct RegistrationRejected {
    name: String,
    answer: String,
}

/// The worker registers again after this long without a message from a leader. It may have been removed
/// (`offline-member`) during a partition, and no leader would connect to it. Registration is idempotent.
const LEADER_SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Registers the worker, and again whenever the leader is silent. Returns at shutdown, or with an error if
/// the worker is rejected.
pub async fn stay_registered(process: &Arc<Process>) -> Result<(), RegistrationRejected> {
    loop {
        register(process).await?;
        tokio::select! {
            () = process.contact.wait_for_silence(LEADER_SILENCE_TIMEOUT) => {
                warn!(silence_s = LEADER_SILENCE_TIMEOUT.as_secs(), "no message from a leader; registering again");
            }
            () = process.shutdown.cancelled() => return Ok(()),
        }
    }
}

/// Cycles through the `join` addresses until a master accepts this worker or the process shuts down. Fails
/// only on a permanent rejection.
async fn register(process: &Arc<Process>) -> Result<(), RegistrationRejected> {
    let mut failures: u32 = 0;
    loop {
        for address in &process.settings.join {
            let attempt = tokio::select! {
                attempt = tokio::time::timeout(REGISTER_TIMEOUT, register_at(process, address)) => attempt,
                () = process.shutdown.cancelled() => return Ok(()),
            };
            match attempt {
                Ok(Ok(())) => {
                    info!(master = %address, name = %process.settings.name, "registered");
                    return Ok(());
                }
                Ok(Err(RegisterError::Rejected(response))) => {
                    return Err(RegistrationRejected {
                        name: process.settings.name.clone(),
                        answer: response,
                    });
                }
                Ok(Err(RegisterError::Failed(reason))) => log_failure(failures, address, &reason),
                Err(_) => log_failure(failures, address, "the request timed out"),
            }
        }
        failures += 1;
        tokio::select! {
            () = tokio::time::sleep(RETRY_DELAY) => {}
            () = process.shutdown.cancelled() => return Ok(()),
        }
    }
}

enum RegisterError {
    Failed(String),
    Rejected(String),
}

/// Sends one registration request to the master at `address`.
async fn register_at(process: &Process, address: &str) -> Result<(), RegisterError> {
    let failed = |e: &dyn std::fmt::Display| RegisterError::Failed(e.to_string());
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|e| failed(&e))?
        .connect_timeout(REGISTER_TIMEOUT);
    let channel = process
        .security
        .connect(endpoint)
        .await
        .map_err(|e| RegisterError::Failed(dm_net::format_error_chain(&e)))?;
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
        Ok(response) if response.get_ref().result => Ok(()),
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
