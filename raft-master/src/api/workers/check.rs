//! Pre-checks. Workers run them, because masters never open a database connection.
use dm_proto::{
    CheckState,
    config::Flavor,
    error::{Code, Error},
    worker::{CheckItem, CheckRequest, CheckResponse, worker_session_client::WorkerSessionClient},
};
use tokio::time::{error::Elapsed, timeout};
use tonic::{Code as GrpcCode, transport::Channel};

use crate::{
    api::forward::MAX_MESSAGE_BYTES,
    context::LeaderContext,
    handler_error::{HandlerError, RETRY_WHEN_WORKER_ONLINE},
};

/// A check could not be run, so nothing is known about the database.
#[derive(Debug)]
pub(crate) struct CheckNotRun(pub Error);

/// Awaits a `check` for the RPC timeout, and beyond it for as long as `worker` reports that it is checking. The wait
/// still ends, because the worker abandons a check to which the databases do not respond.
pub(crate) async fn wait_for_check<T>(
    ctx: &LeaderContext,
    worker: &str,
    check: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    let is_checking = || {
        let report = ctx.leader.workers.get(worker).and_then(|observation| observation.report);
        report.is_some_and(|(report, at)| report.runs_checks && at.elapsed() < rpc_timeout)
    };

    let mut check = std::pin::pin!(check);
    loop {
        match timeout(rpc_timeout, &mut check).await {
            Err(_) if is_checking() => {}
            outcome => return outcome,
        }
    }
}

/// Runs a pre-check on `worker`.
pub(crate) async fn run_on_worker(
    ctx: &LeaderContext,
    worker: &str,
    request: CheckRequest,
) -> Result<CheckResponse, CheckNotRun> {
    let source = request.source_id.clone();
    let Some(channel) = ctx.leader.workers.get(worker).and_then(|observation| observation.channel) else {
        let message =
            format!("cannot check source {source}: dm-worker {worker} is not connected to the leader");
        return Err(CheckNotRun(
            Error::new(Code::WorkerTimeout, message).with_workaround(RETRY_WHEN_WORKER_ONLINE),
        ));
    };

    let rpc_timeout = ctx.node.settings.timing.rpc_timeout;
    match wait_for_check(ctx, worker, worker_client(channel).check(ctx.call.check_request(request))).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) if status.code() == GrpcCode::InvalidArgument => Err(CheckNotRun(
            Error::new(
                Code::CheckFailed,
                format!("cannot check source {source}: dm-worker {worker} rejected the request"),
            )
            .with_cause(status.message())
            .with_workaround(
                "Correct the task or source file. If it is valid, upgrade the worker to the \
                 version of the masters.",
            ),
        )),
        Ok(Err(status)) => Err(CheckNotRun(
            Error::new(
                Code::WorkerTimeout,
                format!("cannot check source {source}: the request to dm-worker {worker} failed"),
            )
            .with_workaround(RETRY_WHEN_WORKER_ONLINE)
            .with_cause(status.message()),
        )),
        Err(_) => Err(CheckNotRun(
            Error::new(
                Code::WorkerTimeout,
                format!(
                    "cannot check source {source}: dm-worker {worker} did not respond within {} s",
                    rpc_timeout.as_secs()
                ),
            )
            .with_workaround("Check that the worker and the databases respond, then retry."),
        )),
    }
}

/// The result of a successful source check.
#[derive(Default)]
pub(crate) struct CheckedSource {
    /// Warnings for the operator.
    pub warnings: Vec<String>,
    /// The detected server type. `None` if the worker does not report it.
    pub flavor: Option<Flavor>,
}

/// Name of the item whose message is the flavor.
const FLAVOR_ITEM: &str = "flavor";

/// Checks that `worker` can connect to a source, and that the source's settings and privileges allow
/// replication.
pub(crate) async fn check_source(
    ctx: &LeaderContext,
    worker: &str,
    source_id: &str,
    config: &str,
) -> Result<CheckedSource, HandlerError> {
    let request = CheckRequest {
        source_id: source_id.to_owned(),
        source_config: config.to_owned(),
        ..CheckRequest::default()
    };
    let items = run_on_worker(ctx, worker, request).await.map_err(|CheckNotRun(error)| error)?.items;
    if let Some(error) = first_failure(&items) {
        return Err(error.annotate(format!("source {source_id}")).into());
    }

    let is_reported =
        |flavor: &Flavor| items.iter().any(|i| i.name == FLAVOR_ITEM && i.message == flavor.as_str());
    let flavor = [Flavor::MySql, Flavor::MariaDb].into_iter().find(is_reported);

    let warnings = items.into_iter().filter(|item| item.state() == CheckState::Warning);
    let warnings = warnings.map(|item| format!("{}. {}", item.message, item.instruction)).collect();
    Ok(CheckedSource { warnings, flavor })
}

/// Returns a client for requests to a worker outside its session stream.
pub(crate) fn worker_client(channel: Channel) -> WorkerSessionClient<Channel> {
    WorkerSessionClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// Converts the first failed item to an error. Returns `None` if no item failed.
pub(crate) fn first_failure(items: &[CheckItem]) -> Option<Error> {
    let item = items.iter().find(|item| is_failure(item))?;
    Some(match &item.error {
        Some(error) => Error::from(error.clone()),
        None => Error::new(Code::CheckFailed, format!("{}: {}", item.name, item.message))
            .with_workaround(item.instruction.clone()),
    })
}

/// Returns true if the item failed or has a state that this version does not know.
pub(crate) fn is_failure(item: &CheckItem) -> bool {
    item.state() == CheckState::Failure
}

/// The warning for a source that no worker could check.
pub(crate) const UNCHECKED_WARNING: &str = "no dm-worker is online, so the source is not checked yet";
