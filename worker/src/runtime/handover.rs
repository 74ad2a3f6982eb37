//! Confirms that the masters have released the sources of a worker that is stopping.
//!
//! A leader that stops at the same time may never commit the worker's final report. Connections to a deleted pod are
//! not refused either, so the next leader would not notice that the worker has exited, and would wait for the complete
//! lease.
use std::time::Duration;

use dm_net::MasterSurvey;
use dm_proto::pb::{OperateSourceRequest, SourceOp, master_client::MasterClient};
use dm_worker_core::context::Process;
use tracing::debug;

use super::registration::{known_masters, leads_cluster};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until no source is bound to this worker, or until no master is running. The caller bounds the wait.
pub(super) async fn wait_for_handover(process: &Process) {
    if process.assignments().borrow().iter().all(|assignment| assignment.sources.is_empty()) {
        return;
    }

    let (cluster, _) = process.clusters();
    loop {
        let survey = MasterSurvey::run(&process.security, &known_masters(process), &|status| {
            status.cluster_id.is_empty() || leads_cluster(status, &cluster)
        })
        .await;
        let mut masters = survey.masters_of(Some(&cluster));
        masters.sort_by_key(|master| !master.status.has_leader);
        let Some(master) = masters.first() else { return };

        let request = OperateSourceRequest { op: SourceOp::ShowSource.into(), ..Default::default() };
        match MasterClient::new(master.channel.clone()).operate_source(request).await {
            Ok(response)
                if response.get_ref().sources.iter().all(|source| source.worker != process.settings.name) =>
            {
                return;
            }
            Ok(_) => {}
            Err(status) => debug!(master = %master.address, %status, "cannot list the sources; retrying"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
