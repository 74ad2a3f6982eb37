//! The order of the phases: check, copy, catch up, verify, and then switch or follow.

use super::follow::Readiness;
use super::migration::Migration;
use super::omissions::Omissions;
use super::server::Side;
use super::switch::has_left_the_source;
use crate::diff::DiffReport;
use crate::failure::Failure;
use crate::terminal::Tone;
use dm_proto::error::Code;
use dm_proto::pb::CfgType;

impl Migration {
    /// Runs the migration from wherever an earlier run has stopped.
    pub(super) async fn run(&mut self) -> Result<(), Failure> {
        if let Some(directory) = self.plan.args.print_config.clone() {
            return self.print_config(directory.as_deref()).await;
        }

        let stored = self.stored_file(CfgType::TaskType, self.plan.task.clone()).await?;
        self.adopt_databases(stored.as_deref())?;
        let cutover = self.fetch_cutover().await?;
        let previous_source = match &stored {
            Some(stored) => self.adopt_source(stored).await?,
            None => None,
        };

        // An interrupted switch comes first: the application may be locked out, and a server may be unreachable.
        if !cutover.stage().is_settled() || cutover.target_in_charge() {
            let previous_target = match &stored {
                Some(stored) => self.previous_target(stored)?,
                None => None,
            };
            for (side, previous) in [(Side::Source, &previous_source), (Side::Target, &previous_target)] {
                if let Some(previous) = previous {
                    return Err(self.other_server_error(
                        side,
                        previous,
                        "the task is switched or being switched",
                    ));
                }
            }
            match &stored {
                Some(stored) if !self.plan.args.dry_run => {
                    self.check_same_migration(stored)?;
                    Box::pin(self.store_logins_after_switch(stored)).await;
                }
                _ => return Err(self.switched_error(&cutover)),
            }

            self.print_access();
            let cutover = self.phase("Switching", async |m| m.follow_switch(&cutover).await).await?;
            if has_left_the_source(&cutover) {
                return self.continue_after_switch(&cutover).await;
            }
        }

        self.check_and_start(stored.as_deref(), previous_source.as_deref()).await?;
        if self.plan.args.dry_run {
            self.console.entry(
                Tone::Good,
                "Dry run",
                "Nothing blocks the copy. To start it, omit --dry-run.",
            );
            if self.plan.args.switch.cutover {
                self.console.detail(
                    "Nothing blocks the switch either. The application's SQL is tried after the copy.",
                );
            }
            return Ok(());
        }

        self.print_access();
        self.copy_and_verify(cutover.id).await
    }

    async fn check_and_start(
        &mut self,
        stored: Option<&str>,
        previous_source: Option<&str>,
    ) -> Result<(), Failure> {
        let source = self.phase("Checking", Self::probe_servers).await?;
        self.resolve_databases(&source)?;
        self.offer_copy().await?;
        if let Some(stored) = stored {
            self.check_same_migration(stored)?;
            if let Some(previous) = self.previous_target(stored)? {
                self.check_target_move(&previous).await?;
            }
        }
        if let Some(previous) = previous_source {
            self.check_source_move(previous).await?;
        }

        let start = async |m: &mut Self| match stored {
            _ if m.plan.args.dry_run => m.check(&source.databases, stored.is_none()).await,
            Some(stored) => m.resume(stored, &source.databases).await,
            None => {
                m.check(&source.databases, true).await?;
                m.start().await
            }
        };
        self.phase("Checking", start).await
    }

    async fn copy_and_catch_up(&mut self) -> Result<(), Failure> {
        if self.plan.backup_position().is_some() {
            self.console.entry(
                Tone::Good,
                "Adopted",
                "the restored tables. If rows differ or collide, check the backup's position first.",
            );
        } else {
            self.phase("Copying", Self::wait_for_copy).await?;
        }

        if !self.plan.args.copy_only {
            let position = self.phase("Following", Self::catch_up).await?;
            self.console.entry(Tone::Good, "Caught up", &format!("with the binlog at {position}"));
        }
        Ok(())
    }

    /// Runs the phases after the check. `last_switch` is the ID of the task's latest switch before them, or 0.
    async fn copy_and_verify(&mut self, mut last_switch: u64) -> Result<(), Failure> {
        let report = match self.copy_and_catch_up().await {
            Ok(()) => Ok(self.phase("Verifying", Self::verify).await),
            Err(failure) => Err(failure),
        };

        // The web page allows a switch as soon as the copy is complete.
        let awaits_switch = self.plan.args.switch.cutover || !self.plan.ends_by_itself();
        if awaits_switch
            && self.data_dir.is_some()
            && let Some(cutover) = self.follow_other_switch(last_switch).await?
        {
            if has_left_the_source(&cutover) {
                return self.continue_after_switch(&cutover).await;
            }
            last_switch = cutover.id;
        }

        let report = report?;
        self.has_verified.set();
        if !self.plan.ends_by_itself() {
            // A failed verification does not end the command. Replication has to continue, so that the user can repair
            // the target and compare again.
            if let Err(failure) = &report {
                self.console.entry(Tone::Bad, "Error", &failure.text());
            }
            self.print_omissions();
            return self.follow(Readiness::new(report.as_ref().ok(), self.plan.tolerates_objects())).await;
        }

        self.require_equal(&report?)?;
        if self.plan.args.switch.cutover {
            return self.switch(last_switch).await;
        }

        let mut text = "Later changes on the source are not copied.".to_owned();
        if !self.plan.args.copy_only {
            // The diff accepts changes that are still on their way to the target, so catch up once more.
            let position = self.phase("Following", Self::catch_up).await?;
            // Healing may have left one of those changes to the user, so verify again if a table is marked as
            // different.
            if self.next_status().await?.subtask.verification.is_some_and(|tables| tables.different > 0) {
                self.omissions = Omissions::default();
                let report = self.phase("Verifying", Self::verify).await?;
                self.require_equal(&report)?;
            }
            text = match self.data_dir {
                Some(_) => format!("at {position}. The same command applies later changes."),
                None => format!("The cluster keeps replicating until `dmctl stop-task {}`.", self.plan.task),
            };
        }

        self.require_usable_objects().await?;
        self.print_omissions();
        self.console.entry(Tone::Good, "Done", &text);
        Ok(())
    }

    /// Fails if an object is equal but cannot be used, for example because its definer is missing.
    async fn require_usable_objects(&mut self) -> Result<(), Failure> {
        let status = self.next_status().await?;
        self.print_new_findings(&status, true);
        if status.has_error(Code::ObjectNotMigrated) && !self.plan.tolerates_objects() {
            let message =
                format!("the rows of task {} are equal, but some objects are not usable", self.plan.task);
            return Err(Code::MigrationStopped.error(message).into());
        }
        Ok(())
    }

    fn require_equal(&self, report: &DiffReport) -> Result<(), Failure> {
        let task = &self.plan.task;
        let code = report.exit_code();
        let error = match code {
            0 => return Ok(()),
            1 => Code::TablesDiffer.error(format!("the target of task {task} differs from its source")),
            _ => Code::MigrationStopped.error(format!("task {task} could not be verified completely")),
        };
        let advice = self.difference_advice(report);
        let error = report.error().unwrap_or_else(|| error.with_workaround(advice));
        Err(Failure::Report { code, stdout: String::new(), error: Some(error.to_string()) })
    }
}
