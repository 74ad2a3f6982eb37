//! `diff --repair`: compares, asks for confirmation, and repairs the tables whose rows differ.

use super::{DiffCommand, Outcome};
use crate::context::{Context, shows_progress};
use crate::diff::{DiffDetail, DiffReport};
use crate::failure::Failure;
use crate::output::{with_interrupt_notice, write_stderr};
use crate::terminal::Screen;
use crate::view;
use dm_proto::pb::{DiffMode, DiffStage, GetDiffResponse};
use std::io::IsTerminal;

/// The masters' limit for the names in one request.
const MAX_NAMED_TABLES: usize = 1000;
/// The entry of a report for the tables that the source account cannot see.
const HIDDEN_TABLES: &str = "*.*";
const NOT_CONFIRMED: &str = "The repair was not confirmed, so nothing was changed.";
const NO_ANSWER: &str = "Standard input ended without an answer, so nothing was changed. Add --yes to repair \
                         without confirmation.";

impl DiffCommand {
    pub(super) async fn repair(
        &mut self,
        context: &mut Context,
        confirmed: bool,
    ) -> Result<Outcome, Failure> {
        let mut earlier = DiffReport::default();
        if let Some(running) = self.running_repair().await? {
            earlier = self.wait(running.id).await?;
            // The result of a narrower repair says nothing about the other tables, so they are still
            // compared.
            if self.covers_tables(&running) || !earlier.is_finished() {
                return Ok(Outcome::Compared(earlier, String::new()));
            }
        }

        let mut report = self.compare(DiffMode::DiffCompare).await?;
        let mut refusal = None;
        if report.is_finished() && report.error().is_none() && report.repairable_tables().next().is_some() {
            refusal = confirm_repair(context, &report, confirmed).await?;
            if refusal.is_none() {
                report = self.repair_tables(report).await?;
            }
        }

        report.add_repaired(&earlier);
        Ok(Outcome::Compared(report, refusal.unwrap_or_default().to_owned()))
    }

    /// Returns the repair that is running on all the requested sources, if any.
    async fn running_repair(&mut self) -> Result<Option<GetDiffResponse>, Failure> {
        // The masters reject a source that took no part in the last diff.
        let mut task = self.scope.clone();
        task.sources.clear();
        let last = self.client.fetch(&task, DiffDetail::Summary).await?;
        let is_repairing = last.stage() == DiffStage::DiffRunning && last.mode() == DiffMode::DiffRepair;
        Ok((is_repairing && self.covers_sources(&last)).then_some(last))
    }

    /// Returns true if `diff` includes all the requested tables.
    fn covers_tables(&self, diff: &GetDiffResponse) -> bool {
        let requested = &self.scope.tables;
        let selected = &diff.selected_tables;
        let is_subset = !requested.is_empty() && requested.iter().all(|table| selected.contains(table));
        selected.is_empty() || is_subset
    }

    async fn repair_tables(&mut self, comparison: DiffReport) -> Result<DiffReport, Failure> {
        let names: Vec<_> = comparison.repairable_tables().map(|table| table.table.clone()).collect();
        let repair = self.run_on_tables(names, DiffMode::DiffRepair).await?;
        let stored_exit_code = repair.exit_code();
        let report = comparison.merge(repair);
        if report.exit_code() <= stored_exit_code || report.unequal_tables().is_empty() {
            return Ok(report);
        }

        // The masters keep only the last diff, so `--status` would hide the tables that are still not equal.
        let mut remaining = self.run_on_tables(report.unequal_tables(), DiffMode::DiffCompare).await?;
        remaining.add_repaired(&report);
        remaining.response.set_mode(DiffMode::DiffRepair);
        Ok(report.merge(remaining))
    }

    /// Runs a diff of the tables with these `names`, or of the user's selection if the masters would reject them.
    async fn run_on_tables(&mut self, names: Vec<String>, mode: DiffMode) -> Result<DiffReport, Failure> {
        let are_accepted = names.len() <= MAX_NAMED_TABLES && !names.iter().any(|name| name == HIDDEN_TABLES);
        let scope = if are_accepted { self.scope.with_tables(names) } else { self.scope.clone() };
        let started = self.client.start(&scope, mode).await?;
        self.wait(started.id).await
    }
}

/// Shows the planned changes and, unless they are already `confirmed`, asks the user. Returns the message to
/// print if the repair must not run. The dialogue uses standard error, so that the output stays one document.
async fn confirm_repair(
    context: &mut Context,
    comparison: &DiffReport,
    confirmed: bool,
) -> Result<Option<&'static str>, Failure> {
    let is_terminal = std::io::stderr().is_terminal();
    if !confirmed || shows_progress(Some(context.output_or_auto())) {
        let screen = if is_terminal { Screen::detect() } else { Screen::PIPE };
        write_stderr(&format!("{}\n\n", view::render_repair_plan(comparison, &screen)));
    }

    if confirmed {
        return Ok(None);
    }
    Ok(match with_interrupt_notice(NOT_CONFIRMED, context.confirm("Repair the target?")).await? {
        Some(true) => None,
        Some(false) => Some(NOT_CONFIRMED),
        None => Some(NO_ANSWER),
    })
}
