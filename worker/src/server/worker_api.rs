//! DM's `Worker` gRPC service, which operators and tools can call directly.
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use dm_proto::{
    pb::{
        GetWorkerCfgRequest, GetWorkerCfgResponse, QueryStatusRequest, QueryStatusResponse, SourceStatus,
        worker_server::Worker,
    },
    status::subtask_status,
};
use dm_worker_core::context::Process;
use tonic::{Request, Response, Status, async_trait};

/// How long a status query waits for the sources' binlog positions.
const BINLOG_END_TIMEOUT: Duration = Duration::from_millis(250);

/// A read-only service. Commands go to the masters.
pub(super) struct WorkerService {
    pub process: Arc<Process>,
}

impl WorkerService {
    /// Requests a poll of each source's binlog position, and returns the sources that responded in time.
    async fn refresh_binlog_ends(&self) -> BTreeSet<String> {
        let statuses = &self.process.statuses;
        let mut changed = statuses.subscribe();
        let mut requests = Vec::new();
        for id in statuses.sources() {
            if let Some(end) = statuses.binlog_end_requests(&id) {
                requests.push((id, end.request_poll(), end));
            }
        }

        let completed = async {
            while requests.iter().any(|(_, request, end)| !end.is_completed(*request)) {
                if changed.changed().await.is_err() {
                    break;
                }
            }
        };
        let _ = tokio::time::timeout(BINLOG_END_TIMEOUT, completed).await;

        let refreshed = requests
            .into_iter()
            .filter(|(_, request, end)| end.is_completed(*request) && end.report().error.is_empty());
        refreshed.map(|(id, ..)| id).collect()
    }
}

#[async_trait]
impl Worker for WorkerService {
    /// Returns the status of this worker's subtasks for the task `name`, or for all tasks if it is empty.
    async fn query_status(
        &self,
        request: Request<QueryStatusRequest>,
    ) -> Result<Response<QueryStatusResponse>, Status> {
        let name = request.into_inner().name;
        let current = self.refresh_binlog_ends().await;
        let report = self.process.statuses.report();

        let ids: Vec<&str> = report.sources.iter().map(|s| s.source_id.as_str()).collect();
        let source = SourceStatus {
            source: ids.join(", "),
            worker: self.process.settings.name.clone(),
            ..Default::default()
        };

        let subtasks = report.sources.iter().flat_map(|s| s.subtasks.iter().map(|t| (&s.source_id, t)));
        let wanted = subtasks.filter(|(_, s)| name.is_empty() || s.task == name);
        let status: Vec<_> =
            wanted.map(|(source, s)| subtask_status(source, s, current.contains(source))).collect();

        let msg = if status.is_empty() { "no sub task started" } else { "" };
        let response = QueryStatusResponse {
            result: true,
            msg: msg.to_owned(),
            source_status: Some(source),
            sub_task_status: status,
        };
        dm_net::mask_response("QueryStatusResponse", Ok(Response::new(response)))
    }

    async fn get_worker_cfg(
        &self,
        _: Request<GetWorkerCfgRequest>,
    ) -> Result<Response<GetWorkerCfgResponse>, Status> {
        let cfg = self.process.settings.to_toml().map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(GetWorkerCfgResponse { cfg }))
    }
}
