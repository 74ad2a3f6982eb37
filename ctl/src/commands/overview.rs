//! The masters' overview of the cluster.

use crate::client::{CallOptions, Masters, if_known};
use crate::failure::Failure;
use dm_proto::pb::{GetOverviewRequest, GetOverviewResponse};
use std::time::Duration;

/// Fetches the cluster overview. An empty `task` or `sources` selects all. Returns `None` if the masters are
/// too old to provide it.
pub(super) async fn ask(
    masters: &mut Masters,
    task: &str,
    sources: &[String],
    timeout: Duration,
) -> Result<Option<GetOverviewResponse>, Failure> {
    let options = CallOptions { timeout: Some(timeout), ..Default::default() };
    let request = GetOverviewRequest { task: task.to_owned(), sources: sources.to_vec() };
    masters.call(request, options, async |mut c, r| if_known(c.get_overview(r).await)).await
}

/// Returns the error for a command that masters of earlier releases do not support.
pub(super) fn unknown_to_masters(command: &str) -> Failure {
    Failure::message(format!(
        "the server at --master-addr does not support `{command}`: it is not a dm-master, or it runs an \
         earlier version. `dmctl --output table query-status` works with every version"
    ))
}
