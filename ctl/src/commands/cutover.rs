//! `cutover`: moves the application's writes to the target, or back.

use super::overview::fetch_overview;
use crate::args::CutoverArgs;
use crate::context::{Answer, Context, shows_progress};
use crate::cutover::{
    CutoverClient, CutoverReport, CutoverUpdate, cutover_command, format_report, is_running_switch,
    is_same_state, side_name, switch_command, switch_error,
};
use crate::failure::Failure;
use crate::files::resolve_task_name;
use crate::output::{with_interrupt_notice, write_stdout};
use crate::private_cluster::restoring_statements;
use crate::terminal::{Line, Progress, Screen, Tone};
use crate::view::cutover as view;
use dm_proto::cutover::CLEANUP_CHECK;
use dm_proto::error::{Code, Error};
use dm_proto::pb::{Cutover, CutoverCheck, CutoverOptions, CutoverStage, OperateCutoverResponse};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(5);
const HEALING_POLL_INTERVAL: Duration = Duration::from_millis(250);
const NOT_CONFIRMED: &str = "The command was not confirmed, so nothing was changed.";

/// Prints the text for the operator while the command runs.
#[derive(Clone, Copy)]
struct Printer {
    /// Standard output is reserved for the JSON document, so text goes to standard error.
    is_json: bool,
    verbose: bool,
    screen: Screen,
}

impl Printer {
    /// Prints and flushes `lines`. Returns false if the output is closed or full.
    fn print(&self, lines: &[Line]) -> bool {
        let text: String = lines.iter().map(|line| line.render(self.screen.colour) + "\n").collect();
        if self.is_json { std::io::stderr().write_all(text.as_bytes()).is_ok() } else { write_stdout(&text) }
    }

    /// Prints `lines`, followed by an empty line.
    fn print_block(&self, lines: &[Line]) -> bool {
        self.print(lines) && self.print(&[Line::default()])
    }

    /// Prints the plan of a switch, unless the JSON document replaces it.
    fn print_plan(&self, plan: &OperateCutoverResponse) {
        self.print_result(&view::render_switch_plan(plan, self.verbose, &self.screen));
    }

    /// Prints `lines` unless the JSON document replaces them.
    fn print_result(&self, lines: &[Line]) {
        if !self.is_json {
            self.print(lines);
        }
    }
}

/// One invocation of the command. Its actions return the message of the JSON document.
struct CutoverCommand<'a> {
    context: &'a mut Context,
    client: CutoverClient,
    printer: Printer,
    task: String,
    has_followed_switch: bool,
}

/// What one invocation of the command has done.
pub(crate) struct CutoverRun {
    /// With JSON output, a failure also carries the document.
    pub output: Result<String, Failure>,
    /// The command has started a switch, or attached to one, and has printed its course.
    pub has_followed_switch: bool,
}

/// Runs the command.
pub(crate) async fn run_cutover(
    context: &mut Context,
    args: CutoverArgs,
    sources: Vec<String>,
) -> CutoverRun {
    let task = resolve_task_name(args.task.clone());
    // The only master that the user has specified may fail during the switch. If this request fails, the next
    // one is retried and reports the error.
    if let Ok(Some(overview)) = fetch_overview(&mut context.masters, &task, &[], OVERVIEW_TIMEOUT).await {
        context.masters.add_addresses(overview.masters.into_iter().map(|master| master.address));
    }

    let is_json = !context.output_or_auto().is_table();
    let printer = Printer {
        is_json,
        verbose: args.verbose,
        screen: if is_json { Screen::PIPE } else { Screen::detect() },
    };
    let client = CutoverClient::new(context, task.clone());
    let mut command = CutoverCommand { context, client, printer, task, has_followed_switch: false };

    let outcome = Box::pin(command.run_action(&args, &sources)).await;
    let output = if is_json {
        format_document(&command.client.report, outcome)
    } else {
        outcome.map(|_| String::new())
    };
    CutoverRun { output, has_followed_switch: command.has_followed_switch }
}

fn format_document(report: &CutoverReport, outcome: Result<String, Failure>) -> Result<String, Failure> {
    match outcome {
        Ok(message) => Ok(format_report(report, true, &message)? + "\n"),
        Err(failure) => {
            let stdout = format_report(report, false, &failure.text())? + "\n";
            Err(Failure::Report { code: 1, stdout, error: Some(failure.text()) })
        }
    }
}

impl CutoverCommand<'_> {
    async fn run_action(&mut self, args: &CutoverArgs, sources: &[String]) -> Result<String, Failure> {
        if !sources.is_empty() {
            let message = format!("a cutover applies to all sources of task {}", self.task);
            return Err(Code::CutoverRejected.error(message).with_workaround("Omit --source.").into());
        }

        let mut cutover = self.client.fetch().await?;
        if args.dry_run {
            return self.dry_run(&args.options()).await;
        } else if args.status {
            self.printer.print_result(&view::render_status(&self.client.report, &self.printer.screen));
        } else if args.undo {
            self.client.undo().await?;
            cutover = self.wait_for(cutover.id, CutoverStage::CutoverUndone).await?;
        } else if args.finish {
            cutover = self.finish(&cutover, args).await?;
        } else {
            cutover = self.switch(&cutover, &args.options(), args.yes).await?;
        }

        Ok(match &self.client.report.marks {
            Some(marks) => view::summarise_marks(&self.task, marks),
            None => view::summarise(&self.task, &cutover),
        })
    }

    async fn dry_run(&mut self, options: &CutoverOptions) -> Result<String, Failure> {
        let plan = self.check(options).await?;
        let message = "Nothing blocks the switch.";
        let command = switch_command(&self.task, options);

        self.printer.print_plan(&plan);
        self.printer.print_result(&[
            Line::default(),
            Line::styled(Tone::Good, message),
            Line::plain("To switch: ").with_span(Tone::Accent, command),
        ]);
        Ok(message.to_owned())
    }

    /// Returns the plan of a switch. If the plan has a blocker, prints the plan and fails.
    async fn check(&mut self, options: &CutoverOptions) -> Result<OperateCutoverResponse, Failure> {
        if !options.force {
            self.wait_for_healing().await;
        }
        let progress = Progress::new("checking the task and the databases");
        let plan = progress.show_during(self.shows_progress(), Box::pin(self.client.check(options))).await?;
        let Some(error) = self.client.report.blocker_error(options) else { return Ok(plan) };

        self.printer.print_plan(&plan);
        Err(error.into())
    }

    /// Waits while the task verifies or repairs tables. The checklist reports whatever else ends the wait.
    async fn wait_for_healing(&mut self) {
        let deadline = Instant::now() + self.context.rpc_timeout;
        let mut is_announced = false;
        while Instant::now() < deadline
            && let Ok(Some(overview)) =
                fetch_overview(&mut self.context.masters, &self.task, &[], OVERVIEW_TIMEOUT).await
            && overview.subtasks.iter().any(|subtask| subtask.is_healing())
        {
            if !is_announced {
                is_announced = true;
                self.printer
                    .print_block(&[Line::plain("Waiting until the task has verified its changed tables.")]);
            }
            tokio::time::sleep(HEALING_POLL_INTERVAL).await;
        }
    }

    /// Starts a switch, or attaches to the `current` one. Fails unless the switch completes.
    async fn switch(
        &mut self,
        current: &Cutover,
        options: &CutoverOptions,
        confirmed: bool,
    ) -> Result<Cutover, Failure> {
        let cutover = if is_running_switch(current, &self.task, options) {
            let text = "Attached to the running switch. Ctrl-C undoes it until the point of no return.";
            let cancel = self.context.interrupts.catch_next();
            self.printer.print_block(&[Line::plain(text)]);
            self.follow(current.id, Some(cancel)).await?
        } else {
            let plan = self.check(options).await?;
            self.confirm_switch(&plan, options, current, confirmed).await?;
            // Catch Ctrl-C before the request is sent, because the switch can start without a response.
            let cancel = self.context.interrupts.catch_next();
            let id = self.start(&plan, current).await?;
            self.follow(id, Some(cancel)).await?
        };

        match switch_error(&cutover) {
            Some(error) => Err(error.into()),
            None => Ok(cutover),
        }
    }

    /// Prints the plan and, unless the switch is already `confirmed`, asks the user.
    async fn confirm_switch(
        &mut self,
        plan: &OperateCutoverResponse,
        options: &CutoverOptions,
        current: &Cutover,
        confirmed: bool,
    ) -> Result<(), Failure> {
        let rejected = |reason: &str, advice: String| {
            let message = format!("the switch of task {} was not started, because {reason}", self.task);
            Err(Code::CutoverRejected.error(message).with_workaround(advice).into())
        };
        if !self.printer.print(&view::render_decision(plan, self.printer.verbose, &self.printer.screen)) {
            let advice = "Send the output to a terminal or a writable file.".to_owned();
            return rejected("the SQL that reopens the old side cannot be printed", advice);
        }
        if confirmed {
            self.printer.print(&[Line::default()]);
            return Ok(());
        }

        if !std::io::stdin().is_terminal() {
            let advice = format!("Run `{} --yes`.", switch_command(&self.task, options));
            return rejected("there is no terminal to confirm it", advice);
        }
        self.confirm(&format!("Switch to the {} now?", side_name(!options.back)), current).await
    }

    async fn start(&mut self, plan: &OperateCutoverResponse, previous: &Cutover) -> Result<u64, Failure> {
        let notice = self.detach_notice();
        let visible = self.shows_progress();
        let progress = Progress::new("starting the switch");
        let start = Box::pin(self.client.start(plan, previous));
        let started = with_interrupt_notice(&notice, progress.show_during(visible, start)).await;

        // The masters repeat the checks, and can find a new blocker.
        let blockers: Vec<_> = self.client.report.checks.iter().filter(|c| c.is_blocker()).cloned().collect();
        self.printer.print_result(&view::render_checklist(
            &blockers,
            self.printer.verbose,
            &self.printer.screen,
        ));
        started
    }

    async fn finish(&mut self, current: &Cutover, args: &CutoverArgs) -> Result<Cutover, Failure> {
        let CutoverArgs { force, yes: confirmed, .. } = *args;
        // The masters no longer report these writes afterwards.
        self.printer.print(&view::render_foreign_writes(
            &current.foreign_writes,
            self.client.report.now_ms,
            &self.printer.screen,
        ));

        let changes_nothing = match current.stage() {
            CutoverStage::CutoverNone | CutoverStage::CutoverFinished => true,
            CutoverStage::CutoverFinishing => !force,
            _ => false,
        };
        if !confirmed && !changes_nothing && std::io::stdin().is_terminal() {
            // The plan would name the side in charge of a record that the servers contradict.
            let plan = match self.client.report.marks {
                Some(_) => view::render_outcome(&self.client.report, &self.printer.screen),
                None => view::render_finish_plan(current, force, &self.printer.screen),
            };
            self.printer.print_block(&plan);
            self.confirm("Finish the cutover?", current).await?;
        }

        // The advice is no reason to keep a cutover from ending.
        let cleanup = self.client.check_finish(force).await.unwrap_or_else(|failure| {
            vec![CutoverCheck::passed(
                CLEANUP_CHECK,
                format!(
                    "The SQL for the clean-up is unknown: {}",
                    self.context.wording.apply(&failure.text())
                ),
            )]
        });

        self.client.finish(force, &args.allow).await?;
        let cutover = self.wait_for(current.id, CutoverStage::CutoverFinished).await?;

        let addresses = Vec::from_iter(current.servers.iter().map(|server| server.address.as_str()));
        let settings = restoring_statements(self.context.data_dir.as_deref(), &self.task, &addresses);
        self.printer.print(&view::render_cleanup(&cleanup, &settings, &self.printer.screen));
        Ok(cutover)
    }

    /// Asks a question about the cutover in the state `shown`. Another client, such as the web page, can change that state
    /// while the question waits, and the answer would then apply to something that the user has not seen.
    async fn confirm(&mut self, question: &str, shown: &Cutover) -> Result<(), Failure> {
        let mut watcher = CutoverClient::new(self.context, self.task.clone());
        let change = Box::pin(watcher.wait_for_change(shown));
        let answer =
            with_interrupt_notice(NOT_CONFIRMED, self.context.confirm_until(question, change)).await?;

        let current = match answer {
            Answer::Withdrawn(current) => current,
            Answer::Yes => {
                let current = self.client.fetch().await?;
                if is_same_state(&current, shown) {
                    return Ok(());
                }
                current
            }
            Answer::No => {
                let error = Code::CutoverRejected
                    .error(format!("the command for task {} was not confirmed", self.task));
                return Err(error
                    .with_workaround("Nothing was changed. To confirm, answer `y`, or add --yes.")
                    .into());
            }
        };
        Err(changed_state_error(&self.task, &current).into())
    }

    /// Follows switch `id`, and fails unless it settles in the stage `expected`.
    async fn wait_for(&mut self, id: u64, expected: CutoverStage) -> Result<Cutover, Failure> {
        let cutover = self.follow(id, None).await?;
        if cutover.stage() == expected {
            return Ok(cutover);
        }

        let task = &self.task;
        let stage = cutover.stage().label();
        let message = format!("the cutover of task {task} is {stage} instead of {}", expected.label());
        let advice = format!("`{}` shows which side is in charge.", cutover_command(task, "--status"));
        Err(Code::CutoverFailed.error(message).with_workaround(advice).into())
    }

    /// Prints the timeline of switch `id` as it grows, and then the outcome.
    async fn follow(&mut self, id: u64, cancel: Option<oneshot::Receiver<()>>) -> Result<Cutover, Failure> {
        self.has_followed_switch = true;
        let printer = self.printer;
        let notice = self.detach_notice();
        let visible = self.shows_progress();
        let progress = Progress::new("waiting for the next step");
        let show = |update: CutoverUpdate<'_>| {
            progress.suspend(|| {
                printer.print(&view::render_update(&update, &self.task, &printer.screen));
            });
        };

        let follow = Box::pin(self.client.follow(id, cancel, show));
        let settled = with_interrupt_notice(&notice, progress.show_during(visible, follow)).await;
        printer.print_result(&[Line::default()]);
        printer.print_result(&view::render_outcome(&self.client.report, &printer.screen));
        settled
    }

    fn detach_notice(&self) -> String {
        let status = cutover_command(&self.task, "--status");
        format!("Detached. The cutover continues in the cluster.\nTo see which side is in charge: {status}")
    }

    fn shows_progress(&self) -> bool {
        shows_progress(Some(self.context.output_or_auto()))
    }
}

fn changed_state_error(task: &str, current: &Cutover) -> Error {
    if current.stage() == CutoverStage::CutoverNone {
        let error =
            Code::CutoverRejected.error(format!("task {task} was removed while the question was open"));
        return error.with_workaround("`dmctl query-status` lists the tasks.");
    }

    let stage = current.stage().label();
    let message =
        format!("another client has changed the cutover of task {task}, whose stage is now {stage}");
    let advice = format!("`{}` shows which side is in charge.", cutover_command(task, "--status"));
    Code::CutoverRejected.error(message).with_workaround(advice)
}
