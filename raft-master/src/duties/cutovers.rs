//! Commits the steps of cutovers. The application cannot write during some steps, so this duty reacts to each
//! report immediately and is not throttled.
use std::{sync::Arc, time::Duration};

use dm_proto::{
    config::{Endpoint, LoginChange},
    error::{Code, Error},
    raft::{AdvanceCutover, UndoSwitch, command::Body},
    worker::CutoverStep,
};
use dm_state::{PASSWORD_CHANGES_SINCE, cutover_commands};
use futures::future::join_all;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    context::LeaderContext,
    handler_error::HandlerError,
    leader::{LeaderState, owner_reports},
    node::{Node, now_ms},
};

/// How often the timeout of an unclaimed switch is checked while no worker reports.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Advances all cutovers until this master stops leading.
pub(super) async fn run(node: Arc<Node>, leader: Arc<LeaderState>) {
    let ctx = LeaderContext { node, leader, call: Arc::default() };
    tokio::select! {
        () = ctx.leader.cancel.cancelled() => {}
        () = advance_cutovers(&ctx) => {}
    }
}

async fn advance_cutovers(ctx: &LeaderContext) {
    let mut observed = ctx.leader.workers.changes();
    let mut applied = ctx.node.consensus.applied();
    let mut was_failing = false;
    loop {
        observed.mark_unchanged();
        applied.mark_unchanged();
        let outcomes = join_all(plan_commands(ctx).into_iter().map(|body| commit(ctx, body))).await;
        if let Some(problem) = outcomes.into_iter().find_map(Result::err) {
            if !was_failing {
                warn!(?problem, "cannot commit a step of a cutover, retrying");
            }
            was_failing = true;
            sleep(RETRY_DELAY).await;
            continue;
        }

        was_failing = false;
        tokio::select! {
            Ok(()) = observed.changed() => {}
            Ok(()) = applied.changed() => {}
            () = sleep(IDLE_INTERVAL) => {}
        }
    }
}

fn plan_commands(ctx: &LeaderContext) -> Vec<Body> {
    if ctx.state(|state| state.cutovers.is_empty()) {
        return Vec::new();
    }
    let reports = ctx.leader.workers.reports();
    ctx.state(|state| cutover_commands(state, owner_reports(state, &reports), now_ms()))
}

async fn commit(ctx: &LeaderContext, body: Body) -> Result<(), HandlerError> {
    match body {
        Body::AdvanceCutover(command) => commit_step(ctx, command).await,
        Body::UndoSwitch(command) => undo_switch(ctx, command).await,
        body => ctx.propose(body).await.map(drop),
    }
}

/// Commits a step with its files encrypted. The files contain passwords, so the step must never be logged as a whole.
async fn commit_step(ctx: &LeaderContext, mut command: AdvanceCutover) -> Result<(), HandlerError> {
    let step = command.step.get_or_insert_default();
    if !step.reverse.is_empty() && ctx.state(|state| state.cluster_version) >= PASSWORD_CHANGES_SINCE {
        use_current_logins(ctx, &command.task, step)?;
    }
    for files in step.reverse.values_mut() {
        files.source_config = ctx.seal(&files.source_config);
        files.task_config = ctx.seal(&files.task_config);
    }

    let from = step.from();
    let to = step.to();
    let changes = step.changes.clone();
    let task = command.task.clone();
    let id = command.id;
    match ctx.propose(Body::AdvanceCutover(command)).await {
        Ok(_) => {
            info!(%task, id, from = from.label(), to = to.label(), ?changes, "committed a step of the cutover");
            Ok(())
        }
        // The step exceeds the size limit of a command. No retry can succeed, so the switch is undone.
        Err(HandlerError::Refused(error)) if error.is(Code::InvalidOperation) && from.can_undo() => {
            let reason = Code::CutoverFailed
                .error(format!("cannot store the plan for the switch of task {task}"))
                .caused_by(&error)
                .with_workaround("Split the task into tasks with fewer sources or databases.");
            undo_switch(ctx, UndoSwitch { task, id, reason: Some(reason.into()) }).await
        }
        Err(problem) => Err(problem),
    }
}

/// Gives the reverse tasks the passwords and TLS files that the task has now. The coordinator has built their files from
/// an earlier assignment, and `change-password` cannot find them before they are stored.
fn use_current_logins(ctx: &LeaderContext, task: &str, step: &mut CutoverStep) -> Result<(), Error> {
    // The digest is taken first, so that a later change makes the step fail and be proposed again.
    step.files_digest = ctx.state(|state| state.login_files().digest());

    for (source_id, reverse) in &mut step.reverse {
        let forward = ctx.state(|state| {
            Some((
                state.sources.get(source_id)?.config.clone(),
                state.subtask(task, source_id)?.config.clone(),
            ))
        });
        let Some((source_file, task_file)) = forward else { continue };
        copy_login(&ctx.open_config(&source_file)?, &mut reverse.task_config)?;
        copy_login(&ctx.open_config(&task_file)?, &mut reverse.source_config)?;
    }
    Ok(())
}

/// Copies the password and the TLS files from the file `from` to the file `to`, if both have the same account.
fn copy_login(from: &str, to: &mut String) -> Result<(), Error> {
    // An invalid file must not block the switch. Its worker reports the error.
    let (Ok(current), Ok(copied)) = (Endpoint::from_file(from), Endpoint::from_file(to)) else {
        return Ok(());
    };
    if copied != current && copied.shares_stored_login(&current) {
        *to = LoginChange::copy_of(&current).apply(to)?;
    }
    Ok(())
}

async fn undo_switch(ctx: &LeaderContext, command: UndoSwitch) -> Result<(), HandlerError> {
    ctx.propose(Body::UndoSwitch(command.clone())).await?;
    let reason = command.reason.unwrap_or_default().message;
    warn!(task = %command.task, id = command.id, %reason, "undoing the switch");
    Ok(())
}
