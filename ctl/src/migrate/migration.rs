//! The state that the phases of a migration share, and the requests that several of them send.

use super::console::Console;
use super::notifications::VerifiedFlag;
use super::omissions::Omissions;
use super::plan::Plan;
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::terminal::Tone;
use dm_proto::error::{Code, shell_word};
use dm_proto::error_text::has_code;
use dm_proto::pb::{CfgType, CommonWorkerResponse, GetCfgRequest};
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// One run of `dmctl migrate` with its connection to the masters.
pub(super) struct Migration {
    pub plan: Plan,
    pub context: Context,
    pub console: Console,
    /// The directory of the private cluster, or `None` on the user's cluster.
    pub data_dir: Option<PathBuf>,
    /// The fields of the document for `--output json`, or `None` without that flag.
    pub json: Option<Map<String, Value>>,
    /// The command has reached its goal, and only keeps replicating.
    pub has_succeeded: bool,
    pub has_verified: VerifiedFlag,
    /// The keys of the current findings that are already printed.
    pub shown_findings: BTreeSet<String>,
    /// The time since which the task has been unable to run.
    pub stalled_since: Option<Instant>,
    /// The name and the term of the last leader that has been told the options of the switch.
    pub informed_leader: Option<(String, u64)>,
    /// The lines of the switch's checklist that are printed already, except for blockers.
    pub shown_warnings: BTreeSet<String>,
    pub omissions: Omissions,
}

impl Migration {
    /// Runs `work` while the progress of a phase is shown.
    pub(super) async fn phase<T>(&mut self, name: &'static str, work: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let progress = self.console.begin(name);
        let visible = self.console.is_animated();
        progress.show_during(visible, Box::pin(work(self))).await
    }

    pub(super) fn options(&self) -> CallOptions {
        CallOptions { timeout: Some(self.context.rpc_timeout), ..Default::default() }
    }

    /// Adds a field to the JSON document.
    pub(super) fn record(&mut self, field: &str, value: Value) {
        if let Some(json) = &mut self.json {
            json.insert(field.to_owned(), value);
        }
    }

    /// Adds the JSON output of another command to the document.
    pub(super) fn record_output(&mut self, field: &str, output: &str) -> Result<(), Failure> {
        if self.json.is_some() {
            self.record(field, serde_json::from_str(output).map_err(Failure::message)?);
        }
        Ok(())
    }

    /// Fetches a source or task file without its secrets. Returns `None` if it does not exist.
    pub(super) async fn stored_file(
        &mut self,
        kind: CfgType,
        name: String,
    ) -> Result<Option<String>, Failure> {
        let request = GetCfgRequest { r#type: kind.into(), name };
        let options = self.options();
        let response =
            self.context.masters.call(request, options, async |mut c, r| c.get_cfg(r).await).await?;
        if [Code::TaskNotFound, Code::SourceNotFound].into_iter().any(|code| has_code(&response.msg, code)) {
            return Ok(None);
        }
        require_success(response.result, &response.msg, &[])?;
        Ok(Some(response.cfg))
    }

    /// Calls [`Self::print_data_dir`] if this run has followed the task, and may therefore have given advice.
    pub(super) fn print_access_after_exit(&self) {
        if self.informed_leader.is_some() {
            self.print_data_dir();
        }
    }

    /// Prints the `export DM_DATA_DIR` command that the advised commands need, unless this terminal has already set
    /// the variable to the migration's directory.
    pub(super) fn print_data_dir(&self) {
        let exported = std::env::var_os("DM_DATA_DIR").and_then(|path| std::path::absolute(path).ok());
        if let Some(directory) = &self.data_dir
            && exported != self.data_dir
        {
            self.console.entry(Tone::Strong, "Next", "Other dmctl commands find this migration after:");
            self.console.command(&export_command(directory));
        }
    }

    /// Prints how other commands and a browser reach this migration.
    pub(super) fn print_access(&self) {
        let console = &self.console;
        let masters = &self.context.masters;
        console.entry(
            Tone::Strong,
            "Watch",
            &format!("{}/dashboard/, or in another terminal:", masters.url()),
        );
        console.command(&match &self.data_dir {
            Some(directory) => export_command(directory),
            None => format!("export DM_MASTER_ADDR={}", shell_word(&masters.addresses().join(","))),
        });
        console.command("dmctl top");
        if self.data_dir.is_some() {
            console.detail("To make changes on the page, log in with the password in $DM_DATA_DIR/token.");
        }
    }
}

/// Converts a response into an error unless it has succeeded for all its `sources`.
pub(super) fn require_success(
    result: bool,
    message: &str,
    sources: &[CommonWorkerResponse],
) -> Result<(), Failure> {
    match sources.iter().find(|source| !source.result) {
        Some(source) => Err(Failure::message(&source.msg)),
        None if result => Ok(()),
        None => Err(Failure::message(message)),
    }
}

fn export_command(directory: &Path) -> String {
    format!("export DM_DATA_DIR={}", shell_word(&directory.to_string_lossy()))
}
