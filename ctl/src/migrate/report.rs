//! Saves the report of a migration when the command ends.

use super::migration::Migration;
use crate::interrupts::Interrupts;
use crate::report::save_report;
use crate::terminal::{Line, Tone};
use serde_json::json;

impl Migration {
    /// Saves the report while the cluster still runs. A failure is printed, and does not change the exit code.
    pub(super) async fn save_report(&mut self) {
        let args = &self.plan.args.report;
        // Before a run has followed its task, the terminal has all that there is to say.
        let has_run_task = self.informed_leader.is_some() || self.has_succeeded;
        if args.no_report || (args.report.is_none() && !has_run_task) {
            return;
        }

        // The SQL that restores the servers' settings is in this directory, also if the user has not named it.
        if self.context.data_dir.is_none() {
            self.context.data_dir.clone_from(&self.data_dir);
        }
        let saving =
            save_report(&mut self.context, &self.plan.task, args.report.as_deref(), self.data_dir.as_deref());
        let interrupts = Interrupts::default();
        let saved = tokio::select! {
            saved = Box::pin(saving) => saved,
            _ = interrupts.wait_for_exit_signal() => return,
        };

        match saved {
            Ok(path) => {
                // The path is not wrapped, so that it can be copied.
                let label = Line::styled(Tone::Strong, "Report    ");
                self.console.print(&[label.with_span(Tone::Plain, path.to_string_lossy())]);
                self.record("report", json!(path.to_string_lossy()));
            }
            Err(failure) => {
                self.console.entry(Tone::Warning, "Report", &format!("was not saved: {}", failure.text()));
            }
        }
    }
}
