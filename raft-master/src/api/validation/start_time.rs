//! Checks the time of `validation start --start-time` against the binlog of each source.
use std::collections::BTreeSet;

use dm_proto::{
    error::{Code, Error},
    pb::CommonWorkerResponse,
    worker::CheckRequest,
};
use futures::future::try_join_all;

use super::selection::SelectedTask;
use crate::{
    api::workers::{
        check::{CheckNotRun, first_failure, run_on_worker},
        source_access::{SourceAccess, owner_access},
        source_results::source_success,
    },
    context::LeaderContext,
};

/// The pre-check items that show whether a source's binlog covers the time.
const ITEMS: [&str; 3] = ["start_time", "source_connection", "deadline"];

/// Returns a warning for each bound source whose binlog may not cover `time`. Fails if the time is invalid.
pub(super) async fn start_time_warnings(
    ctx: &LeaderContext,
    tasks: &[SelectedTask],
    time: &str,
) -> Result<Vec<CommonWorkerResponse>, Error> {
    let ids: BTreeSet<&String> =
        tasks.iter().flat_map(|task| &task.sources).map(|source| &source.id).collect();
    let owners: Vec<_> = ids.into_iter().filter_map(|id| Some((id.clone(), ctx.binding(id)?))).collect();
    let checks = owner_access(ctx, &owners)?.into_iter().map(|source| check_source(ctx, source, time));
    Ok(try_join_all(checks).await?.into_iter().flatten().collect())
}

async fn check_source(
    ctx: &LeaderContext,
    source: SourceAccess,
    time: &str,
) -> Result<Option<CommonWorkerResponse>, Error> {
    let request = CheckRequest {
        source_id: source.id.clone(),
        source_config: source.config,
        start_time: time.to_owned(),
        ..CheckRequest::default()
    };
    let error = match run_on_worker(ctx, &source.worker, request).await {
        Ok(mut response) => {
            response.items.retain(|item| ITEMS.contains(&item.name.as_str()));
            first_failure(&response.items)
        }
        Err(CheckNotRun(error)) => Some(error),
    };

    let Some(error) = error else { return Ok(None) };
    if error.is(Code::StartTimeInvalid) {
        return Err(error);
    }

    let consequence = if error.is(Code::SourceLacksTransactions) {
        "the validation starts there, and earlier changes are not compared"
    } else if error.is(Code::StartTimeTooLate) {
        "the validation waits until then"
    } else {
        "the start time was not checked"
    };
    let msg = format!("warning: {}; {consequence}", error.message);
    Ok(Some(CommonWorkerResponse { msg, ..source_success(&source.id, &source.worker) }))
}
