//! Follows the binlog after the verification, and reports whether the target is ready for a switch.

use super::migration::Migration;
use super::omissions::Omissions;
use super::status::TaskStatus;
use crate::cutover::{CutoverClient, switch_command};
use crate::diff::DiffReport;
use crate::failure::Failure;
use crate::terminal::Tone;
use crate::view::cutover::{describe_switch, render_checklist, summarise};
use dm_proto::error::Code;
use dm_proto::pb::{
    Cutover, CutoverCheck, CutoverCheckState, CutoverOptions, CutoverStage, DiffProgress, DiffStage,
    Severity, SubtaskState,
};
use std::time::{Duration, Instant};

/// The checklist reads many catalogs, so its interval doubles up to the maximum while its result stays the same.
const MIN_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(300);

/// Whether the data on the target allows a switch.
#[derive(PartialEq, Eq)]
enum SwitchReadiness {
    Ready,
    NotReady(String),
}

/// The latest run of the cutover's checklist.
struct CheckedSwitch {
    blockers: Vec<String>,
    interval: Duration,
    due: Instant,
}

impl Migration {
    /// Keeps running until the cutover is finished.
    pub(super) async fn follow(&mut self, readiness: Readiness) -> Result<(), Failure> {
        let mut shown_switch = self.fetch_cutover().await?.id;
        let report_changes = async |m: &mut Self| m.report_changes(readiness, &mut shown_switch).await;
        let Err(failure) = self.phase("Following", report_changes).await;

        // The poll also fails when `cutover --finish` has removed the task, which is the normal end and no error.
        let cutover = self.fetch_cutover().await?;
        if !is_ending(&cutover) {
            return Err(failure);
        }

        // A script can switch and finish between two polls, so print a switch that has not been shown yet.
        if cutover.id > shown_switch {
            self.console.entry(Tone::Strong, "Cutover", &describe_switch(&cutover));
        }
        self.follow_switch(&cutover).await.map(drop)
    }

    /// Reports each change of the readiness, and the outcome of each switch whose ID is above `shown_switch`.
    async fn report_changes(
        &mut self,
        mut readiness: Readiness,
        shown_switch: &mut u64,
    ) -> Result<!, Failure> {
        let mut shown_verdict: Option<SwitchReadiness> = None;
        let mut checked: Option<CheckedSwitch> = None;
        loop {
            let status = self.next_status().await?;
            let cutover = &status.cutover;
            if !cutover.stage().is_settled() {
                self.console.update(None, &format!("the cutover is {}", cutover.stage().label()));
                continue;
            }

            if cutover.id > *shown_switch && !is_ending(cutover) {
                *shown_switch = cutover.id;
                shown_verdict = None;
                self.console.entry(Tone::Strong, "Cutover", &summarise(&self.plan.task, cutover));
            }

            // Each switch starts a task, so a starting task is expected and is not reported as "Not ready".
            if shown_verdict.is_none() && status.subtask.state() == SubtaskState::Starting {
                continue;
            }

            let obstacle = if cutover.target_in_charge() {
                None
            } else {
                readiness.obstacle(&status).or_else(|| self.replica_obstacle())
            };
            self.has_succeeded = !status.has_error(Code::ForeignWrite)
                && (obstacle.is_none() || obstacle == self.replica_obstacle());

            if !cutover.target_in_charge() {
                let verdict = obstacle.map_or(SwitchReadiness::Ready, SwitchReadiness::NotReady);
                let is_ready = verdict == SwitchReadiness::Ready;
                if shown_verdict.as_ref() != Some(&verdict) {
                    self.print_new_findings(&status, !is_ready);
                    if let SwitchReadiness::NotReady(obstacle) = &verdict {
                        self.console.entry(Tone::Warning, "Not ready", &format!("because {obstacle}."));
                    }
                    shown_verdict = Some(verdict);
                    checked = None;
                }
                if is_ready && checked.as_ref().is_none_or(|checked| checked.due <= Instant::now()) {
                    checked = self.check_switch(checked, *shown_switch).await?;
                }
            }

            self.console
                .update(None, &format!("task {}, {}", status.subtask.task, status.describe_replication()));
        }
    }

    /// Runs the checklist, and reports its result if that differs from the `previous` result.
    async fn check_switch(
        &mut self,
        previous: Option<CheckedSwitch>,
        last_switch: u64,
    ) -> Result<Option<CheckedSwitch>, Failure> {
        let mut client = CutoverClient::new(&self.context, self.plan.task.clone());
        let mut checks = match Box::pin(client.check(&self.plan.switch_options())).await {
            Ok(plan) => plan.checks,
            Err(failure) => vec![CutoverCheck::blocker("task", failure.text(), "")],
        };
        // A switch from another terminal changes the servers while the checklist runs, so discard the result then.
        if self.fetch_cutover().await?.id != last_switch {
            return Ok(previous);
        }

        // Without `--reverse`, the checklist warns about the way back only if the task can have none.
        let options = self.plan.switch_options();
        let lacks_way_back = |check: &CutoverCheck| {
            check.name == "reverse" && check.state() != CutoverCheckState::CutoverCheckPassed
        };
        let reverse = options.reverse || !checks.iter().any(lacks_way_back);

        checks.retain(|check| {
            self.plan.args.switch.verbose
                || check.is_consequence
                || check.state() != CutoverCheckState::CutoverCheckPassed
        });
        // The messages contain numbers that keep changing, such as the lag, so they are compared without their digits.
        let blockers = Vec::from_iter(
            checks
                .iter()
                .filter(|check| check.is_blocker())
                .map(|check| check.message.replace(char::is_numeric, "")),
        );

        let interval = match previous {
            Some(previous) if previous.blockers == blockers => MAX_CHECK_INTERVAL.min(previous.interval * 2),
            _ => {
                checks
                    .retain(|check| check.is_blocker() || self.shown_warnings.insert(check.message.clone()));
                self.report_readiness(&checks, &CutoverOptions { reverse, ..options });
                if blockers.is_empty() { MAX_CHECK_INTERVAL } else { MIN_CHECK_INTERVAL }
            }
        };
        Ok(Some(CheckedSwitch { blockers, interval, due: Instant::now() + interval }))
    }

    fn report_readiness(&self, checks: &[CutoverCheck], advised: &CutoverOptions) {
        let task = &self.plan.task;
        let lines = render_checklist(checks, self.plan.args.switch.verbose, &self.console.screen());
        if checks.iter().any(CutoverCheck::is_blocker) {
            self.console.entry(
                Tone::Warning,
                "Not ready",
                "The data is equal and keeps following the source, but the switch needs more:",
            );
            return self.console.print(&lines);
        }

        self.console.print(&lines);
        self.console.entry(
            Tone::Good,
            "Ready",
            "The target is ready to switch, and keeps following the source.",
        );
        self.console.command(&format!("{} --dry-run", switch_command(task, advised)));
        self.console.command(&format!("dmctl diff {task}"));
    }
}

fn is_ending(cutover: &Cutover) -> bool {
    matches!(cutover.stage(), CutoverStage::CutoverFinishing | CutoverStage::CutoverFinished)
}

/// Combines the results of successive diffs. The stored states of the tables are not enough, because they cover neither
/// objects nor a diff that could not compare a table again.
#[derive(Default)]
pub(super) struct Readiness {
    has_compared_tables: bool,
    has_unequal_objects: bool,
    tolerates_objects: bool,
}

impl Readiness {
    /// Starts from the result of the migration's own verification, if it has one.
    pub(super) fn new(report: Option<&DiffReport>, tolerates_objects: bool) -> Self {
        let mut readiness = Self { tolerates_objects, ..Self::default() };
        for diff in report.iter().flat_map(|report| &report.response.sources) {
            readiness.record(diff);
        }
        readiness
    }

    fn record(&mut self, diff: &DiffProgress) {
        if diff.stage() == DiffStage::DiffFinished {
            self.has_compared_tables = diff.tables_not_compared == 0;
            // A diff of selected tables compares no objects, so it leaves the previous result for the objects in place.
            if diff.objects > 0 {
                let mut diff = diff.clone();
                Omissions::default().accept(&mut diff, self.tolerates_objects);
                self.has_unequal_objects = diff.objects_different + diff.objects_not_compared > 0;
            }
        }
    }

    /// Returns why the target is not ready for a switch, or `None` if it is.
    fn obstacle(&mut self, status: &TaskStatus) -> Option<String> {
        let subtask = &status.subtask;
        let task = &subtask.task;
        if let Some(diff) = &subtask.diff {
            self.record(diff);
        }

        let tables = match &subtask.verification {
            Some(tables) if status.is_working() || subtask.is_healing() => tables,
            _ => return Some(format!("the state of task {task} is \"{}\"", subtask.state().label())),
        };

        if let Some(finding) =
            status.findings.iter().find(|finding| finding.code == Code::ServerNotPrimary.number())
        {
            Some(finding.cause.clone())
        } else if tables.with_equal_rows > 0 {
            Some(format!("table definitions differ. Fix them on the target, then run `dmctl diff {task}`"))
        } else if tables.different > 0 {
            Some(format!("tables differ. Run `dmctl diff {task} --repair`"))
        } else if tables.healing > 0 {
            Some("the task is verifying changed tables. No action is needed".to_owned())
        } else if tables.outdated + tables.never_verified > 0 || !self.has_compared_tables {
            Some(format!("some tables are not verified. Run `dmctl diff {task}`"))
        } else if self.has_unequal_objects
            || (status.has_error(Code::ObjectNotMigrated) && !self.tolerates_objects)
        {
            Some(format!("some objects are not migrated. Fix the cause, then run `dmctl diff {task}`"))
        } else {
            let critical = status.findings.iter().find(|finding| finding.severity() == Severity::Critical);
            critical.map(|finding| finding.summary.clone())
        }
    }
}
