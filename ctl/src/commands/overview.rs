//! The masters' overview of the cluster.

use crate::client::{CallOptions, ClusterClient, none_if_unimplemented};
use crate::failure::Failure;
use dm_proto::pb::{GetOverviewRequest, GetOverviewResponse};
use std::time::Duration;

/// Fetches the cluster overview. An empty `task` or `sources` selects all. Returns `None` if the masters are
/// too old to provide it.
pub(super) async fn fetch_overview(
    masters: &mut ClusterClient,
    task: &str,
    sources: &[String],
    timeout: Duration,
) -> Result<Option<GetOverviewResponse>, Failure> {
    let options = CallOptions { timeout: Some(timeout), ..Default::default() };
    let request = GetOverviewRequest { task: task.to_owned(), sources: sources.to_vec() };
    masters.call(request, options, async |mut c, r| none_if_unimplemented(c.get_overview(r).await)).await
}

/// Returns the error for a command that masters of earlier releases do not support.
pub(super) fn unsupported_command_error(command: &str) -> Failure {
    Failure::message(format!(
        "the server at --master-addr does not support `{command}`: it is not a dm-master, or it runs an \
         earlier version. `dmctl --output table query-status` works with every version"
    ))
}
