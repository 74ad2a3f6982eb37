//! The masters' overview of the cluster.

use crate::client::{CallOptions, ClusterClient, none_if_unimplemented};
use crate::failure::Failure;
use crate::terminal::Screen;
use crate::view::render_quorum_loss;
use dm_proto::metadata::REQUEST_ID;
use dm_proto::pb::{GetOverviewRequest, GetOverviewResponse};
use std::cell::Cell;
use std::time::Duration;
use tonic::Status;

/// Fetches the cluster overview. An empty `task` or `sources` selects all. Returns `None` if the masters are
/// too old to provide it.
pub(crate) async fn fetch_overview(
    masters: &mut ClusterClient,
    task: &str,
    sources: &[String],
    timeout: Duration,
) -> Result<Option<GetOverviewResponse>, Failure> {
    let options = CallOptions { timeout: Some(timeout), ..Default::default() };
    let request = GetOverviewRequest { task: task.to_owned(), sources: sources.to_vec() };
    masters.call(request, options, async |mut c, r| none_if_unimplemented(c.get_overview(r).await)).await
}

/// Like [`fetch_overview`], but if no master has a leader, returns the response with the last one's `quorum_loss`.
pub(super) async fn fetch_overview_or_quorum_loss(
    masters: &mut ClusterClient,
    task: &str,
    sources: &[String],
    timeout: Duration,
) -> Result<Option<GetOverviewResponse>, Failure> {
    let options = CallOptions { timeout: Some(timeout), ..Default::default() };
    let request = GetOverviewRequest { task: task.to_owned(), sources: sources.to_vec() };
    let without_leader = Cell::new(None);
    let call = masters.call(request, options, async |mut client, mut request| {
        // A master responds to a request that has an ID with a gRPC error instead of `quorum_loss`.
        request.metadata_mut().remove(REQUEST_ID);
        match client.get_overview(request).await {
            Ok(response) if response.get_ref().quorum_loss.is_some() => {
                // The error makes the client try the other masters, which may have a leader.
                let error = Status::unknown(&response.get_ref().msg);
                without_leader.set(Some(response.into_inner()));
                Err(error)
            }
            result => none_if_unimplemented(result),
        }
    });

    match Box::pin(call).await {
        Ok(response) => Ok(response),
        Err(failure) => match without_leader.take() {
            Some(response) => Ok(Some(response)),
            None => Err(failure),
        },
    }
}

/// Returns the failure for a response that has a `quorum_loss`: a report on a terminal, and an error elsewhere.
pub(super) fn quorum_loss_failure(response: &GetOverviewResponse) -> Failure {
    let screen = Screen::detect();
    if screen.is_pipe() {
        return Status::unknown(&response.msg).into();
    }
    Failure::Report {
        code: 1,
        stdout: screen.render(&render_quorum_loss(response, &screen)) + "\n",
        error: None,
    }
}

/// Returns the error for a command that masters of earlier releases do not support.
pub(super) fn unsupported_command_error(command: &str) -> Failure {
    Failure::message(format!(
        "the server at --master-addr does not support `{command}`: it is not a dm-master, or it runs an \
         earlier version. `dmctl --output table query-status` works with every version"
    ))
}
