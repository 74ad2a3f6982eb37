//! Moves the sources of a task that starts to workers that have its credentials.
use std::{collections::BTreeSet, sync::Arc, time::Instant};

use dm_proto::{
    config::{Endpoint, TaskConfig},
    error::Error,
    pb::EventCause,
    worker::Stage,
};

use crate::{
    api::{
        locks::lock_source,
        sources::transfer_source::{check_destination_worker, move_source},
        workers::credentials::{destination_for_credentials, named_credentials},
    },
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{CredentialSet, Trigger},
};

/// Prepares the start of `task` on `sources` with the file `config`.
pub(super) async fn move_sources_to_credentials(
    ctx: &LeaderContext,
    task: &str,
    config: &TaskConfig,
    sources: &BTreeSet<String>,
) -> Result<(), HandlerError> {
    let of_target = named_credentials(ctx, config.subtasks.first().map(|subtask| &subtask.target))?;
    move_sources(ctx, task, sources, of_target).await
}

/// Prepares the resume of `task` on `sources`, which starts the subtasks that are only stored.
pub(super) async fn move_sources_of_stored_subtasks(
    ctx: &LeaderContext,
    task: &str,
    sources: &[String],
) -> Result<(), HandlerError> {
    let mut starting = BTreeSet::new();
    let mut files = BTreeSet::new();
    ctx.state(|state| {
        for id in sources {
            if let Some(subtask) = state.subtask(task, id).filter(|s| s.desired == Stage::Stopped) {
                starting.insert(id.clone());
                files.insert(Arc::clone(&subtask.config));
            }
        }
    });
    if starting.is_empty() {
        return Ok(());
    }

    let of_targets = credentials_in(ctx, &files)?;
    move_sources(ctx, task, &starting, of_targets).await
}

/// Transfers each source of `task`, whether `starting` or started, whose worker lacks a credential of these sources or
/// their targets. The scheduler would do so after the start, but without draining the source's other tasks. Moves
/// nothing if a source has no suitable worker.
async fn move_sources(
    ctx: &LeaderContext,
    task: &str,
    starting: &BTreeSet<String>,
    of_new_targets: CredentialSet,
) -> Result<(), HandlerError> {
    let mut sources = starting.clone();
    let mut files = BTreeSet::new();
    ctx.state(|state| {
        for (id, subtask) in state.tasks.get(task).into_iter().flat_map(|task| &task.subtasks) {
            if subtask.desired != Stage::Stopped && !starting.contains(id) {
                sources.insert(id.clone());
                files.insert(Arc::clone(&subtask.config));
            }
        }
        for source in sources.iter().filter_map(|id| state.sources.get(id)) {
            files.insert(Arc::clone(&source.config));
        }
    });

    let of_task = &of_new_targets | &credentials_in(ctx, &files)?;
    if of_task.is_empty() {
        return Ok(());
    }

    let needs = ctx.credential_needs();
    let mut moves = Vec::new();
    for id in &sources {
        if let Some(worker) = destination_for_credentials(ctx, id, &(&of_task | needs.of(id)))? {
            moves.push((id, worker));
        }
    }

    for (source_id, worker) in moves {
        let _lock = lock_source(ctx, source_id).await?;
        let incarnation =
            check_destination_worker(ctx, source_id, &worker, Trigger::Command(Instant::now())).await?;
        move_source(ctx, source_id, &worker, incarnation, EventCause::Transferred).await?;
    }
    Ok(())
}

/// Returns the credentials that stored source files and task files name.
fn credentials_in(ctx: &LeaderContext, files: &BTreeSet<Arc<str>>) -> Result<CredentialSet, Error> {
    let mut servers = Vec::new();
    for stored in files {
        // A stored file that cannot be parsed is reported by its worker.
        if let Ok(server) = Endpoint::from_file(&ctx.open_config(stored)?) {
            servers.push(server);
        }
    }
    named_credentials(ctx, &servers)
}
