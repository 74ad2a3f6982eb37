//! The masters' overview of the cluster.

use crate::client::{CallOptions, Masters, if_known};
use crate::failure::Failure;
use dm_proto::pb::{GetOverviewRequest, GetOverviewResponse};
use std::time::Duration;

/// An empty name or list means all. `None` from masters of an earlier version.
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

/// For a command that such masters can't serve.
pub(super) fn unknown_to_masters(command: &str) -> Failure {
    Failure::message(format!(
        "this address does not serve `{command}`: it is no dm-master, or one of an earlier version. \
         `dmctl --output table query-status` works with every version"
    ))
}
