//! Waits until the task has copied the tables and applied the backlog of the binlog.

use super::migration::Migration;
use crate::diff::percent_read;
use crate::failure::Failure;
use crate::terminal::{Tone, format_count, format_duration};
use dm_proto::pb::{LoadStatus, QueryStatusListRequest, SubtaskState, SyncStatus, sub_task_status};
use std::time::{Duration, Instant};

/// A task that is at the end of the binlog withholds `synced` while a check is pending or has found a risk. After this
/// time, the verification decides.
const SYNCED_TIMEOUT: Duration = Duration::from_secs(30);

impl Migration {
    /// Shows the progress of the full load until it has finished.
    pub async fn wait_for_copy(&mut self) -> Result<(), Failure> {
        let (started, mut was_loading) = (Instant::now(), false);
        loop {
            let subtask = self.next_status().await?.subtask;
            match (subtask.state(), &subtask.load) {
                (SubtaskState::Replicating | SubtaskState::Done | SubtaskState::Switched, _) => break,
                (SubtaskState::Loading, Some(load)) if !load.tables.is_empty() => {
                    was_loading = true;
                    let (percent, text) = describe_load(load);
                    self.console.update(Some(percent), &text);
                }
                (state, _) => self.console.update(None, state.label()),
            }
        }
        let time =
            was_loading.then(|| format!(", in {}", format_duration(started.elapsed().as_secs().max(1))));
        self.console.entry(Tone::Good, "Copied", &format!("all tables{}", time.unwrap_or_default()));
        Ok(())
    }

    /// Waits until the target has every transaction that the source had committed when the wait began. Returns the
    /// position up to which the binlog is applied.
    pub async fn catch_up(&mut self) -> Result<String, Failure> {
        let mut goal = BinlogGoal::default();
        loop {
            let status = self.next_status().await?;
            self.console.update(None, &status.describe_replication());
            if status.cutover.target_in_charge() {
                return Ok(status.subtask.position);
            }
            if status.subtask.state() != SubtaskState::Replicating {
                // The task may resume on another server, whose positions are unrelated.
                goal = BinlogGoal::default();
                continue;
            }
            match self.fetch_sync_status().await {
                Ok(Some(sync)) if goal.is_reached(&sync, Instant::now()) => return Ok(sync.syncer_binlog),
                Ok(_) => {}
                // The next poll waits for the masters, with a deadline.
                Err(failure) => self.console.update(None, &failure.text()),
            }
        }
    }

    /// Runs `query-status`, which makes the worker read the current end of the binlog.
    async fn fetch_sync_status(&mut self) -> Result<Option<SyncStatus>, Failure> {
        let (name, options) = (self.plan.task.clone(), self.options());
        let request = QueryStatusListRequest { name, sources: Vec::new() };
        let response =
            self.context.masters.call(request, options, async |mut c, r| c.query_status(r).await).await?;
        let mut subtasks = response.sources.into_iter().flat_map(|source| source.sub_task_status);
        Ok(subtasks.find_map(|subtask| match subtask.status? {
            sub_task_status::Status::Sync(sync) => Some(sync),
            _ => None,
        }))
    }
}

fn describe_load(load: &LoadStatus) -> (u64, String) {
    let unsigned = |number: i64| u64::try_from(number).unwrap_or(0);
    let (done, total) =
        load.tables.iter().fold((0, 0), |(done, total), t| (done + t.rows_done, total + t.rows_total));
    let finished = load.tables.iter().filter(|table| table.finished).count();
    let mut parts = vec![format!("{} rows/s", format_count(unsigned(load.rows_per_second)))];
    parts.extend(
        (load.eta_seconds > 0).then(|| format!("{} left", format_duration(unsigned(load.eta_seconds)))),
    );
    parts.push(format!("{finished}/{} tables, {} rows", load.tables.len(), format_count(unsigned(done))));
    let text = if !load.throttled.is_empty() {
        format!("paused while {}", load.throttled)
    } else if finished == load.tables.len() {
        "building indexes and statistics".to_owned()
    } else {
        parts.join(", ")
    };
    (percent_read(unsigned(done), unsigned(total)) as u64, text)
}

/// The number of a binlog file, and an offset in it.
type Position = (u64, u64);

/// Decides when a task has caught up. On a busy source, the task may never be `synced`.
#[derive(Default)]
struct BinlogGoal {
    /// The first reported end of the binlog, which may have been read before the wait began.
    first_end: Option<Position>,
    /// The first end that differs from it.
    goal: Option<Position>,
    at_end_since: Option<Instant>,
}

impl BinlogGoal {
    fn is_reached(&mut self, sync: &SyncStatus, now: Instant) -> bool {
        let Some((applied, end)) =
            parse_position(&sync.syncer_binlog).zip(parse_position(&sync.master_binlog))
        else {
            return sync.synced;
        };
        if *self.first_end.get_or_insert(end) != end {
            self.goal.get_or_insert(end);
        }
        self.at_end_since = (applied >= end).then(|| self.at_end_since.unwrap_or(now));
        sync.synced
            || self.goal.is_some_and(|goal| applied >= goal)
            || self.at_end_since.is_some_and(|since| now - since >= SYNCED_TIMEOUT)
    }
}

/// Parses `(binlog.000012, 4711)`.
fn parse_position(text: &str) -> Option<Position> {
    let (file, offset) = text.strip_suffix(')')?.rsplit_once(", ")?;
    Some((file.rsplit_once('.')?.1.parse().ok()?, offset.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_source_is_caught_up_at_an_end_that_was_read_during_the_wait() {
        let (mut goal, now) = (BinlogGoal::default(), Instant::now());
        let reached = [("9, 50", "9, 50"), ("9, 70", "10, 4"), ("9, 900", "10, 80"), ("10, 8", "10, 99")]
            .map(|(applied, end)| {
                let [syncer_binlog, master_binlog] =
                    [applied, end].map(|position| format!("(log.{position})"));
                goal.is_reached(&SyncStatus { syncer_binlog, master_binlog, ..Default::default() }, now)
            });
        assert_eq!(reached, [false, false, false, true]);
    }
}
