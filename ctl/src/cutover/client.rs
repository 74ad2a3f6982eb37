//! Sends the requests of a cutover, and retries them while the masters elect a leader.

use super::{CutoverReport, cutover_command};
use crate::client::{CallOptions, ClusterClient};
use crate::context::Context;
use crate::failure::Failure;
use crate::wording::Wording;
use dm_proto::error::Code;
use dm_proto::error_text::has_code;
use dm_proto::pb::{
    Cutover, CutoverCheck, CutoverOp, CutoverOptions, GetCutoverRequest, OperateCutoverRequest,
    OperateCutoverResponse, QueryCheck,
};
use std::time::{Duration, Instant};
use tonic::{Response, Status};

const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long requests may fail before dmctl gives up, unless `--rpc-timeout` is shorter.
const MAX_OUTAGE: Duration = Duration::from_secs(120);
/// Limits a request that needs no database, because a follower may have forwarded it to a frozen leader.
const SHORT_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The client for the cutover of one task. It keeps the responses in its report, also after a failure.
pub(crate) struct CutoverClient {
    masters: ClusterClient,
    wording: Wording,
    pub(super) rpc_timeout: Duration,
    pub report: CutoverReport,
}

/// The reason why a request has failed.
enum RequestError {
    /// No leader has responded, so the request may or may not have been executed.
    Unavailable(Failure),
    Rejected(Failure),
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Unavailable(failure) | RequestError::Rejected(failure) => failure,
        }
    }
}

impl CutoverClient {
    pub(crate) fn new(context: &Context, task: String) -> Self {
        let report = CutoverReport { task, ..Default::default() };
        Self {
            masters: context.masters.clone(),
            wording: context.wording,
            rpc_timeout: context.rpc_timeout,
            report,
        }
    }

    /// Fetches the running or the last switch. Its stage is `CutoverNone` if the task has had no cutover.
    pub(crate) async fn fetch(&mut self) -> Result<Cutover, Failure> {
        self.poll(0, 0).await
    }

    /// Fetches the switch as soon as its timeline does not have `known_events` entries, or after `wait_ms`.
    pub(super) async fn poll(&mut self, known_events: u32, wait_ms: u32) -> Result<Cutover, Failure> {
        let request = GetCutoverRequest { task: self.report.task.clone(), wait_ms, known_events };
        let options = CallOptions { timeout: Some(SHORT_REQUEST_TIMEOUT), ..Default::default() };
        // Clear the previous response, so that after a failed request it is not taken for the current state.
        self.report.cutover = None;
        self.report.error = None;
        self.report.marks = None;

        let since = Instant::now();
        let mut response = loop {
            let call = self
                .masters
                .call(request.clone(), options, async |mut c, r| catch_rejection(c.get_cutover(r).await));
            match flatten(call.await) {
                Ok(response) if response.result => break response,
                Ok(response) => self.delay_retry(since, response_error(&response.msg)).await?,
                Err(error) => self.delay_retry(since, error).await?,
            }
        };

        let mut cutover = response.cutover.unwrap_or_default();
        for error in cutover.failure.iter_mut().chain(&mut response.error) {
            error.workaround = self.wording.apply(&error.workaround);
        }
        for step in response.marks.iter_mut().flat_map(|marks| &mut marks.procedure) {
            *step = self.wording.apply(step);
        }

        self.report.error = response.error;
        self.report.now_ms = response.now_ms;
        self.report.marks = response.marks;
        self.report.cutover = Some(cutover.clone());
        Ok(cutover)
    }

    /// Fetches the checklist of a switch with `options`, without changing anything.
    pub(crate) async fn check(
        &mut self,
        options: &CutoverOptions,
    ) -> Result<OperateCutoverResponse, Failure> {
        let request =
            OperateCutoverRequest { options: Some(options.clone()), ..self.request(CutoverOp::Check) };
        let mut plan = self.operate_with_retries(request, self.rpc_timeout).await?;
        plan.options.get_or_insert_with(|| options.clone());
        self.report.planned_servers = Some(plan.servers.clone());
        Ok(plan)
    }

    /// Asks the masters to try the application's SQL, and returns the resulting lines of the checklist.
    pub(crate) async fn check_queries(&mut self, queries: QueryCheck) -> Result<Vec<CutoverCheck>, Failure> {
        let request =
            OperateCutoverRequest { queries: Some(queries), ..self.request(CutoverOp::CheckQueries) };
        Ok(self.operate(request, self.rpc_timeout).await?.checks)
    }

    /// Starts the switch that `plan` describes, and returns its ID. `previous` is the task's last switch.
    pub(crate) async fn start(
        &mut self,
        plan: &OperateCutoverResponse,
        previous: &Cutover,
    ) -> Result<u64, Failure> {
        let request = OperateCutoverRequest {
            options: plan.options.clone(),
            plan_digest: plan.plan_digest.clone(),
            ..self.request(CutoverOp::Start)
        };
        let failure = match self.operate(request, self.rpc_timeout).await {
            Ok(response) => return Ok(response.id),
            Err(RequestError::Rejected(failure)) => return Err(failure),
            Err(RequestError::Unavailable(failure)) => failure,
        };

        // Do not repeat the request, because a second one could stop writes again after the first switch was undone.
        // Check instead whether the first request has started a switch.
        let current = self.fetch().await?;
        if current.id != previous.id && current.options == plan.options {
            return Ok(current.id);
        }
        let task = &self.report.task;
        let error =
            Code::CutoverFailed.error(format!("no master confirmed the start of the switch of task {task}"));
        let advice = format!("`{}` shows whether the switch has started.", cutover_command(task, "--status"));
        Err(error.with_cause(failure.text()).with_workaround(advice).into())
    }

    /// Makes `options` the defaults of the web page.
    pub(crate) async fn propose(&mut self, options: CutoverOptions) -> Result<(), Failure> {
        let request = OperateCutoverRequest { options: Some(options), ..self.request(CutoverOp::Propose) };
        self.operate_with_retries(request, SHORT_REQUEST_TIMEOUT).await.map(drop)
    }

    /// Fetches the SQL to run after [`Self::finish`], which discards what that SQL is derived from.
    pub(crate) async fn check_finish(&mut self, force: bool) -> Result<Vec<CutoverCheck>, Failure> {
        let request = OperateCutoverRequest { force, ..self.request(CutoverOp::CheckFinish) };
        Ok(self.operate_with_retries(request, self.rpc_timeout).await?.checks)
    }

    /// Requests that the running switch is undone.
    pub(crate) async fn undo(&mut self) -> Result<(), Failure> {
        self.operate_with_retries(self.request(CutoverOp::Undo), SHORT_REQUEST_TIMEOUT).await.map(drop)
    }

    /// Requests the end of the cutover. With `force`, the databases are left as they are.
    pub(crate) async fn finish(&mut self, force: bool, allow: &[String]) -> Result<(), Failure> {
        let options = if allow.is_empty() {
            None
        } else {
            Some(CutoverOptions { allow: allow.to_vec(), ..Default::default() })
        };
        let request = OperateCutoverRequest { force, options, ..self.request(CutoverOp::Finish) };
        self.operate_with_retries(request, SHORT_REQUEST_TIMEOUT).await.map(drop)
    }

    fn request(&self, op: CutoverOp) -> OperateCutoverRequest {
        OperateCutoverRequest { op: op.into(), task: self.report.task.clone(), ..Default::default() }
    }

    async fn operate_with_retries(
        &mut self,
        request: OperateCutoverRequest,
        timeout: Duration,
    ) -> Result<OperateCutoverResponse, Failure> {
        let since = Instant::now();
        loop {
            match self.operate(request.clone(), timeout).await {
                Ok(response) => return Ok(response),
                Err(error) => self.delay_retry(since, error).await?,
            }
        }
    }

    async fn operate(
        &mut self,
        request: OperateCutoverRequest,
        timeout: Duration,
    ) -> Result<OperateCutoverResponse, RequestError> {
        let options = CallOptions { timeout: Some(timeout), ..Default::default() };
        let call =
            self.masters.call(request, options, async |mut c, r| catch_rejection(c.operate_cutover(r).await));
        let mut response = flatten(Box::pin(call).await)?;
        for check in &mut response.checks {
            check.advice = self.wording.apply(&check.advice);
        }

        // The response to a start repeats only the masters' lines of the checklist, so keep the other lines.
        self.report.checks.retain(|old| !response.checks.iter().any(|new| new.name == old.name));
        self.report.checks.splice(..0, response.checks.iter().cloned());
        if response.result { Ok(response) } else { Err(response_error(&response.msg)) }
    }

    /// Sleeps before the next attempt. Fails after a rejection, or if the outage has lasted too long.
    async fn delay_retry(&mut self, since: Instant, error: RequestError) -> Result<(), Failure> {
        let RequestError::Unavailable(failure) = error else { return Err(error.into()) };
        if since.elapsed() < self.rpc_timeout.min(MAX_OUTAGE) {
            tokio::time::sleep(RETRY_DELAY).await;
            return Ok(());
        }

        self.report.cutover = None;
        let task = &self.report.task;
        let error = Code::CutoverFailed
            .error(format!("no leader responds, so the cutover stage of task {task} is unknown"));
        let advice = format!(
            "A running switch continues without dmctl. When the masters have recovered, `{}` shows which side \
             is in charge.",
            cutover_command(task, "--status")
        );
        Err(error.with_cause(failure.text()).with_workaround(advice).into())
    }
}

/// Moves a gRPC error that no retry can fix into the response.
fn catch_rejection<R>(result: Result<Response<R>, Status>) -> Result<Response<Result<R, Failure>>, Status> {
    use tonic::Code::{InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented};
    match result {
        Err(status) if status.code() == Unimplemented => {
            let error = Code::CutoverRejected.error("the server at --master-addr does not support cutovers");
            let advice = "Specify the address of a dm-master, and upgrade all masters and workers.";
            Ok(Response::new(Err(error.with_workaround(advice).into())))
        }
        Err(status) if matches!(status.code(), InvalidArgument | PermissionDenied | Unauthenticated) => {
            Ok(Response::new(Err(status.into())))
        }
        result => result.map(|response| response.map(Ok)),
    }
}

/// Classifies the result of a call that used [`catch_rejection`], whose inner error is a rejection.
fn flatten<R>(result: Result<Result<R, Failure>, Failure>) -> Result<R, RequestError> {
    result.map_err(RequestError::Unavailable)?.map_err(RequestError::Rejected)
}

fn response_error(message: &str) -> RequestError {
    if has_code(message, Code::NotLeader) || has_code(message, Code::OutcomeUnknown) {
        RequestError::Unavailable(Failure::message(message))
    } else {
        RequestError::Rejected(Failure::message(message))
    }
}
