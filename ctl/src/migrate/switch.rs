//! Runs the cutover of `migrate --cutover`, and settles a switch that was interrupted.

use super::follow::Readiness;
use super::migration::Migration;
use crate::commands::run_cutover;
use crate::context::discard_typed_input;
use crate::cutover::{CutoverClient, CutoverUpdate, switch_error};
use crate::failure::Failure;
use crate::terminal::Tone;
use crate::view::cutover::{render_outcome, render_update, summarise};
use crate::wording::Wording;
use dm_proto::error::Code;
use dm_proto::error_text::has_code;
use dm_proto::pb::{Cutover, CutoverStage};

/// Returns true if the task no longer replicates from the source after the settled `cutover`.
pub(super) fn has_left_the_source(cutover: &Cutover) -> bool {
    cutover.target_in_charge() || cutover.stage() == CutoverStage::CutoverFinished
}

impl Migration {
    /// Moves the application's writes to the target. `last_switch` is the ID of the latest switch that this run knows.
    pub(super) async fn switch(&mut self, mut last_switch: u64) -> Result<(), Failure> {
        let outcome = loop {
            self.console.print_rendered("");
            let args = self.plan.args.switch.for_task(&self.plan.task);
            let run = Box::pin(run_cutover(&mut self.context, args, Vec::new())).await;
            if run.has_followed_switch {
                break run.output;
            }

            let Some(cutover) = self.follow_other_switch(last_switch).await? else { break run.output };
            if has_left_the_source(&cutover) {
                return self.continue_after_switch(&cutover).await;
            }

            // The other switch was undone, so ask again. A late answer to the first question must not count.
            last_switch = cutover.id;
            discard_typed_input()?;
        };

        if let Ok(stdout) | Err(Failure::Report { stdout, .. }) = &outcome {
            self.record_output("cutover", stdout)?;
        }
        if let Err(Failure::Report { error: Some(error), .. }) = outcome {
            return Err(Failure::message(error));
        }
        outcome?;

        self.print_omissions();
        let cutover = self.fetch_cutover().await?;
        self.continue_after_switch(&cutover).await
    }

    /// Follows a switch that another client has started after `last_switch`, and returns it when it is settled. That
    /// switch makes the steps of this run fail, but an exit would end its way back together with the private cluster.
    pub(super) async fn follow_other_switch(&mut self, last_switch: u64) -> Result<Option<Cutover>, Failure> {
        let cutover = self.fetch_cutover().await?;
        if cutover.id <= last_switch {
            return Ok(None);
        }

        self.console.entry(
            Tone::Strong,
            "Cutover",
            "Another client, such as the web page, has started a switch.",
        );
        let settled = self.phase("Switching", async |m| m.follow_switch(&cutover).await).await?;
        Ok(Some(settled))
    }

    /// Keeps running if the reverse task or the user needs the private cluster.
    pub(super) async fn continue_after_switch(&mut self, cutover: &Cutover) -> Result<(), Failure> {
        let is_complete = cutover.target_in_charge() && switch_error(cutover).is_none();
        if self.plan.ends_by_itself() && !(self.plan.args.switch.cutover && is_complete) {
            return Err(self.switched_error(cutover));
        }

        self.has_succeeded = true;
        let runs_reverse_task = self.data_dir.is_some() && !cutover.reverse_tasks.is_empty();
        if runs_reverse_task {
            self.console.entry(
                Tone::Strong,
                "Way back",
                "The source follows the target only while this command runs.",
            );
        }

        if self.plan.args.once || (self.plan.args.switch.cutover && !runs_reverse_task) {
            return Ok(());
        }
        self.context.wording = Wording::Flags;
        self.follow(Readiness::new(None, self.plan.tolerates_objects())).await
    }

    pub(super) fn switched_error(&self, cutover: &Cutover) -> Failure {
        let task = &self.plan.task;
        let error =
            Code::TaskSwitched.error(format!("nothing was copied or verified. {}", summarise(task, cutover)));
        error.with_workaround("For a new migration, empty the target and choose another --name.").into()
    }

    /// Fetches the running or the last switch of the task, which need not exist.
    pub(super) async fn fetch_cutover(&mut self) -> Result<Cutover, Failure> {
        match CutoverClient::new(&self.context, self.plan.task.clone()).fetch().await {
            Err(failure) if has_code(&failure.text(), Code::TaskNotFound) => Ok(Cutover::default()),
            fetched => fetched,
        }
    }

    /// Waits until a switch that this run has not started is settled, and prints the outcome.
    pub(super) async fn follow_switch(&mut self, cutover: &Cutover) -> Result<Cutover, Failure> {
        self.print_switch(cutover, false).await
    }

    async fn print_switch(&mut self, cutover: &Cutover, undoes: bool) -> Result<Cutover, Failure> {
        let task = &self.plan.task;
        let console = &self.console;
        let mut client = CutoverClient::new(&self.context, task.clone());
        let show = |update: CutoverUpdate<'_>| {
            let is_old_event =
                matches!(update, CutoverUpdate::Event(event) if cutover.timeline.contains(event));
            if !is_old_event {
                console.print(&render_update(&update, task, &console.screen()));
            }
        };

        let settled = if undoes {
            Box::pin(client.settle(show)).await
        } else {
            Box::pin(client.follow(cutover.id, None, show)).await
        };
        console.print(&render_outcome(&client.report, &console.screen()));
        settled
    }

    /// Undoes or completes a running switch, because nothing would reopen a server after the private cluster has
    /// exited.
    pub(super) async fn settle_switch(&mut self) -> Result<(), Failure> {
        let cutover = self.fetch_cutover().await?;
        if cutover.stage().is_settled() {
            return Ok(());
        }
        self.console.entry(
            Tone::Warning,
            "Waiting",
            "until one side accepts writes, because a switch is running.",
        );
        self.print_switch(&cutover, true).await.map(drop)
    }
}
