//! `start-task` with a task file.
use std::collections::BTreeSet;

use dm_proto::{
    config::{TaskConfig, is_hidden},
    error::{Code, Error},
    metadata::ADOPT_META,
    pb::{CommonWorkerResponse, StartTaskRequest, StartTaskResponse},
    raft::{StartTask, command::Body},
    worker::Stage,
};
use dm_state::SHARDS_SINCE;
use tracing::info;

use super::{
    check_text::{self, Most},
    rows::{bad, good},
    tasks::{
        STOPPED_SINCE, check_enabled, check_sources_exist, check_start_time, is_begun_by_start, lock_task,
        owners, pre_check, stored_config,
    },
    wait::{Expected, wait_for},
};
use crate::{context::LeaderContext, node::now_ms, problem::Problem};

/// Parses the file, has the workers check the databases, commits the task, and waits until it runs.
pub async fn start_from_file(
    ctx: LeaderContext,
    request: StartTaskRequest,
) -> Result<StartTaskResponse, Problem> {
    let mut answer = StartTaskResponse::default();
    match start(&ctx, &request, &mut answer.check_result).await {
        Ok(outcome) => {
            answer.result = outcome.result;
            answer.sources = outcome.rows;
            answer.msg = outcome.warnings.join("; ");
        }
        // The results of the pre-checks stay in the answer.
        Err(Problem::Refused(error)) => answer.msg = error.to_string(),
        Err(problem) => return Err(problem),
    }
    Ok(answer)
}

/// The parts of the answer.
struct Outcome {
    result: bool,
    rows: Vec<CommonWorkerResponse>,
    /// Warnings about the file, such as settings without effect.
    warnings: Vec<String>,
}

async fn start(
    ctx: &LeaderContext,
    request: &StartTaskRequest,
    check_text: &mut String,
) -> Result<Outcome, Problem> {
    let file = ctx.read(&request.task)?;
    let config = TaskConfig::parse(&file).map_err(|error| hidden_and_there(ctx, &file, error))?;
    let of_config: BTreeSet<String> = config.sources().map(str::to_owned).collect();
    let asked: BTreeSet<String> = match request.sources.is_empty() {
        true => of_config.clone(),
        false => request.sources.iter().cloned().collect(),
    };
    let foreign: Vec<CommonWorkerResponse> =
        asked.difference(&of_config).map(|id| bad("source not found in task's config", id, "")).collect();
    if !foreign.is_empty() {
        return Ok(Outcome { result: false, rows: foreign, warnings: Vec::new() });
    }
    check_start_time(&config, &request.start_time)?;
    let task = config.name.clone();
    let _lock = lock_task(ctx, &task).await?;
    check_sources_exist(ctx, &asked)?;
    if !request.stopped {
        check_enabled(ctx, &task, &asked)?;
    }
    if config.subtasks.iter().any(|s| s.shard_mode.is_some()) {
        ctx.requires(SHARDS_SINCE)?;
    }
    if !request.stored.is_empty() {
        check_unchanged(ctx, &task, &request.task)?;
    }
    let begins_anew = request.remove_meta || !request.start_time.is_empty();
    // Any start begins a task that was only stored. A paused one is begun again only by a start of the stored task with another start point.
    let is_begun = |stage| is_begun_by_start(stage, begins_anew && !request.stored.is_empty());
    let replaces = !request.stopped
        && ctx.state(|state| {
            let subtasks = state.tasks.get(&task).map(|t| &t.subtasks);
            asked.iter().filter_map(|id| subtasks?.get(id)).any(|s| is_begun(s.desired))
        });
    if request.stopped || replaces {
        ctx.requires(STOPPED_SINCE)?;
    }
    let command = StartTask {
        task: task.clone(),
        config: ctx.seal(&file),
        sources: asked.iter().cloned().collect(),
        remove_meta: request.remove_meta,
        adopt_meta: ctx.call.flag(ADOPT_META),
        start_time: request.start_time.clone(),
        stopped: request.stopped,
        replaces,
    };
    if !is_repetition(ctx, &command, is_begun)? {
        let owners = owners(ctx, &asked).await?;
        let items = pre_check(ctx, &task, &file, (request.remove_meta, &request.start_time), &owners).await?;
        let verdict = check_text::verdict(&items, Most::default());
        *check_text = verdict.text;
        if !verdict.passed {
            return Ok(Outcome { result: false, rows: Vec::new(), warnings: Vec::new() });
        }
        ctx.propose(Body::StartTask(command)).await?;
        info!(%task, sources = ?asked, stopped = request.stopped, "task is started");
    } else {
        check_text::PASSED.clone_into(check_text);
    }
    let (expected, created_at_ms) = expected(ctx, &task, &asked);
    let mut rows: Vec<CommonWorkerResponse> = match request.stopped {
        true => asked.iter().map(|id| good(id, "")).collect(),
        false => wait_for(ctx, &task, expected, ctx.node.settings.timing.rpc).await?,
    };
    for row in rows.iter_mut().filter(|row| row.result && row.msg.is_empty()) {
        row.msg = taken_over(ctx, &task, &row.source, begins_anew);
    }
    ctx.leader.answered.record(&task, created_at_ms, now_ms());
    Ok(Outcome { result: true, rows, warnings: config.warnings })
}

/// An import has the files of all tasks, perhaps without their passwords: a task that is there needs none.
fn hidden_and_there(ctx: &LeaderContext, file: &str, error: Error) -> Error {
    let name = TaskConfig::check_yaml(file).ok().flatten().filter(|_| is_hidden(&error));
    match name.filter(|name| ctx.state(|state| state.tasks.contains_key(name))) {
        Some(name) => Error::new(
            Code::SubtaskExists,
            format!("task {name} already exists, and its file lacks the password"),
        ),
        None => error,
    }
}

/// Names the cluster from which this start has taken over the task at the target, if there is one.
fn taken_over(ctx: &LeaderContext, task: &str, source: &str, begins_anew: bool) -> String {
    let adopts = ctx.state(|state| {
        let subtask = state.subtask(task, source);
        subtask.map(|s| s.adopts.clone()).unwrap_or_default()
    });
    let how = if begins_anew { "begins again" } else { "continues where that cluster has stopped" };
    match adopts.is_empty() {
        true => adopts,
        false => format!(
            "taken over from cluster {adopts}, which had this task at the target: it {how}; if it still runs in that cluster, it stops there"
        ),
    }
}

/// Refuses a stored task that was changed or removed while the call waited for the lock.
fn check_unchanged(ctx: &LeaderContext, task: &str, file: &str) -> Result<(), Error> {
    let stored = stored_config(ctx, task).map(|config| ctx.open_config(&config)).transpose()?;
    if stored.as_deref() == Some(file) {
        return Ok(());
    }
    let message = format!("task {task} was changed or removed while this call waited");
    Err(Error::new(Code::InvalidOperation, message).with_workaround("Please start it again."))
}

/// Whether an earlier attempt of this start has created the task, and its answer may have been lost. An error when the task exists for
/// another reason.
fn is_repetition(
    ctx: &LeaderContext,
    c: &StartTask,
    is_begun: impl Fn(Stage) -> bool,
) -> Result<bool, Problem> {
    let (taken, same, at) = ctx.state(|state| {
        let subtasks = state.tasks.get(&c.task).map(|t| &t.subtasks);
        let existing = |id: &String| subtasks?.get(id).filter(|s| c.stopped || !is_begun(s.desired));
        let taken: Vec<String> = match subtasks {
            Some(all) if c.stopped => all.keys().cloned().collect(),
            _ => c.sources.iter().filter(|id| existing(id).is_some()).cloned().collect(),
        };
        let same = c.sources.iter().all(|id| {
            existing(id).is_some_and(|s| {
                *s.config == c.config && s.begins_as(c) && (s.desired == Stage::Stopped) == c.stopped
            })
        });
        let at = c.sources.iter().filter_map(existing).map(|s| s.created_at_ms).max().unwrap_or(0);
        (taken, same, at)
    });
    if taken.is_empty() {
        return Ok(false);
    }
    if same && (ctx.call.is_repeated() || ctx.leader.answered.is_repetition(&c.task, at, now_ms())) {
        return Ok(true);
    }
    let message = format!("subtasks with name {} for sources [{}] already exist", c.task, taken.join(" "));
    Err(Error::new(Code::SubtaskExists, message).into())
}

type Waits = (Vec<(String, Expected)>, u64);

fn expected(ctx: &LeaderContext, task: &str, sources: &BTreeSet<String>) -> Waits {
    ctx.state(|state| {
        let subtasks = state.tasks.get(task).map(|t| &t.subtasks);
        let of = |id: &String| subtasks.and_then(|s| s.get(id));
        let waits = sources.iter().filter_map(|id| {
            let s = of(id)?;
            Some((id.clone(), Expected::Running { revision: s.revision, resume_serial: s.resume_serial }))
        });
        let at = sources.iter().filter_map(of).map(|s| s.created_at_ms).max().unwrap_or(0);
        (waits.collect(), at)
    })
}
