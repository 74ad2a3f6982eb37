//! Polls the state of the task, prints new problems, and decides whether to keep waiting.

use super::migration::{Migration, require_success};
use crate::commands::fetch_overview;
use crate::cutover::CutoverClient;
use crate::failure::Failure;
use crate::terminal::{Tone, format_count, format_duration};
use crate::view::render_finding;
use dm_proto::FindingKind;
use dm_proto::error::Code;
use dm_proto::pb::{Cutover, Finding, GetOverviewResponse, Severity, SubtaskState, SubtaskView};
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// Younger findings are not printed, because a restart causes some for a moment.
const MIN_FINDING_AGE_MS: u64 = 3000;

/// The state of the direction that replicates: the task, or its reverse task after a switch.
#[derive(Default)]
pub(super) struct TaskStatus {
    pub subtask: SubtaskView,
    pub findings: Vec<Finding>,
    pub cutover: Cutover,
    pub now_ms: u64,
}

impl TaskStatus {
    /// Returns true if the task is copying or replicating, or has finished.
    pub(super) fn is_working(&self) -> bool {
        use SubtaskState::{Done, Loading, Replicating, Switched};
        matches!(self.subtask.state(), Loading | Replicating | Done | Switched)
    }

    pub(super) fn has_error(&self, code: Code) -> bool {
        self.findings.iter().any(|finding| finding.code == code.number())
    }

    /// Describes the lag and the rate, or else the state.
    pub(super) fn describe_replication(&self) -> String {
        let subtask = &self.subtask;
        if subtask.state() != SubtaskState::Replicating {
            return subtask.state().label().to_owned();
        }

        match subtask.lag_seconds {
            Some(_) if self.has_error(Code::ForeignWrite) => "the idle side has writes of its own".to_owned(),
            Some(0) if self.has_error(Code::ServerNotPrimary) => {
                "the lag behind the primary is unknown".to_owned()
            }
            Some(lag) => {
                format!("{} behind, {} rows/s", format_duration(lag), format_count(subtask.rows_per_second))
            }
            None => subtask.state().label().to_owned(),
        }
    }
}

impl Migration {
    /// Waits for the next poll and returns the status. Fails if the task is stopped and nobody is expected to repair
    /// it.
    pub(super) async fn next_status(&mut self) -> Result<TaskStatus, Failure> {
        let status = self.poll().await?;
        let state = status.subtask.state();
        if status.is_working() {
            self.stalled_since = None;
        } else if self.stalled_since.is_none() {
            self.stalled_since = Some(Instant::now());
        }

        let has_timed_out =
            self.stalled_since.is_some_and(|since| since.elapsed() >= self.context.rpc_timeout);
        let gives_up = self.is_unattended()
            && !status.has_error(Code::ForeignWrite)
            && (state == SubtaskState::Failed || has_timed_out);
        self.print_new_findings(&status, gives_up);
        if !gives_up {
            return Ok(status);
        }

        let message = format!("task {} cannot continue: its state is \"{}\"", self.plan.task, state.label());
        let mut error = Code::MigrationStopped.error(message);
        if let Some(finding) = status.findings.first() {
            error = error.with_cause(&finding.cause);
        }
        Err(error.into())
    }

    fn is_unattended(&self) -> bool {
        let args = &self.plan.args;
        !self.has_succeeded
            && (args.once || args.copy_only || (args.switch.cutover && !std::io::stdin().is_terminal()))
    }

    /// Waits until a worker has tried to run the task, for at most [`POLL_TIMEOUT`].
    pub(super) async fn wait_for_first_report(&mut self) -> Result<TaskStatus, Failure> {
        use SubtaskState::{NoWorker, Starting, StateUnknown};
        let started = Instant::now();
        loop {
            let status = self.poll().await?;
            if !matches!(status.subtask.state(), StateUnknown | NoWorker | Starting)
                || started.elapsed() > POLL_TIMEOUT
            {
                return Ok(status);
            }
        }
    }

    async fn poll(&mut self) -> Result<TaskStatus, Failure> {
        tokio::time::sleep(POLL_INTERVAL).await;
        let mut overview = self.fetch_overview(&self.plan.task.clone()).await?;
        require_success(overview.result, &overview.msg, &[])?;
        self.inform_new_leader(&overview).await;

        let cutover = overview.cutovers.pop().unwrap_or_default();
        if cutover.target_in_charge()
            && let Some(reverse) = cutover.reverse_tasks.first()
        {
            // The switch names the reverse task before it creates that task, so the request may not find it yet.
            let mut reverse = self.fetch_overview(reverse).await?;
            if reverse.result {
                // The findings about the idle side belong to the original task, so carry them over to the reverse task.
                overview.findings.retain(|finding| {
                    matches!(finding.kind(), Some(FindingKind::ForeignWrite | FindingKind::CutoverStalled))
                        && !reverse.findings.contains(finding)
                });
                reverse.findings.append(&mut overview.findings);
                overview = reverse;
            }
        }

        let subtask = overview.subtasks.pop().unwrap_or_default();
        Ok(TaskStatus { subtask, findings: overview.findings, cutover, now_ms: overview.now_ms })
    }

    /// Tells each new leader the options of the switch, which the web page needs.
    async fn inform_new_leader(&mut self, overview: &GetOverviewResponse) {
        let term = overview
            .masters
            .iter()
            .find(|master| master.name == overview.leader)
            .map_or(0, |master| master.term);
        let leader = Some((overview.leader.clone(), term));
        if self.informed_leader == leader {
            return;
        }
        self.informed_leader = leader;

        let options = self.plan.switch_options();
        if options != Default::default()
            && let Err(failure) =
                Box::pin(CutoverClient::new(&self.context, self.plan.task.clone()).propose(options)).await
        {
            let text = format!("the page does not know the flags of the switch: {}", failure.text());
            self.console.entry(Tone::Warning, "Warning", &text);
        }
    }

    /// Fetches the overview of `task`, and waits for a leader for at most `--rpc-timeout`.
    async fn fetch_overview(&mut self, task: &str) -> Result<GetOverviewResponse, Failure> {
        let started = Instant::now();
        loop {
            let failure = match fetch_overview(&mut self.context.masters, task, &[], POLL_TIMEOUT).await {
                Ok(overview) => {
                    let overview = overview.unwrap_or_default();
                    self.context
                        .masters
                        .add_addresses(overview.masters.iter().map(|master| master.address.clone()));
                    return Ok(overview);
                }
                Err(failure) => failure,
            };

            if started.elapsed() >= self.context.rpc_timeout {
                return Err(failure);
            }
            self.console.update(None, &format!("waiting for the masters: {}", failure.text()));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Prints each finding once for as long as it lasts.
    pub(super) fn print_new_findings(&mut self, status: &TaskStatus, immediately: bool) {
        let mut current = BTreeSet::new();
        for finding in &status.findings {
            // The progress line already shows the lag and the stage of a cutover, and the summary has the tolerated
            // objects.
            let is_routine = finding.severity() == Severity::Notice
                || matches!(finding.kind(), Some(FindingKind::Lag | FindingKind::Cutover))
                || (finding.code == Code::ObjectNotMigrated.number() && self.plan.tolerates_objects());
            let key = format!("{} {} {} {}", finding.kind, finding.code, finding.place, finding.member);
            if !self.shown_findings.contains(&key) {
                let is_due = immediately || finding.since_ms + MIN_FINDING_AGE_MS <= status.now_ms;
                if is_routine || !is_due {
                    continue;
                }
                let finding = &Finding {
                    advice: self.context.wording.apply(&finding.advice),
                    cause: self.context.wording.apply(&finding.cause),
                    ..finding.clone()
                };
                self.console.print(&render_finding(finding, status.now_ms, &self.console.screen()));
                if finding.kind() == Some(FindingKind::TaskError) {
                    self.console.detail(
                        "If you need the task file, run this `dmctl migrate` command with --print-config DIR.",
                    );
                }
            }
            current.insert(key);
        }
        self.shown_findings = current;
    }
}
