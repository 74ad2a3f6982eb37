//! `diff`: compares every row of a task, and repairs the target on request.

mod repair;
mod repaired_rows;

use super::overview::fetch_overview;
use crate::args::DiffArgs;
use crate::context::Context;
use crate::diff::{DiffClient, DiffDetail, DiffReport, DiffScope, ScriptFile, format_report};
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::output::with_interrupt_notice;
use crate::terminal::{Screen, escape_controls};
use crate::view;
use dm_proto::error::{Code, shell_word};
use dm_proto::pb::{DiffMode, DiffStage, GetDiffResponse};
use std::path::Path;

/// The outcome of `dmctl diff`.
enum Outcome {
    /// The report determines the exit code. The message may be empty.
    Compared(DiffReport, String),
    /// The command has no result of a diff to show, as after `--detach` or `--stop`.
    Done(DiffReport, String),
}

/// One invocation of the command.
struct DiffCommand {
    client: DiffClient,
    scope: DiffScope,
    /// The sources that `scope` selects, by name.
    sources: Vec<String>,
    /// The flags with which the user can attach again.
    attach_flags: String,
}

/// Runs the command. Any exit code but 0 is returned as a failure that carries the output.
pub(super) async fn run_diff(
    context: &mut Context,
    args: DiffArgs,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let scope =
        DiffScope { task: resolve_task_name(args.task.clone()), sources, tables: args.tables.clone() };
    if args.show_repairs {
        return Box::pin(repaired_rows::show_repaired_rows(context, &args, scope)).await;
    }

    let outcome = Box::pin(run_action(context, &args, scope.clone())).await;
    let (code, error) = match &outcome {
        Ok(Outcome::Compared(report, _)) => (report.exit_code(), report.error().map(|e| e.to_string())),
        Ok(Outcome::Done(..)) => (0, None),
        Err(failure) => (2, Some(failure.text())),
    };

    let text = if context.output_or_auto().is_table() {
        match outcome? {
            Outcome::Compared(report, message) => view::render_diff(&report, &message, &Screen::detect()),
            Outcome::Done(_, message) => escape_controls(&message),
        }
    } else {
        match outcome {
            Ok(Outcome::Compared(report, message) | Outcome::Done(report, message)) => {
                format_report(&report, error.is_none(), error.as_ref().unwrap_or(&message))?
            }
            Err(failure) => {
                format_report(&DiffReport { scope, ..Default::default() }, false, &failure.text())?
            }
        }
    };
    let stdout = text + "\n";

    if code == 0 { Ok(stdout) } else { Err(Failure::Report { code, stdout, error }) }
}

async fn run_action(context: &mut Context, args: &DiffArgs, scope: DiffScope) -> Result<Outcome, Failure> {
    if args.repair && args.detach && !args.yes {
        let error = Code::DiffRejected.error("a detached repair cannot ask for confirmation");
        let advice = format!("Omit --detach, or run `{}`.", scope.command("--repair --yes --detach"));
        return Err(error.with_workaround(advice).into());
    }

    let mut command = DiffCommand::new(context, args, scope).await?;
    match &args.fix_sql {
        Some(path) => command.write_script(path).await,
        None if args.status => command.show_status().await,
        None if args.acknowledge => command.acknowledge().await,
        None if args.stop => command.stop().await,
        None if args.detach && args.repair => command.detach(DiffMode::DiffRepair).await,
        None if args.detach => command.detach(DiffMode::DiffCompare).await,
        None if args.repair => Box::pin(command.repair(context, args.yes)).await,
        None => Ok(Outcome::Compared(command.compare(DiffMode::DiffCompare).await?, String::new())),
    }
}

impl DiffCommand {
    async fn new(context: &mut Context, args: &DiffArgs, scope: DiffScope) -> Result<Self, Failure> {
        // If the task or a source is unknown, the overview is empty, and the next request reports the error.
        let overview = fetch_overview(&mut context.masters, &scope.task, &scope.sources, context.rpc_timeout);
        let overview = overview.await?.unwrap_or_default();
        // The only master that the user has specified may fail during a long diff.
        context.masters.add_addresses(overview.masters.into_iter().map(|master| master.address));
        let sources = overview.subtasks.into_iter().map(|subtask| subtask.source).collect();

        let attach_flags = match &args.fix_sql {
            Some(path) => format!("--fix-sql {}", shell_word(&path.to_string_lossy())),
            None if args.repair => "--repair".to_owned(),
            None => String::new(),
        };
        Ok(Self { client: DiffClient::new(context), scope, sources, attach_flags })
    }

    async fn compare(&mut self, mode: DiffMode) -> Result<DiffReport, Failure> {
        let started = self.client.start(&self.scope, mode).await?;
        self.wait(started.id).await
    }

    async fn wait(&mut self, id: u64) -> Result<DiffReport, Failure> {
        let notice = format!("Detached. The diff continues in the cluster.\n{}", self.follow_up_commands());
        with_interrupt_notice(&notice, Box::pin(self.client.wait(&self.scope, id))).await
    }

    fn follow_up_commands(&self) -> String {
        let attach = self.scope.command(&self.attach_flags);
        let [status, stop] = ["--status", "--stop"].map(|flag| self.scope.task_command(flag));
        format!("  attach:  {attach}\n  result:  {status}\n  stop:    {stop}")
    }

    async fn detach(&mut self, mode: DiffMode) -> Result<Outcome, Failure> {
        let started = self.client.start(&self.scope, mode).await?;
        let verb = if started.attached { "is already running" } else { "has started" };
        let message = format!("The diff of task {} {verb}.\n{}", self.scope.task, self.follow_up_commands());
        let response = GetDiffResponse {
            id: started.id,
            mode: mode.into(),
            stage: DiffStage::DiffRunning.into(),
            ..Default::default()
        };
        Ok(Outcome::Done(DiffReport { scope: self.scope.clone(), response }, message))
    }

    async fn stop(&mut self) -> Result<Outcome, Failure> {
        let stopped = self.client.stop(&self.scope).await?;
        let response = self.client.fetch(&self.scope, DiffDetail::Summary).await?;
        let message = match response.stage() {
            _ if !stopped.msg.is_empty() => stopped.msg,
            DiffStage::DiffStopped | DiffStage::DiffRunning => {
                format!("Stopped the diff of task {}.", self.scope.task)
            }
            _ => format!("Task {} has no running diff.", self.scope.task),
        };
        Ok(Outcome::Done(DiffReport::new(&self.scope, response), message))
    }

    async fn acknowledge(&mut self) -> Result<Outcome, Failure> {
        let message = self.client.acknowledge(&self.scope).await?.msg;
        Ok(Outcome::Done(DiffReport { scope: self.scope.clone(), ..DiffReport::default() }, message))
    }

    async fn show_status(&mut self) -> Result<Outcome, Failure> {
        let response = self.client.fetch(&self.scope, DiffDetail::TablesAndRows).await?;
        let mut report = DiffReport::new(&self.scope, response);
        if !self.covers_sources(&report.response) {
            report.scope.sources = report.response.sources.iter().map(|s| s.source.clone()).collect();
        }
        let message = report.response.msg.clone();
        Ok(Outcome::Compared(report, message))
    }

    /// Returns true if every requested source takes part in `diff`.
    fn covers_sources(&self, diff: &GetDiffResponse) -> bool {
        self.sources.iter().all(|name| diff.sources.iter().any(|progress| progress.source == *name))
    }

    async fn write_script(&mut self, path: &Path) -> Result<Outcome, Failure> {
        let script = ScriptFile::check(path)?;
        let report = self.compare(DiffMode::DiffFixSql).await?;
        let not_written = format!("{} was not written.", path.display());
        if !report.is_finished() || report.error().is_some() {
            return Ok(Outcome::Compared(report, not_written));
        }

        with_interrupt_notice(&not_written, Box::pin(script.write(&mut self.client, &report))).await?;
        let advice = match report.repairable_tables().next() {
            Some(_) => {
                "Review it, then run it on the target with the mysql client before the task applies more rows."
            }
            None => "It changes no rows.",
        };
        Ok(Outcome::Compared(report, format!("Wrote {}. {advice}", path.display())))
    }
}
