//! Moves the sources of a new task to workers that have its credentials.
use std::time::Instant;

use dm_proto::{config::TaskConfig, pb::EventCause};
use dm_state::Binding;

use crate::{
    api::{
        locks::lock_source,
        sources::transfer_source::{check_destination_worker, move_source},
        workers::{
            credentials::{task_credentials, worker_with_credentials},
            source_access::owner_access,
        },
    },
    context::LeaderContext,
    handler_error::HandlerError,
    leader::Trigger,
};

/// Transfers each source in `owners` whose worker lacks a credential of `task`. The scheduler would do so after the
/// start, but without draining the source's other tasks. Moves nothing if a source has no suitable worker.
pub(super) async fn move_sources_to_credentials(
    ctx: &LeaderContext,
    task: &TaskConfig,
    owners: &[(String, Binding)],
) -> Result<(), HandlerError> {
    let sources = owner_access(ctx, owners)?;
    let of_task = task_credentials(ctx, task, &sources)?;
    let needs = ctx.credential_needs();

    let mut moves = Vec::new();
    for source in &sources {
        let worker =
            worker_with_credentials(ctx, &source.id, &(&of_task | needs.of(&source.id)), &source.worker)?;
        if worker != source.worker {
            moves.push((&source.id, worker));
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
