//! The part of `doctor` that tries the servers of each source from the workers that could take it over.
use std::time::Instant;

use dm_proto::error::Error;

use super::members::format_name_list;
use crate::{
    api::workers::access::probe,
    context::LeaderContext,
    leader::{Access, Server, Trigger},
};

/// Has each standby worker log in to the `servers` of one source, one login at a time. The leader keeps the results.
/// Returns a description of the workers that have tried all servers. A login since `started` is not repeated for
/// another source.
///
/// Returns `None` if the source has no owner, the owner cannot log in either, or no standby has tried all servers.
pub async fn check_standbys(
    ctx: &LeaderContext,
    source_id: &str,
    servers: &[Server],
    started: Instant,
) -> Result<Option<String>, Error> {
    let standbys = ctx.standby_workers(source_id);
    let Some(owner) = ctx.binding(source_id).map(|binding| binding.worker) else { return Ok(None) };
    let logins = &ctx.leader.logins;

    // A worker that does not respond must not keep the others from being checked.
    let mut first_error = None;
    let mut checked = Vec::new();
    'workers: for (worker, _) in &standbys {
        for server in servers {
            if !can_log_in(ctx, &owner, server, started).await? {
                return Ok(None);
            }
            match probe(ctx, worker, server, Trigger::Command(started)).await {
                Ok(Access::Granted) => {}
                Ok(Access::Unknown) => continue 'workers,
                // The owner logs in again. That shows that the server is still up, so that the failure is specific to
                // the standby, and it resets the account's count of failed logins.
                Ok(Access::Failed(_)) => {
                    let failed_at = logins.last_failure_at(server.login, worker).unwrap_or(started);
                    if !can_log_in(ctx, &owner, server, failed_at).await? {
                        return Ok(None);
                    }
                    logins.confirm_failure(server.login, worker);
                }
                Err(error) => {
                    first_error.get_or_insert(error);
                    continue 'workers;
                }
            }
        }
        checked.push(worker.as_str());
    }

    if let Some(error) = first_error {
        return Err(error);
    }
    if checked.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!("standby workers of source {source_id}: {}", format_name_list(checked))))
}

/// Returns whether the owner has logged in to `server` after `since`. An owner of an earlier version cannot try the
/// login on request. It counts as successful, because it has logged in during the other checks of `doctor`.
async fn can_log_in(
    ctx: &LeaderContext,
    owner: &str,
    server: &Server,
    since: Instant,
) -> Result<bool, Error> {
    let has_failed = matches!(probe(ctx, owner, server, Trigger::Command(since)).await?, Access::Failed(_));
    if has_failed {
        ctx.leader.logins.forget_successes(server.login);
    }
    Ok(!has_failed)
}
