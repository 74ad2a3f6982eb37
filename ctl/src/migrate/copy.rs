//! Waits until the task has copied the tables and applied the backlog of the binlog.

use super::migration::Migration;
use crate::diff::percent_read;
use crate::failure::Failure;
use crate::terminal::{Tone, format_count, format_duration};
use dm_proto::{
    error::Code,
    pb::{LoadStatus, QueryStatusListRequest, SubtaskState, SyncStatus, sub_task_status},
};
use std::time::Instant;

const SLOW_LINK_ADVICE: &str = "the copy is waiting for the network. To send fewer bytes, interrupt this command and run \
                                it again with --compress. The copy resumes.";

impl Migration {
    /// Shows the progress of the full load until it has finished.
    pub(super) async fn wait_for_copy(&mut self) -> Result<(), Failure> {
        let started = Instant::now();
        let mut was_loading = false;
        let mut has_advised_compression = false;
        loop {
            let status = self.next_status().await?;
            let subtask = &status.subtask;
            match (subtask.state(), &subtask.load) {
                (SubtaskState::Replicating | SubtaskState::Done | SubtaskState::Switched, _) => break,
                (SubtaskState::Loading, Some(load)) if !load.tables.is_empty() => {
                    was_loading = true;
                    if !load.slow_link.is_empty() && !has_advised_compression {
                        self.console.entry(Tone::Warning, "Slow link", SLOW_LINK_ADVICE);
                        has_advised_compression = true;
                    }
                    let (percent, text) = describe_load(load);
                    let stall =
                        status.findings.iter().find(|finding| finding.code == Code::NoProgress.number());
                    self.console.update(Some(percent), stall.map_or(&text, |finding| &finding.cause));
                }
                (state, _) => self.console.update(None, state.label()),
            }
        }

        let mut text = "all tables".to_owned();
        if was_loading {
            text += &format!(", in {}", format_duration(started.elapsed().as_secs().max(1)));
        }
        self.console.entry(Tone::Good, "Copied", &text);
        Ok(())
    }

    /// Waits until the worker reports that the target has every transaction that the source had committed when the wait
    /// began, and the views and routines. Returns the position up to which the binlog is applied.
    pub(super) async fn catch_up(&mut self) -> Result<String, Failure> {
        let mut first_poll = None;
        loop {
            match self.fetch_sync_status().await {
                Ok(Some(sync)) if sync.synced => return Ok(sync.syncer_binlog),
                Ok(_) => {}
                // Only show the error. `next_status` below waits for the masters, and fails after its own deadline.
                Err(failure) => self.console.update(None, &failure.text()),
            }

            let status = self.next_status().await?;
            let subtask = &status.subtask;
            if !subtask.unsynced_reason.is_empty() && subtask.lag_seconds == Some(0) {
                self.console.update(None, &subtask.unsynced_reason);
            } else {
                self.console.update(None, &status.describe_replication());
            }

            // A worker counts its polls of the source from its own start, so a lower number means that it has
            // restarted.
            let has_restarted = first_poll.is_some_and(|first| subtask.last_poll < first);
            if has_restarted || subtask.state() != SubtaskState::Replicating {
                first_poll = None;
            }
            if first_poll.is_none() && subtask.last_poll > 0 {
                first_poll = Some(subtask.last_poll);
            }

            // On a busy source, the task is never `synced`, so wait until it has caught up with a poll that began after
            // this wait. Poll `first + 1` may have begun earlier, so only a later poll counts.
            let has_caught_up = first_poll.is_some_and(|first| subtask.caught_up_poll > first + 1);
            if has_caught_up || status.cutover.target_in_charge() {
                return Ok(status.subtask.position);
            }
        }
    }

    /// Runs `query-status`, which makes the worker read the current end of the binlog.
    async fn fetch_sync_status(&mut self) -> Result<Option<SyncStatus>, Failure> {
        let request = QueryStatusListRequest { name: self.plan.task.clone(), sources: Vec::new() };
        let options = self.options();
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
    let done: i64 = load.tables.iter().map(|table| table.rows_done).sum();
    let total: i64 = load.tables.iter().map(|table| table.rows_total).sum();
    let finished = load.tables.iter().filter(|table| table.finished).count();
    let mut parts = vec![format!("{} rows/s", format_count(unsigned(load.rows_per_second)))];
    if load.eta_seconds > 0 {
        parts.push(format!("{} left", format_duration(unsigned(load.eta_seconds))));
    }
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
