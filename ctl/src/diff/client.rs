//! Starts, stops and waits for the diff of a task.

use super::meter::DiffMeter;
use super::{DiffReport, DiffScope};
use crate::client::{CallOptions, ClusterClient, none_if_unimplemented};
use crate::context::{Context, shows_progress};
use crate::failure::Failure;
use crate::terminal::Progress;
use dm_proto::error::Code;
use dm_proto::pb::{
    DiffMode, DiffOp, DiffStage, GetDiffRequest, GetDiffResponse, GetDiffSqlRequest, GetDiffSqlResponse,
    GetRepairedRowsRequest, OperateDiffRequest, OperateDiffResponse, RepairedRow,
};
use std::time::{Duration, Instant};

/// How long the master holds a request for progress. It responds immediately when the diff ends.
const PROGRESS_WAIT_MS: u32 = 500;
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How long requests may fail before dmctl gives up, unless `--rpc-timeout` is shorter.
const MAX_OUTAGE: Duration = Duration::from_secs(120);

/// How much of a diff a request fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiffDetail {
    Summary,
    /// The response also has the tables and their differing rows.
    TablesAndRows,
}

/// Sends the requests of a diff to the masters.
pub(crate) struct DiffClient {
    masters: ClusterClient,
    timeout: Duration,
    shows_progress: bool,
    /// The time of the first failure since the last successful request.
    failing_since: Option<Instant>,
}

/// The outcome of one attempt to fetch the result of a diff.
enum PollOutcome {
    Received(GetDiffResponse),
    /// No leader responds, or a source is moving to another worker.
    Unavailable(Failure),
    Rejected(Failure),
}

impl DiffClient {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            masters: context.masters.clone(),
            timeout: context.rpc_timeout.min(MAX_OUTAGE),
            shows_progress: shows_progress(Some(context.output_or_auto())),
            failing_since: None,
        }
    }

    /// Starts a diff, or attaches to the one that is running.
    pub(crate) async fn start(
        &mut self,
        scope: &DiffScope,
        mode: DiffMode,
    ) -> Result<OperateDiffResponse, Failure> {
        self.operate(DiffOp::Start, scope, mode).await
    }

    pub(crate) async fn stop(&mut self, scope: &DiffScope) -> Result<OperateDiffResponse, Failure> {
        self.operate(DiffOp::Stop, scope, DiffMode::DiffCompare).await
    }

    pub(crate) async fn acknowledge(&mut self, scope: &DiffScope) -> Result<OperateDiffResponse, Failure> {
        self.operate(DiffOp::Acknowledge, scope, DiffMode::DiffCompare).await
    }

    async fn operate(
        &mut self,
        op: DiffOp,
        scope: &DiffScope,
        mode: DiffMode,
    ) -> Result<OperateDiffResponse, Failure> {
        let DiffScope { task, sources, tables } = scope.clone();
        let request = OperateDiffRequest { op: op.into(), task, sources, tables, mode: mode.into() };
        let call = self
            .masters
            .call(request, self.options(), async |mut c, r| none_if_unimplemented(c.operate_diff(r).await));
        let response = call.await?.ok_or_else(unsupported_error)?;
        if response.result { Ok(response) } else { Err(Failure::message(response.msg)) }
    }

    /// Fetches the running or the last diff.
    pub(crate) async fn fetch(
        &mut self,
        scope: &DiffScope,
        detail: DiffDetail,
    ) -> Result<GetDiffResponse, Failure> {
        let response = self.get_diff(scope, detail, 0).await?;
        if response.result { Ok(response) } else { Err(Failure::message(response.msg)) }
    }

    async fn get_diff(
        &mut self,
        scope: &DiffScope,
        detail: DiffDetail,
        wait_ms: u32,
    ) -> Result<GetDiffResponse, Failure> {
        let DiffScope { task, sources, .. } = scope.clone();
        let has_details = detail == DiffDetail::TablesAndRows;
        let request = GetDiffRequest { task, sources, tables: has_details, samples: has_details, wait_ms };
        let call = self
            .masters
            .call(request, self.options(), async |mut c, r| none_if_unimplemented(c.get_diff(r).await));
        call.await?.ok_or_else(unsupported_error)
    }

    /// Shows the progress of diff `id` until it ends, and returns its result. Fails if another diff replaces
    /// it, because that one may compare other tables.
    pub(crate) async fn wait(&mut self, scope: &DiffScope, id: u64) -> Result<DiffReport, Failure> {
        let progress = Progress::new("starting the diff");
        let visible = self.shows_progress;
        let mut meter = DiffMeter::new(progress.clone(), visible);
        let work = async {
            loop {
                let response = match self.poll(scope).await {
                    PollOutcome::Received(response) => response,
                    PollOutcome::Rejected(failure) => return Err(failure),
                    PollOutcome::Unavailable(failure) => {
                        meter.show_wait(&format!("waiting for the cluster: {}", failure.text()));
                        self.delay_retry(scope, &failure).await?;
                        continue;
                    }
                };

                self.failing_since = None;
                match response.stage() {
                    _ if response.id != id => return Err(replaced_error(scope, id)),
                    DiffStage::DiffRunning => meter.show_progress(&response),
                    _ => return Ok(DiffReport::new(scope, response)),
                }
            }
        };
        progress.show_during(visible, Box::pin(work)).await
    }

    /// Fetches the progress. The tables are fetched only at the end, because there may be thousands.
    async fn poll(&mut self, scope: &DiffScope) -> PollOutcome {
        let fetched = match self.get_diff(scope, DiffDetail::Summary, PROGRESS_WAIT_MS).await {
            Ok(response) if !response.result => return PollOutcome::Rejected(Failure::message(response.msg)),
            Ok(response) if response.stage() == DiffStage::DiffFinished => {
                self.fetch(scope, DiffDetail::TablesAndRows).await
            }
            // The stage is the outcome of a stopped or failed diff, so its partial results are not worth a
            // wait.
            Ok(response) if response.stage() != DiffStage::DiffRunning => {
                Ok(self.fetch(scope, DiffDetail::TablesAndRows).await.unwrap_or(response))
            }
            other => other,
        };
        fetched.map_or_else(PollOutcome::Unavailable, PollOutcome::Received)
    }

    /// Fetches the rows that the repairs of one source have deleted or overwritten.
    pub(crate) async fn fetch_repaired_rows(
        &mut self,
        scope: &DiffScope,
        source: &str,
    ) -> Result<Vec<RepairedRow>, Failure> {
        let mut rows = Vec::new();
        let mut page = 0;
        loop {
            let DiffScope { task, tables, .. } = scope.clone();
            let request = GetRepairedRowsRequest { task, source: source.to_owned(), tables, page };
            let call = self.masters.call(request, self.options(), async |mut c, r| {
                none_if_unimplemented(c.get_repaired_rows(r).await)
            });
            let response = call.await?.ok_or_else(unsupported_error)?;
            if !response.result {
                return Err(Failure::message(response.msg));
            }

            rows.extend(response.rows);
            page = response.next_page;
            if page == 0 {
                return Ok(rows);
            }
        }
    }

    /// Fetches one page of the script that the finished diff has stored for `source`.
    pub(super) async fn fetch_sql_page(
        &mut self,
        report: &DiffReport,
        source: &str,
        page: u64,
    ) -> Result<GetDiffSqlResponse, Failure> {
        let scope = &report.scope;
        let id = report.response.id;
        let request = GetDiffSqlRequest { task: scope.task.clone(), source: source.to_owned(), id, page };
        self.failing_since = None;
        loop {
            let call =
                self.masters.call(request.clone(), self.options(), async |mut c, r| c.get_diff_sql(r).await);
            let failure = match call.await {
                Ok(response) if response.result => return Ok(response),
                Ok(response) => Failure::message(response.msg),
                Err(failure) => failure,
            };

            if self.get_diff(scope, DiffDetail::Summary, 0).await.is_ok_and(|current| current.id != id) {
                return Err(replaced_error(scope, id));
            }
            self.delay_retry(scope, &failure).await?;
        }
    }

    /// Sleeps before the next attempt, or fails if the outage has lasted too long.
    async fn delay_retry(&mut self, scope: &DiffScope, failure: &Failure) -> Result<(), Failure> {
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= self.timeout {
            let status = scope.task_command("--status");
            let error = Code::DiffFailed.error(format!("cannot fetch the diff of task {}", scope.task));
            let advice = format!("The diff was not stopped. When the cluster has recovered, run `{status}`.");
            return Err(error.with_cause(failure.text()).with_workaround(advice).into());
        }
        tokio::time::sleep(RETRY_DELAY).await;
        Ok(())
    }

    fn options(&self) -> CallOptions {
        let timeout = self.timeout + Duration::from_millis(PROGRESS_WAIT_MS.into());
        CallOptions { timeout: Some(timeout), ..Default::default() }
    }
}

fn unsupported_error() -> Failure {
    let error = Code::DiffRejected.error("the server at --master-addr does not support diffs");
    error.with_workaround("Specify the address of a dm-master, and upgrade all masters and workers.").into()
}

fn replaced_error(scope: &DiffScope, id: u64) -> Failure {
    let message =
        format!("diff {id} of task {} was replaced or removed before its result was read", scope.task);
    let advice = format!("`{}` shows the current diff.", scope.task_command("--status"));
    Code::DiffFailed.error(message).with_workaround(advice).into()
}
