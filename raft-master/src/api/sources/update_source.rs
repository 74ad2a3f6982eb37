//! `operate-source update`: replaces the configuration of a source.
use dm_proto::{
    config::{Endpoint, SourceConfig, is_same_config, with_flavor},
    error::{Code, Error},
    pb::{CommonWorkerResponse, EventCause, OperateSourceRequest},
    raft::{PutSource, command::Body},
};
use tracing::info;

use super::transfer_source::{move_source, wait_until_online};
use crate::{
    api::{
        locks::{lock_source, lock_sources},
        passwords::stale_copies_warning,
        workers::{
            check::{self, UNCHECKED_WARNING},
            credentials::{destination_for_credentials, named_credentials, worker_with_credentials},
            owner::find_worker_for_check,
            source_access::with_stored_secrets,
            source_results::source_result,
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{CredentialNeeds, CredentialUse},
};

/// The first cluster version that supports the command.
const MIN_CLUSTER_VERSION: u64 = 5;

/// Checks and stores new source configurations one by one, so a failure leaves the earlier ones updated.
/// Skips the check if no worker is available. The tasks on each changed source reconnect immediately and
/// continue.
pub(super) async fn update(
    ctx: &LeaderContext,
    request: &OperateSourceRequest,
) -> Result<Vec<CommonWorkerResponse>, HandlerError> {
    ctx.require_cluster_version(MIN_CLUSTER_VERSION)?;
    let _lock = lock_sources(ctx).await?;

    let mut rows = Vec::new();
    for yaml in &request.config {
        let id = SourceConfig::check_yaml(yaml)?.unwrap_or_default();
        let stored =
            ctx.state(|state| state.sources.get(&id).map(|s| s.config.clone())).ok_or_else(|| {
                Error::new(Code::SourceNotFound, format!("source config with ID {id} not exists"))
            })?;
        let stored = ctx.open_config(&stored)?;
        let yaml = with_stored_secrets(ctx, yaml, &stored)?;
        let SourceConfig { mut warnings, from, .. } = SourceConfig::parse(&yaml)?;
        let mut credentials = named_credentials(ctx, [&from])?;
        let replaced = SourceConfig::parse(&stored).ok().and_then(|source| CredentialUse::of(&source.from));
        let sibling_moves = plan_sibling_moves(ctx, &id, &from, replaced.as_ref())?;

        let owner = ctx.binding(&id).filter(|b| !ctx.is_dead(b)).map(|b| b.worker);
        if owner.is_some() {
            // The update must not leave running tasks without a worker that has their other credentials too.
            let needs = ctx.credential_needs();
            credentials.extend(needs.of(&id).iter().filter(|used| Some(*used) != replaced.as_ref()).cloned());
        }
        let mut owner = owner.unwrap_or_default();
        let yaml = match find_worker_for_check(ctx, &owner).await? {
            Some(worker) => {
                let worker = worker_with_credentials(ctx, &id, &credentials, &worker)?;
                let found = check::check_source(ctx, &worker, &id, &yaml).await?;
                warnings.extend(found.warnings);
                if !owner.is_empty() && worker != owner && transfer_before_update(ctx, &id, &worker).await? {
                    owner = worker;
                }
                found.flavor.map_or(yaml.clone(), |flavor| with_flavor(&yaml, flavor))
            }
            None => {
                warnings.push(UNCHECKED_WARNING.to_owned());
                yaml
            }
        };

        for (sibling, worker) in sibling_moves {
            transfer_before_update(ctx, &sibling, &worker).await?;
        }

        // Skip an unchanged file, or the tasks would reconnect unnecessarily.
        if !is_same_config(&yaml, &stored)? {
            let put = PutSource { source_id: id.clone(), config: ctx.seal(&yaml), replaces: true };
            ctx.propose(Body::PutSource(put)).await?;
            info!(source = %id, "updated the source configuration");
            warnings.extend(stale_copies_warning(ctx, &id, &Endpoint::from_file(&stored)?, &from));
        }
        rows.push(source_result(true, warnings.join("; "), &id, &owner));
    }
    Ok(rows)
}

/// Returns the sources that share a task with source `id` and whose workers lack the credential of its `updated` server,
/// each with its next worker. Fails if one of them would be left without a worker.
fn plan_sibling_moves(
    ctx: &LeaderContext,
    id: &str,
    updated: &Endpoint,
    replaced: Option<&CredentialUse>,
) -> Result<Vec<(String, String)>, Error> {
    let Some(added) = CredentialUse::of(updated).filter(|used| Some(used) != replaced) else {
        return Ok(Vec::new());
    };

    let needs = ctx.credential_needs();
    let mut moves = Vec::new();
    for sibling in ctx.state(|state| CredentialNeeds::siblings(state, id)) {
        let mut needed = needs.of(&sibling).clone();
        needed.retain(|used| Some(used) != replaced);
        needed.insert(added.clone());
        if let Some(worker) = destination_for_credentials(ctx, &sibling, &needed)? {
            moves.push((sibling, worker));
        }
    }
    Ok(moves)
}

/// Transfers a source to `worker`, which has the credential of its new file, so that the current worker never gets
/// that file. Returns false if `worker` lacks the credential of the stored file. The scheduler then moves the source
/// after the update.
async fn transfer_before_update(ctx: &LeaderContext, id: &str, worker: &str) -> Result<bool, HandlerError> {
    if !ctx.leader.workers.has_credentials(worker, ctx.credential_needs().of(id)) {
        return Ok(false);
    }

    // The login is not checked as for `transfer-source`, because the stored password may be outdated.
    let _lock = lock_source(ctx, id).await?;
    let incarnation = wait_until_online(ctx, worker).await?;
    move_source(ctx, id, worker, incarnation, EventCause::Transferred).await?;
    Ok(true)
}
