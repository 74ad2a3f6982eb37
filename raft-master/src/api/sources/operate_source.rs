//! `operate-source create | stop | show`; `update` is in `update_source.rs`.
use std::collections::BTreeSet;

use dm_proto::{
    config::{Flavor, SourceConfig, with_flavor},
    error::{Code, Error},
    pb::{CommonWorkerResponse, EventCause, OperateSourceRequest, OperateSourceResponse, SourceOp},
    raft::{PutSource, RemoveSource, command::Body},
};
use futures::future::try_join_all;
use tokio::time::Instant;
use tracing::info;

use super::{transfer_source, update_source};
use crate::{
    api::{
        locks::{lock_source, lock_sources},
        workers::{
            check::{self, UNCHECKED_WARNING},
            credentials::{named_credentials, worker_with_credentials},
            owner::find_worker_for_check,
            source_results::{source_failure, source_result, source_success},
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
    leader::CredentialSet,
    node::now_ms,
};

const NO_FREE_WORKER: &str = "source is added but there is no free worker to bound";

/// Creates, updates, removes or shows sources, and returns one result per source.
pub(crate) async fn handle(
    ctx: LeaderContext,
    request: OperateSourceRequest,
) -> Result<OperateSourceResponse, HandlerError> {
    let op = SourceOp::try_from(request.op).unwrap_or(SourceOp::InvalidSourceOp);
    let sources = match op {
        SourceOp::StartSource => create_sources(&ctx, &request).await?,
        SourceOp::StopSource => remove_sources(&ctx, &request).await?,
        SourceOp::ShowSource => show_sources(&ctx, &request),
        SourceOp::UpdateSource => update_source::update(&ctx, &request).await?,
        SourceOp::InvalidSourceOp => {
            let message = format!("op {} is not supported for operate-source", request.op);
            return Err(Error::new(Code::InvalidOperation, message).into());
        }
    };
    Ok(OperateSourceResponse { result: true, msg: String::new(), sources })
}

/// A parsed source file from a create request.
struct NewSource {
    id: String,
    yaml: String,
    /// The file as it is stored in the replicated state.
    sealed: String,
    /// The credential that the file names, if any.
    credentials: CredentialSet,
    warnings: Vec<String>,
}

impl NewSource {
    /// Returns true if `stored` is this file, with or without the detected `flavor`.
    fn is_stored_as(&self, ctx: &LeaderContext, stored: &str) -> bool {
        let matches_with = |flavor| stored == ctx.seal(&with_flavor(&self.yaml, flavor));
        stored == self.sealed || matches_with(Flavor::MySql) || matches_with(Flavor::MariaDb)
    }
}

/// Parses the source files of a create request. Rejects an empty list and duplicate IDs.
fn parse_sources(ctx: &LeaderContext, request: &OperateSourceRequest) -> Result<Vec<NewSource>, Error> {
    let mut ids = BTreeSet::new();
    let mut requested = Vec::new();
    for yaml in &request.config {
        let yaml = ctx.resolve_config(yaml)?;
        let config = SourceConfig::parse(&yaml).map_err(|error| match SourceConfig::check_yaml(&yaml) {
            // Report an existing source as such even if its file is invalid, because an import contains the
            // files of all sources.
            Ok(Some(id)) if ctx.state(|state| state.sources.contains_key(&id)) => source_exists_error(&id),
            _ => error,
        })?;

        if config.source_id.chars().any(char::is_control) {
            let message = format!("`source-id` {:?} must not contain control characters", config.source_id);
            return Err(Code::SourceConfigIdMissing.error(message));
        }
        if !ids.insert(config.source_id.clone()) {
            let message = format!("source config with ID {} is given twice", config.source_id);
            return Err(Error::new(Code::SourceExists, message).with_workaround(
                "Pass each source file once, and use a different `source-id` in each file.",
            ));
        }
        let sealed = ctx.seal(&yaml);
        let credentials = named_credentials(ctx, [&config.from])?;
        requested.push(NewSource {
            id: config.source_id,
            yaml,
            sealed,
            credentials,
            warnings: config.warnings,
        });
    }

    if requested.is_empty() {
        return Err(Error::new(
            Code::InvalidOperation,
            "operate-source create needs at least one source file",
        )
        .with_workaround("Run `dmctl operate-source create FILE`."));
    }
    Ok(requested)
}

fn source_exists_error(id: &str) -> Error {
    Error::new(Code::SourceExists, format!("source config with ID {id} already exists"))
}

/// Checks and stores new sources, then waits until they are bound. If no worker is online, the check is
/// skipped with a warning. Fails if a source exists, unless the request is a retry of its creation.
async fn create_sources(
    ctx: &LeaderContext,
    request: &OperateSourceRequest,
) -> Result<Vec<CommonWorkerResponse>, HandlerError> {
    let mut requested = parse_sources(ctx, request)?;
    let _lock = lock_sources(ctx).await?;
    let missing = find_missing(ctx, &mut requested)?;

    let mut is_checked = true;
    if !missing.is_empty() {
        let new: Vec<&mut NewSource> =
            requested.iter_mut().filter(|source| missing.contains(&source.id)).collect();
        match find_worker_for_check(ctx, &request.worker_name).await? {
            Some(worker) => check_new_sources(ctx, &worker, &request.worker_name, new).await?,
            None => {
                is_checked = false;
                for source in new {
                    source.warnings.push(UNCHECKED_WARNING.to_owned());
                }
            }
        }
    }

    let (new, existing): (Vec<&NewSource>, _) =
        requested.iter().partition(|source| missing.contains(&source.id));
    if ctx.call.is_retry() {
        // Commit existing sources again under the call's ID, so that an earlier attempt that is still in flight
        // has no effect.
        for source in existing {
            store_source(ctx, source, &request.worker_name).await?;
        }
    }
    for source in new {
        store_source(ctx, source, &request.worker_name).await?;
    }

    let mut rows = Vec::new();
    for source in &requested {
        let mut row = if is_checked {
            wait_until_bound(ctx, &source.id).await?
        } else {
            source_result(true, NO_FREE_WORKER.into(), &source.id, "")
        };
        let mut messages = source.warnings.clone();
        if !row.msg.is_empty() {
            messages.insert(0, row.msg);
        }
        row.msg = messages.join("; ");
        rows.push(row);

        let created_at_ms = ctx.state(|state| state.sources.get(&source.id).map_or(0, |s| s.created_at_ms));
        ctx.leader.answered.record(&retry_key(&source.id), created_at_ms, now_ms());
    }
    Ok(rows)
}

/// Returns the IDs of the `requested` sources that are not stored yet. Fails if a source is already stored, unless the
/// request is a retry of its creation.
fn find_missing(ctx: &LeaderContext, requested: &mut [NewSource]) -> Result<BTreeSet<String>, Error> {
    let mut missing = BTreeSet::new();
    for source in requested {
        let stored =
            ctx.state(|state| state.sources.get(&source.id).map(|s| (s.config.clone(), s.created_at_ms)));
        let Some((config, created_at_ms)) = stored else {
            missing.insert(source.id.clone());
            continue;
        };
        if !source.is_stored_as(ctx, &config) {
            return Err(source_exists_error(&source.id));
        }

        if ctx.call.is_retry() {
            // An earlier attempt of this call may have created the source and lost its response. The caller commits
            // the source again, so it must use the stored file, which may include the detected flavor.
            source.sealed = config.to_string();
        } else if !ctx.leader.answered.is_retry(&retry_key(&source.id), created_at_ms, now_ms()) {
            return Err(source_exists_error(&source.id));
        }
    }
    Ok(missing)
}

/// Has `worker` check the `sources`, and adds the warnings and the detected flavor to each. Another worker checks a
/// source whose credential `worker` lacks, unless the caller has chosen `requested_worker`.
async fn check_new_sources(
    ctx: &LeaderContext,
    worker: &str,
    requested_worker: &str,
    sources: Vec<&mut NewSource>,
) -> Result<(), HandlerError> {
    let mut checks = Vec::new();
    for NewSource { id, yaml, credentials, .. } in sources.iter().map(|source| &**source) {
        if !requested_worker.is_empty()
            && let Some(error) =
                ctx.leader.workers.missing_credentials_error(id, credentials, &[worker.to_owned()])
        {
            return Err(error.into());
        }
        let worker = worker_with_credentials(ctx, id, credentials, worker)?;
        checks.push(async move { check::check_source(ctx, &worker, id, yaml).await });
    }
    let results = try_join_all(checks).await?;

    for (source, found) in sources.into_iter().zip(results) {
        source.warnings.extend(found.warnings);
        if let Some(flavor) = found.flavor {
            // Store the flavor as DM does, so that `config source` shows it.
            source.sealed = ctx.seal(&with_flavor(&source.yaml, flavor));
        }
    }
    Ok(())
}

/// Stores a source, and binds it to `worker` unless that is empty.
async fn store_source(ctx: &LeaderContext, source: &NewSource, worker: &str) -> Result<(), HandlerError> {
    let id = source.id.clone();
    let body = Body::PutSource(PutSource { source_id: id, config: source.sealed.clone(), replaces: false });
    if worker.is_empty() {
        ctx.propose(body).await?;
    } else {
        let _lock = lock_source(ctx, &source.id).await?;
        let incarnation = transfer_source::wait_until_online(ctx, worker).await?;
        // Reserve the source before it exists, or the scheduler would choose a worker.
        let _reservation = ctx.leader.reserved.reserve(&source.id);
        ctx.propose(body).await?;
        transfer_source::move_source(ctx, &source.id, worker, incarnation, EventCause::Transferred).await?;
    }
    info!(source = %source.id, %worker, "created the source");
    Ok(())
}

/// Returns the name under which the creation of a source is recorded for detecting retries.
fn retry_key(source_id: &str) -> String {
    format!("source {source_id}")
}

/// Waits up to one lease for a worker to report on a new source. The result is a failure only if the worker
/// reports an error, not if the wait times out.
async fn wait_until_bound(
    ctx: &LeaderContext,
    source_id: &str,
) -> Result<CommonWorkerResponse, HandlerError> {
    let deadline = Instant::now() + ctx.node.settings.timing.liveness.lease;
    let mut observed = ctx.leader.workers.changes();
    let mut applied = ctx.node.consensus.applied();
    loop {
        observed.mark_unchanged();
        applied.mark_unchanged();
        if let Some(binding) = ctx.binding(source_id) {
            let owner = ctx.owner(&binding);
            if let Some(source) = owner.as_ref().and_then(|o| o.source(source_id, binding.epoch)) {
                return Ok(match &source.error {
                    None => source_success(source_id, &binding.worker),
                    Some(error) => {
                        source_failure(Error::from(error.clone()).to_string(), source_id, &binding.worker)
                    }
                });
            }
        }

        let changed = async {
            tokio::select! { r = observed.changed() => r.is_ok(), r = applied.changed() => r.is_ok() }
        };
        if tokio::time::timeout_at(deadline, changed).await.is_err() {
            // Name the worker even if it has not reported yet.
            let worker = ctx.binding(source_id).map(|b| b.worker);
            return Ok(match worker {
                Some(worker) => source_success(source_id, &worker),
                None => source_result(true, NO_FREE_WORKER.into(), source_id, ""),
            });
        }
    }
}

/// Removes sources and waits for their workers to release them. Fails if a source is unknown or has tasks.
async fn remove_sources(
    ctx: &LeaderContext,
    request: &OperateSourceRequest,
) -> Result<Vec<CommonWorkerResponse>, HandlerError> {
    let _lock = lock_sources(ctx).await?;
    let mut ids: BTreeSet<String> = request.source_id.iter().cloned().collect();
    for yaml in &request.config {
        ids.insert(SourceConfig::parse(&ctx.resolve_config(yaml)?)?.source_id);
    }
    if ids.is_empty() {
        return Err(Error::new(Code::InvalidOperation, "operate-source stop needs a source")
            .with_workaround(
                "Specify the ID or the file of a source. `dmctl operate-source show` lists the IDs.",
            )
            .into());
    }

    let mut rows = Vec::new();
    if ctx.call.is_retry() {
        // An earlier attempt may have removed the sources and lost its response, so a missing source is a success.
        let gone: Vec<String> =
            ctx.state(|state| ids.iter().filter(|id| !state.sources.contains_key(*id)).cloned().collect());
        for id in &gone {
            // Commit under the call's ID, so that an earlier attempt that is still in flight has no effect.
            ctx.propose(Body::RemoveSource(RemoveSource { source_id: id.clone() })).await?;
        }
        rows.extend(gone.iter().map(|id| source_success(id, "")));
        ids.retain(|id| !gone.contains(id));
    }

    for id in &ids {
        let (exists, tasks) = ctx.state(|state| {
            let tasks: Vec<String> = state.tasks_of(id).map(|(name, _)| name.clone()).collect();
            (state.sources.contains_key(id), tasks)
        });
        if !exists {
            return Err(Error::new(Code::SourceNotFound, format!("source config with ID {id} not exists"))
                .with_workaround("Check the ID with `dmctl operate-source show`.")
                .into());
        }
        ctx.check_cutover_allows(&Body::RemoveSource(RemoveSource { source_id: id.clone() }))?;
        if !tasks.is_empty() {
            let message = format!("source with name {id} need to operate has existing tasks {tasks:?}");
            return Err(Error::new(Code::SourceHasTasks, message).into());
        }
    }

    for id in &ids {
        let binding = ctx.binding(id);
        let removed = ctx.propose(Body::RemoveSource(RemoveSource { source_id: id.clone() })).await?;
        info!(source = %id, "removed the source");
        rows.push(match binding {
            None => {
                let msg = "source is stopped and hasn't bound to worker before being stopped";
                source_result(true, msg.into(), id, "")
            }
            Some(binding) => wait_until_released(ctx, id, &binding.worker, removed.index).await,
        });
    }
    Ok(rows)
}

/// Waits up to one lease for `worker` to confirm the removal of the source at Raft log index `index`. The
/// result is always a success, with a notice if the wait timed out.
async fn wait_until_released(
    ctx: &LeaderContext,
    source_id: &str,
    worker: &str,
    index: u64,
) -> CommonWorkerResponse {
    let deadline = Instant::now() + ctx.node.settings.timing.liveness.lease;
    let mut observed = ctx.leader.workers.changes();
    loop {
        observed.mark_unchanged();
        let observation = ctx.leader.workers.get(worker);
        if observation.is_none_or(|observation| observation.has_assignment(ctx.leader.term, index)) {
            return source_success(source_id, worker);
        }
        if tokio::time::timeout_at(deadline, observed.changed()).await.is_err() {
            // The removal is committed, and the worker will see it in its next assignment.
            return source_result(
                true,
                "source is stopped, but its worker has not confirmed that yet".into(),
                source_id,
                worker,
            );
        }
    }
}

/// Returns the worker of each requested source. Unknown and unbound sources come first.
fn show_sources(ctx: &LeaderContext, request: &OperateSourceRequest) -> Vec<CommonWorkerResponse> {
    let (known, unknown): (Vec<_>, Vec<_>) = ctx.state(|state| {
        let ids: Vec<String> = if request.source_id.is_empty() {
            state.sources.keys().cloned().collect()
        } else {
            request.source_id.clone()
        };
        ids.into_iter().partition(|id| state.sources.contains_key(id))
    });

    let mut bound = Vec::new();
    let mut rows: Vec<_> = unknown
        .iter()
        .map(|id| source_failure(format!("source config with ID {id} not exists"), id, ""))
        .collect();
    for id in known {
        match ctx.binding(&id).filter(|b| !ctx.is_dead(b)) {
            Some(binding) => bound.push(source_success(&id, &binding.worker)),
            None => rows.push(source_result(true, NO_FREE_WORKER.into(), &id, "")),
        }
    }
    rows.extend(bound);
    rows.retain(|row| ctx.call.caller.may_see_worker(&row.worker));
    rows
}
