//! Pre-checks. Workers run them, because masters never open a database connection.
use dm_proto::{
    CheckState,
    config::Flavor,
    error::{Code, Error},
    worker::{CheckItem, CheckRequest, worker_session_client::WorkerSessionClient},
};
use tokio::time::timeout;
use tonic::{Code as GrpcCode, transport::Channel};

use super::forward::MAX_MESSAGE_BYTES;
use crate::{context::LeaderContext, problem::Problem};

/// A check could not be run, so nothing is known about the database.
#[derive(Debug)]
pub struct NotRun(pub Error);

/// Runs one check on a worker, within the deadline of calls to workers.
pub async fn run(ctx: &LeaderContext, worker: &str, request: CheckRequest) -> Result<Vec<CheckItem>, NotRun> {
    let source = request.source_id.clone();
    let Some(channel) = ctx.leader.workers.get(worker).and_then(|observation| observation.channel) else {
        let message = format!("dm-worker {worker} has no session, so source {source} can't be checked");
        return Err(NotRun(Error::new(Code::WorkerTimeout, message)));
    };
    let deadline = ctx.node.settings.timing.rpc;
    match timeout(deadline, client(channel).check(request)).await {
        Ok(Ok(response)) => Ok(response.into_inner().items),
        Ok(Err(status)) if status.code() == GrpcCode::InvalidArgument => {
            Err(NotRun(Error::new(Code::CheckFailed, status.message())))
        }
        Ok(Err(status)) => Err(NotRun(
            Error::new(Code::WorkerTimeout, format!("dm-worker {worker} did not check source {source}"))
                .with_cause(status.message()),
        )),
        Err(_) => Err(NotRun(Error::new(
            Code::WorkerTimeout,
            format!("dm-worker {worker} did not check source {source} within {} s", deadline.as_secs()),
        ))),
    }
}

/// What the check of a source has found.
#[derive(Default)]
pub struct CheckedSource {
    /// Warnings for a person.
    pub warnings: Vec<String>,
    /// What the server is; `None` from a worker that does not tell.
    pub flavor: Option<Flavor>,
}

/// Name of the item whose message is the flavor.
const FLAVOR: &str = "flavor";

/// Checks that a worker reaches a source and that the account is sufficient.
pub async fn source(
    ctx: &LeaderContext,
    worker: &str,
    source_id: &str,
    config: &str,
) -> Result<CheckedSource, Problem> {
    let items = no_failure(ctx, worker, source_id, config, |_| true).await?;
    let told = |flavor: &Flavor| items.iter().any(|i| i.name == FLAVOR && i.message == flavor.as_str());
    let flavor = [Flavor::MySql, Flavor::MariaDb].into_iter().find(told);
    let warnings = items.into_iter().filter(|item| item.state() == CheckState::Warning);
    let warnings = warnings.map(|item| format!("{}. {}", item.message, item.instruction)).collect();
    Ok(CheckedSource { warnings, flavor })
}

/// Items that can differ from worker to worker: the connection, and the account, which may depend on the worker's host. The others are about
/// settings of the server.
const PER_WORKER: [&str; 6] = [
    "source_config",
    "source_connection",
    "version",
    "deadline",
    "replication_privilege",
    "select_privilege",
];

/// Checks that a worker reaches a source that another worker serves.
pub async fn reaches(
    ctx: &LeaderContext,
    worker: &str,
    source_id: &str,
    config: &str,
) -> Result<(), Problem> {
    no_failure(ctx, worker, source_id, config, |item| PER_WORKER.contains(&item.name.as_str()))
        .await
        .map(drop)
}

async fn no_failure(
    ctx: &LeaderContext,
    worker: &str,
    source_id: &str,
    config: &str,
    counts: impl Fn(&CheckItem) -> bool,
) -> Result<Vec<CheckItem>, Problem> {
    let request = CheckRequest {
        source_id: source_id.to_owned(),
        source_config: config.to_owned(),
        ..CheckRequest::default()
    };
    let mut items = run(ctx, worker, request).await.map_err(|NotRun(error)| error)?;
    items.retain(counts);
    match first_failure(&items) {
        Some(error) => Err(error.annotate(format!("source {source_id}")).into()),
        None => Ok(items),
    }
}

fn client(channel: Channel) -> WorkerSessionClient<Channel> {
    WorkerSessionClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES)
}

/// The first failure as an error; `None` when nothing failed.
pub fn first_failure(items: &[CheckItem]) -> Option<Error> {
    let item = items.iter().find(|item| is_failure(item))?;
    Some(match &item.error {
        Some(error) => Error::from(error.clone()),
        None => Error::new(Code::CheckFailed, format!("{}: {}", item.name, item.message))
            .with_workaround(item.instruction.clone()),
    })
}

/// Whether an item is a failure; a state that this version does not know counts as one.
pub fn is_failure(item: &CheckItem) -> bool {
    item.state() == CheckState::Failure
}
