//! Asks a source where its binlog ends, once for all its subtasks.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use dm_proto::{config::SourceConfig, worker::Stage};
use tokio::{sync::watch, time::timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::{
    context::Process,
    failure::Failure,
    source::{EndReader, SourceEnd},
    status::{BinlogEndQuestions, SubtaskStatus},
};

/// Without a question: metrics of a paused task tell how far it is behind.
const EVERY: Duration = Duration::from_secs(30);
/// How often is looked whether a subtask follows the source by now, or none any more.
const LOOK: Duration = Duration::from_secs(1);
/// Whoever watches a paused task asks again soon.
const KEEP: Duration = Duration::from_secs(10);
/// A source that does not answer for so long is dialled anew. Whoever has asked does not wait for it.
const DEADLINE: Duration = Duration::from_secs(5);
/// Subtasks that follow closely may take so long to apply what the source had when it was asked.
const CATCH_UP: Duration = Duration::from_millis(120);
/// An answer waits for the guards as long as their last check took, up to this limit, plus the slack.
const MAX_GUARD_TIME: Duration = Duration::from_secs(1);
const GUARD_SLACK: Duration = Duration::from_millis(100);
const STEP: Duration = Duration::from_millis(5);

/// Asks while the source is bound here and a subtask follows it, or has followed it.
pub async fn watch_binlog_end(
    process: Arc<Process>,
    source_id: String,
    mut config: watch::Receiver<Arc<str>>,
    questions: Arc<BinlogEndQuestions>,
    end: CancellationToken,
) {
    let shutdown = process.shutdown.clone();
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = end.cancelled() => {}
        () = ask_for_ever(&process, &source_id, &mut config, &questions) => {}
    }
}

async fn ask_for_ever(
    process: &Process,
    source_id: &str,
    config: &mut watch::Receiver<Arc<str>>,
    questions: &BinlogEndQuestions,
) {
    let mut asked = questions.subscribe();
    let (mut reader, mut next, mut last) = (None, Instant::now(), Instant::now());
    loop {
        asked.mark_unchanged();
        let question = questions.begin();
        let wanted = !questions.has_answered(question);
        let mut subtasks = process.statuses.subtasks(source_id);
        subtasks.retain(|s| s.unit() == "Sync" && s.stage() != Stage::Stopped);
        if !subtasks.is_empty() && (wanted || Instant::now() >= next) {
            let changed = config.has_changed().unwrap_or(false);
            let kept = reader.take().filter(|_| !changed);
            let begun = Instant::now();
            let answer = match kept.map_or_else(|| open(&config.borrow_and_update()), Ok) {
                Ok(mut opened) => match timeout(DEADLINE, opened.read()).await {
                    Ok(answer) => {
                        reader = Some(opened);
                        answer.map_err(|failure| failure.to_string())
                    }
                    Err(_) => Err(format!("no answer within {DEADLINE:?}")),
                },
                Err(failure) => Err(failure.to_string()),
            };
            // The master waits according to the duration of the last answer, so that duration includes the guards.
            let guard_time = subtasks.iter().map(|s| s.guards.check_duration()).max().unwrap_or_default();
            let guard_time = guard_time.min(MAX_GUARD_TIME);
            tell(questions, &subtasks, answer, begun.elapsed() + guard_time);
            for subtask in &subtasks {
                // The units of paused tasks do not show it.
                process.metrics.sync.of(subtask.task(), source_id).show(&subtask.sync);
            }
            if wanted {
                last = Instant::now();
                caught_up(&subtasks).await;
            }
            let asked_at = Instant::now();
            let at_end: Vec<&SubtaskStatus> = subtasks
                .iter()
                .map(Arc::as_ref)
                .filter(|s| s.stage() == Stage::Running && s.sync.has_reached_end())
                .collect();
            at_end.iter().for_each(|s| s.guards.request_check());
            if wanted {
                guards_checked(&at_end, asked_at, guard_time).await;
            }
            next = Instant::now() + EVERY;
        }
        let asking = !subtasks.is_empty() && last.elapsed() < KEEP;
        if !asking && !subtasks.iter().any(|s| s.stage() == Stage::Running) {
            // A paused task has no connection of its own.
            reader = None;
        }
        questions.end(question);
        if wanted {
            process.statuses.notify();
        }
        // Who asks is there as long as this is: only the time or a question ends the wait.
        let _ = timeout(LOOK, asked.changed()).await;
    }
}

fn open(config: &str) -> Result<EndReader, Failure> {
    Ok(EndReader::new(Arc::new(SourceConfig::parse(config)?)))
}

fn tell(
    questions: &BinlogEndQuestions,
    subtasks: &[Arc<SubtaskStatus>],
    answer: Result<SourceEnd, String>,
    took: Duration,
) {
    let answer = answer.map(Arc::new);
    match &answer {
        Ok(end) => subtasks.iter().for_each(|s| s.sync.set_end(Arc::clone(end))),
        Err(error) => debug!(%error, "the source can't be asked where its binlog ends"),
    }
    questions.set_answer(answer.map(|end| end.read_at), took);
}

/// Waits a little for those that are only a moment behind: a source that is written to all the time would never seem reached.
async fn caught_up(subtasks: &[Arc<SubtaskStatus>]) {
    let until = Instant::now() + CATCH_UP;
    let close = |s: &&Arc<SubtaskStatus>| s.stage() == Stage::Running && s.sync.lag_seconds() <= 1;
    while Instant::now() < until && subtasks.iter().filter(close).any(|s| !s.sync.has_reached_end()) {
        tokio::time::sleep(STEP).await;
    }
}

/// Waits for the checks that were requested at `asked_at`. If the binlog has not grown since an earlier check, a slow
/// target does not delay the answer beyond the slack.
async fn guards_checked(subtasks: &[&SubtaskStatus], asked_at: Instant, guard_time: Duration) {
    let is_pending = |s: &&SubtaskStatus| {
        let limit = if s.sync.awaits_guard_check() { GUARD_SLACK + guard_time } else { GUARD_SLACK };
        asked_at.elapsed() < limit && !s.guards.has_checked_since(asked_at)
    };
    while subtasks.iter().any(is_pending) {
        tokio::time::sleep(STEP).await;
    }
}
