//! Chooses workers that have the credentials which a submitted file names.
use std::time::Instant;

use dm_proto::{
    config::{Endpoint, SourceConfig, TaskConfig},
    error::Error,
};

use super::source_access::SourceAccess;
use crate::{
    context::LeaderContext,
    leader::{CredentialSet, CredentialUse},
};

/// The first cluster version in which every master can parse the keys `credential`, `enable-cleartext-plugin` and
/// `compress`.
const CREDENTIALS_SINCE: u64 = 14;

/// Returns the credentials that `servers` name. Fails if a master could not read the files of `servers`.
pub(crate) fn named_credentials<'a>(
    ctx: &LeaderContext,
    servers: impl IntoIterator<Item = &'a Endpoint>,
) -> Result<CredentialSet, Error> {
    let servers: Vec<&Endpoint> = servers.into_iter().collect();
    if servers.iter().any(|server| server.allows_cleartext) {
        ctx.require_cluster_version(CREDENTIALS_SINCE)
            .map_err(|error| error.annotate("the key `enable-cleartext-plugin`"))?;
    }
    if servers.iter().any(|server| server.compress) {
        ctx.require_cluster_version(CREDENTIALS_SINCE)
            .map_err(|error| error.annotate("the key `compress`"))?;
    }

    let named: CredentialSet = servers.into_iter().filter_map(CredentialUse::of).collect();
    if !named.is_empty() {
        ctx.require_cluster_version(CREDENTIALS_SINCE)
            .map_err(|error| error.annotate("the key `credential`"))?;
    }
    Ok(named)
}

/// Returns the credentials of the target of `task` and of its `sources`, which each of their workers needs.
fn task_credentials(
    ctx: &LeaderContext,
    task: &TaskConfig,
    sources: &[SourceAccess],
) -> Result<CredentialSet, Error> {
    // A stored file that cannot be parsed is reported by its worker's check.
    let sources: Vec<SourceConfig> =
        sources.iter().filter_map(|source| SourceConfig::parse(&source.config).ok()).collect();
    let target = task.subtasks.first().map(|subtask| &subtask.target);
    named_credentials(ctx, sources.iter().map(|source| &source.from).chain(target))
}

/// Returns `preferred` if it has the `needed` credentials, and otherwise a live worker that has them. Among those, it
/// prefers one that could also run the source's other tasks. Fails if there is none.
pub(crate) fn worker_with_credentials(
    ctx: &LeaderContext,
    source_id: &str,
    needed: &CredentialSet,
    preferred: &str,
) -> Result<String, Error> {
    let workers = &ctx.leader.workers;
    if workers.has_credentials(preferred, needed) {
        return Ok(preferred.to_owned());
    }

    let mut live = workers.live(Instant::now());
    let needs = ctx.credential_needs();
    let fit = live.iter().filter(|worker| workers.has_credentials(worker, needed));
    if let Some(worker) = fit.min_by_key(|worker| !workers.has_credentials(worker, needs.of(source_id))) {
        return Ok(worker.clone());
    }

    if live.is_empty() {
        live.push(preferred.to_owned());
    }
    workers.missing_credentials_error(source_id, needed, &live).map_or(Ok(preferred.to_owned()), Err)
}

/// Returns the worker to which a source must move to have the `needed` credentials. Returns `None` if its owner has
/// them, or if it has no live owner. Fails if no live worker has them.
pub(crate) fn destination_for_credentials(
    ctx: &LeaderContext,
    source_id: &str,
    needed: &CredentialSet,
) -> Result<Option<String>, Error> {
    let Some(owner) = ctx.binding(source_id).filter(|binding| !ctx.is_dead(binding)) else {
        let live = ctx.leader.workers.live(Instant::now());
        return ctx.leader.workers.missing_credentials_error(source_id, needed, &live).map_or(Ok(None), Err);
    };

    let worker = worker_with_credentials(ctx, source_id, needed, &owner.worker)?;
    Ok(if worker == owner.worker { None } else { Some(worker) })
}

/// Replaces each worker in `sources` that lacks a credential of `task`, so that the task can be checked.
pub(crate) fn choose_workers_for_task(
    ctx: &LeaderContext,
    task: &TaskConfig,
    sources: &mut [SourceAccess],
) -> Result<(), Error> {
    let needed = task_credentials(ctx, task, sources)?;
    for source in sources {
        source.worker = worker_with_credentials(ctx, &source.id, &needed, &source.worker)?;
    }
    Ok(())
}
