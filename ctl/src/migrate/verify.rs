//! Compares every row and object.

use std::time::Duration;

use super::migration::Migration;
use super::omissions::Omissions;
use crate::failure::Failure;
use crate::name_lists::join_few_names;
use crate::terminal::{Tone, pluralise};
use crate::view::render_diff;
use crate::{
    diff::{DiffClient, DiffDetail, DiffRate, DiffReport, DiffScope, format_report, waiting_reason},
    terminal::format_duration,
};
use dm_proto::pb::{DiffMode, DiffStage};
use serde_json::json;

impl Migration {
    /// Lists everything that the target does not have as the source has it.
    pub(super) fn print_omissions(&mut self) {
        let Omissions { replaced, tolerated } = std::mem::take(&mut self.omissions);
        let left_behind = [self.plan.excluded_objects.clone(), tolerated].concat();
        for (label, field, names) in [("Replaced", "replaced", replaced), ("Omitted", "omitted", left_behind)]
        {
            let text = if self.plan.args.switch.verbose { names.join(", ") } else { join_few_names(&names) };
            self.console.entry(Tone::Warning, label, &text);
            self.record(field, names.into());
        }
    }

    /// Runs a diff of the entire task, and prints its result.
    pub(super) async fn verify(&mut self) -> Result<DiffReport, Failure> {
        let scope = DiffScope { task: self.plan.task.clone(), ..Default::default() };
        let mut client = DiffClient::new(&self.context);
        let (id, age) = self.start_diff(&mut client, &scope).await?;
        self.wait_for_diff(id).await?;
        let mut report = client.wait(&scope, id).await?;
        self.record_output("diff", &format_report(&report, report.error().is_none(), "")?)?;

        for source in &mut report.response.sources {
            self.omissions.accept(source, self.plan.tolerates_objects());
        }

        if report.exit_code() == 0 {
            let rows = report.totals().rows as usize;
            let tables = report.response.tables.len();
            let mut text = format!("{} in {}", pluralise(rows, "row"), pluralise(tables, "table"));
            if let objects @ 1.. = report.object_totals().all {
                text += &format!(", and {}", pluralise(objects as usize, "other object"));
            }
            self.console.entry(Tone::Good, "Verified", &format!("{text}: all equal"));
            if let Some(age) = age {
                self.record("verificationAgeSeconds", json!(age.as_secs()));
                let age = format_duration(age.as_secs());
                self.console.detail(&format!("The results are from an earlier run, and were {age} old."));
            }
        } else {
            self.console.print_rendered(&format!("\n{}\n", render_diff(&report, "", &self.console.screen())));
            // A repair creates no table, and the checkpoint outlasts a DROP DATABASE on the target. If a table cannot
            // be repaired, explain how to start over.
            if report.different_tables() > report.repairable_tables().count() {
                self.console.entry(Tone::Strong, "Note", &self.start_over_advice());
            }
        }
        Ok(report)
    }

    /// Returns the ID of the diff to wait for, and its age if `--max-verification-age` has accepted an earlier diff.
    async fn start_diff(
        &mut self,
        client: &mut DiffClient,
        scope: &DiffScope,
    ) -> Result<(u64, Option<Duration>), Failure> {
        let last = client.fetch(scope, DiffDetail::Summary).await?;
        let is_complete = last.selected_tables.is_empty() && last.mode() == DiffMode::DiffCompare;
        let max_age = self.plan.args.large.max_verification_age;
        if let Some(max_age) = max_age
            && is_complete
            && last.id > 0
        {
            let status = self.next_status().await?;
            let age = Duration::from_millis(status.now_ms.saturating_sub(last.started_at_ms));
            let is_usable = match last.stage() {
                // A restarted worker reports even a finished diff as running until it has read the results, so a
                // running diff is accepted too.
                DiffStage::DiffRunning | DiffStage::DiffFinished if age <= max_age => {
                    self.wait_for_diff(last.id).await?;
                    self.is_still_equal(client.wait(scope, last.id).await?).await?
                }
                _ => false,
            };
            if is_usable {
                return Ok((last.id, Some(age)));
            }
        }

        // A task has one diff at a time, so a repair or a diff of selected tables has to end first.
        if last.stage() == DiffStage::DiffRunning && !is_complete {
            self.wait_for_diff(last.id).await?;
        }

        let mut started = client.start(scope, DiffMode::DiffCompare).await?;
        // An exit code or a switch must not rest on rows that an interrupted run has compared days ago, so replace a
        // diff that was already running with a new one.
        if started.attached && (self.plan.ends_by_itself() || max_age.is_some()) {
            client.stop(scope).await?;
            started = client.start(scope, DiffMode::DiffCompare).await?;
        }
        Ok((started.id, None))
    }

    /// Returns whether a diff has found no difference, and no table was created or put at risk since.
    async fn is_still_equal(&mut self, mut report: DiffReport) -> Result<bool, Failure> {
        for source in &mut report.response.sources {
            Omissions::default().accept(source, self.plan.tolerates_objects());
        }
        let tables = self.next_status().await?.subtask.verification;
        Ok(report.exit_code() == 0
            && tables.is_some_and(|tables| tables.never_verified + tables.outdated + tables.different == 0))
    }

    /// Returns a remedy for each kind of difference in `report`. A repair changes neither definitions nor objects.
    pub(super) fn difference_advice(&self, report: &DiffReport) -> String {
        let mut advice = Vec::new();
        if report.response.tables.iter().any(|table| !table.definition_differences.is_empty()) {
            advice.push("Fix the listed table definitions on the target.".to_owned());
        }
        if report.object_totals().different > 0 {
            advice
                .push("Fix the listed objects on the target, or name them in --exclude-objects.".to_owned());
        }
        if report.incomplete_tables() > 0 || report.object_totals().not_compared > 0 {
            advice.push("Fix the listed causes of the incomplete comparison.".to_owned());
        }

        let rows_differ = report.repairable_tables().next().is_some();
        let repair = format!("`{}` makes the rows equal", report.scope.task_command("--repair"));
        advice.push(match (rows_differ, self.plan.args.copy_only) {
            (true, true) => format!("Stop the writes on the source. {}", self.start_over_advice()),
            (false, true) if report.incomplete_tables() > 0 => {
                format!("If the source has changed, stop the writes there. {}", self.start_over_advice())
            }
            (false, true) => self.start_over_advice(),

            (true, false) => format!("{repair}."),
            (false, false) => "Run the same command again to repeat the verification.".to_owned(),
        });
        advice.join(" ")
    }

    async fn wait_for_diff(&mut self, id: u64) -> Result<(), Failure> {
        let mut rate = DiffRate::default();
        loop {
            let status = self.next_status().await?;
            match status.subtask.diff.filter(|diff| diff.id >= id) {
                _ if status.cutover.target_in_charge() => return Ok(()),
                Some(diff) if diff.id > id || diff.stage() != DiffStage::DiffRunning => return Ok(()),
                Some(diff) => match (waiting_reason(&diff), rate.describe(&[diff], DiffMode::DiffCompare)) {
                    (Some(reason), _) => self.console.update(None, &reason),
                    (None, (percent, text)) => self.console.update(Some(percent), &text),
                },
                None => self.console.update(None, "starting"),
            }
        }
    }
}
