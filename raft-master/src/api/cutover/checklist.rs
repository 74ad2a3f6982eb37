//! The lines of a switch's checklist that follow from the replicated state and the workers' reports. They concern
//! the running direction, which for a switch back consists of the reverse tasks.
use std::time::Duration;

use dm_proto::{
    FindingKind,
    config::TaskConfig,
    cutover::Risk,
    error::{Code, Error, shell_word, with_task},
    pb::{
        CutoverCheck, CutoverOptions, DiffStage, Finding, SourceView, SubtaskState, SubtaskView, Verification,
    },
    worker::Stage,
};
use dm_state::{Channel, Cutover, State};
use tokio::time::{Instant, timeout_at};

use super::earlier_comparison::EarlierComparison;
use crate::{
    context::LeaderContext,
    cutover_advice::{advice_for_task, possible_commands},
    leader::listed_locks,
    node::now_ms,
    overview::{foreign_write_finding, subtask_findings, subtask_view},
    status::ObservedSource,
};

/// How long the checklist waits for subtasks that are starting, as they are after an undo or a switch.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const COMPARE: &str = "Compare the rows with `dmctl diff`.";

/// A subtask of the running direction.
struct CheckedSubtask {
    view: SubtaskView,
    findings: Vec<Finding>,
    /// For a reverse task, the comparison that has found all tables equal before the forward switch.
    inherited: Option<EarlierComparison>,
}

impl CheckedSubtask {
    fn sentence(&self, predicate: &str) -> String {
        format!("task {} on source {} {predicate}", self.view.task, self.view.source)
    }

    fn blocker(&self, name: &str, predicate: &str, advice: &str) -> CutoverCheck {
        CutoverCheck::blocker(name, self.sentence(predicate), with_task(advice, &self.view.task))
    }

    fn warning(&self, name: &str, predicate: &str, advice: &str) -> CutoverCheck {
        CutoverCheck::warning(name, self.sentence(predicate), with_task(advice, &self.view.task))
    }
}

/// Returns the blocker for the `reason` that [`dm_state::switch_obstacle`] has found.
pub(super) fn obstacle_line(state: &State, proposed: &Cutover, reason: String) -> CutoverCheck {
    let is_paused = |c: &Channel| {
        let subtask = state.subtask(&c.task, &c.source_id);
        subtask.is_some_and(|subtask| subtask.desired != Stage::Running) && !state.is_switched(&c.task)
    };
    let running = proposed.record.sources.iter().find_map(|id| state.unsettled_cutover_on(id));
    let advice = match (running, proposed.running_channels().into_iter().find(is_paused)) {
        (Some(running), _) => possible_commands(state, running),
        (None, Some(paused)) => with_task("Run `dmctl resume-task`.", &paused.task),
        (None, None) => advice_for_task(state, &proposed.status.task),
    };
    CutoverCheck::blocker("task", reason, advice)
}

/// Returns the lines "task", "lag", "errors" and "diff".
pub(super) async fn check_replication(
    ctx: &LeaderContext,
    proposed: &Cutover,
    options: &CutoverOptions,
) -> Result<Vec<CutoverCheck>, Error> {
    let mut subtasks = wait_for_subtasks(ctx, proposed).await;
    if options.back {
        ctx.state(|state| inherit_comparisons(ctx, state, proposed, &mut subtasks));
    }

    let mut task = file_lines(ctx, proposed)?;
    let mut errors: Vec<_> = subtasks.iter().flat_map(error_lines).collect();
    let mut diff = if options.back { Vec::new() } else { restored_lines(ctx, proposed, &subtasks)? };
    let mut foreign_write = None;
    ctx.state(|state| {
        task.extend(subtasks.iter().flat_map(|subtask| task_lines(state, subtask)));
        if !options.back {
            task.extend(shard_lock_line(state, &proposed.status.task));
        }
        let write =
            state.cutovers.get(&proposed.status.task).and_then(|last| foreign_write_finding(state, last));
        foreign_write = write.map(|write| foreign_write_line(&write, options));
        diff.extend(subtasks.iter().flat_map(|subtask| diff_lines(state, subtask, options)));
    });

    if options.back && errors.iter().chain(&task).any(CutoverCheck::is_blocker) {
        let advice =
            with_task("If the target is lost, run `dmctl cutover --back --force`.", &proposed.status.task);
        task.push(CutoverCheck::warning(
            "task",
            "a switch back needs both sides and a working reverse task",
            advice,
        ));
    }
    errors.extend(foreign_write);

    let or_passed = |lines: Vec<CutoverCheck>, name, message: &str| {
        if lines.is_empty() { vec![CutoverCheck::passed(name, message)] } else { lines }
    };
    let mut lines = or_passed(task, "task", "every subtask is replicating");
    // The lag of a stopped replica only grows, so the lag is not checked if the user has accepted the old side's role.
    // The switch still waits for the task itself to catch up.
    if !options.allows(Risk::OldSideRole) {
        lines.extend(lag_line(&subtasks, options.timeout()));
    }
    lines.extend(or_passed(errors, "errors", "no subtask reports an error or a finding"));
    lines.extend(or_passed(diff, "diff", &verified_message(&subtasks)));
    Ok(lines)
}

/// Returns the line for writes on the idle side. A switch back would move the application to the changed rows, so the
/// line blocks it unless the user has allowed that.
fn foreign_write_line(write: &Finding, options: &CutoverOptions) -> CutoverCheck {
    if !options.back || options.allows(Risk::ForeignWrites) {
        return CutoverCheck::warning("errors", describe(write), write.advice.clone());
    }
    let allow = Risk::ForeignWrites.name();
    let advice = format!("{} To switch back with the changed rows, add `--allow {allow}`.", write.advice);
    CutoverCheck::blocker("errors", describe(write), advice)
}

/// Observes the subtasks of the running direction, after waiting for those whose state is about to change.
async fn wait_for_subtasks(ctx: &LeaderContext, proposed: &Cutover) -> Vec<CheckedSubtask> {
    use SubtaskState::{NoWorker, Starting, StateUnknown};
    let deadline = Instant::now() + START_TIMEOUT;
    let mut reports = ctx.leader.workers.changes();
    let channels = proposed.running_channels();
    loop {
        let subtasks: Vec<_> =
            ctx.state(|state| channels.iter().filter_map(|c| observe(ctx, state, c)).collect());
        let is_starting = subtasks.iter().any(|CheckedSubtask { view, .. }| {
            // The states of the tables follow a moment after the start, and may block the switch. So wait for them too.
            let lacks_tables = view.state() == SubtaskState::Replicating && view.verification.is_none();
            matches!(view.state(), NoWorker | Starting | StateUnknown) || lacks_tables || view.is_healing()
        });
        if !is_starting
            || Instant::now() >= deadline
            || timeout_at(deadline, reports.changed()).await.is_err()
        {
            return subtasks;
        }
    }
}

/// Returns whether the new side may still lack tables.
pub(super) fn is_loading(ctx: &LeaderContext, proposed: &Cutover) -> bool {
    let channels = proposed.running_channels();
    ctx.state(|state| {
        channels
            .iter()
            .filter_map(|channel| observe(ctx, state, channel))
            .any(|subtask| subtask.view.state() == SubtaskState::Loading)
    })
}

fn observe(ctx: &LeaderContext, state: &State, channel: &Channel) -> Option<CheckedSubtask> {
    let Channel { task, source_id, .. } = channel;
    let observed = ObservedSource::capture(ctx, state, source_id).filter(|observed| observed.is_alive);
    let worker = observed.as_ref().map(|observed| observed.binding.worker.clone()).unwrap_or_default();
    let source = SourceView { source: source_id.clone(), worker, enabled: true, ..SourceView::default() };
    let view = subtask_view(
        task,
        &source,
        state.subtask(task, source_id)?,
        state.diff(task),
        observed.as_ref(),
        false,
    );

    let report = observed.as_ref().and_then(|observed| observed.subtask(task)).map(|subtask| subtask.report);
    Some(CheckedSubtask { findings: subtask_findings(&view, report), view, inherited: None })
}

/// Gives each reverse task the result of its forward task. A reverse task starts without any, although the switch has
/// left both sides as equal as they were.
fn inherit_comparisons(
    ctx: &LeaderContext,
    state: &State,
    proposed: &Cutover,
    subtasks: &mut [CheckedSubtask],
) {
    for (forward, reverse) in proposed.channels(false).iter().zip(proposed.channels(true)) {
        let Some(subtask) = subtasks.iter_mut().find(|subtask| subtask.view.task == reverse.task) else {
            continue;
        };
        let reported = observe(ctx, state, forward).and_then(|forward| forward.view.verification);
        subtask.inherited = EarlierComparison::find(state, forward, reported.as_ref());
    }
}

/// Checks that the task file has a mode that replicates, and no source on which the task is not started.
fn file_lines(ctx: &LeaderContext, proposed: &Cutover) -> Result<Vec<CutoverCheck>, Error> {
    let task = &proposed.status.task;
    let mut lines = Vec::new();
    let mut files: Vec<_> = proposed.task_configs.values().collect();
    files.dedup();

    for file in files {
        let config = TaskConfig::parse(&ctx.open_config(file)?)?;
        if !config.mode.syncs() {
            let message =
                format!("task {task} has `task-mode: {}`, which does not replicate", config.mode.as_str());
            lines.push(CutoverCheck::blocker("task", message, "Migrate with `task-mode: all`."));
        }
        for source in config.sources().filter(|id| !proposed.task_configs.contains_key(*id)) {
            let message =
                format!("task {task} is not started on source {source}, so that source is not switched");
            lines.push(CutoverCheck::warning(
                "task",
                message,
                "Start the task there if the application uses it.",
            ));
        }
    }
    lines.dedup();
    Ok(lines)
}

fn task_lines(state: &State, subtask: &CheckedSubtask) -> Vec<CutoverCheck> {
    let view = &subtask.view;
    let mut lines = Vec::new();
    if view.state() != SubtaskState::Replicating {
        let predicate = format!("is not replicating (state: {})", view.state().label());
        lines.push(subtask.blocker("task", &predicate, "Check the task with `dmctl query-status`."));
    }

    for operator in state.subtask(&view.task, &view.source).iter().flat_map(|stored| stored.operators.iter())
    {
        let position = format!("{}:{}", operator.file, operator.pos);
        let [task, source, at] = [&view.task, &view.source, &position].map(|word| shell_word(word));
        let advice =
            format!("Wait until it is applied, or run `dmctl binlog revert {task} -s {source} -b {at}`.");
        lines.push(subtask.blocker(
            "task",
            &format!("has a pending `binlog` command at {position}"),
            &advice,
        ));
    }
    lines
}

fn shard_lock_line(state: &State, task: &str) -> Option<CutoverCheck> {
    let lock = listed_locks(state, task).into_iter().next()?;
    let message = format!("not all shards of `{}`.`{}` have applied the same DDL", lock.schema, lock.table);
    let advice =
        format!("Alter the remaining shards, which `dmctl shard-ddl-lock {}` lists.", shell_word(task));
    Some(CutoverCheck::blocker("task", message, advice))
}

/// Reports the highest lag. An unknown lag counts as the highest.
fn lag_line(subtasks: &[CheckedSubtask], timeout: Duration) -> Option<CutoverCheck> {
    let slowest = subtasks.iter().max_by_key(|subtask| subtask.view.lag_seconds.unwrap_or(u64::MAX))?;
    Some(match slowest.view.lag_seconds {
        None => slowest.warning("lag", "has an unknown lag", "Check the task with `dmctl query-status`."),
        Some(lag) if Duration::from_secs(lag) > timeout => slowest.blocker(
            "lag",
            &format!("is {lag} s behind, which exceeds the timeout of {} s", timeout.as_secs_f64()),
            "Wait until the task has caught up, or raise `--timeout`.",
        ),
        Some(lag) => CutoverCheck::passed("lag", format!("the lag is {lag} s")),
    })
}

fn error_lines(subtask: &CheckedSubtask) -> impl Iterator<Item = CutoverCheck> {
    use FindingKind::{RowsDiffer, RowsMissed, TaskError, TaskFinding, TaskRetrying, ValidationError};
    // A hazard that may have damaged rows outdates the tables until a diff has found them equal. So the findings about
    // those hazards block the switch only while a table is outdated.
    let is_outdated = subtask.view.verification.as_ref().is_none_or(|tables| tables.outdated > 0);
    subtask.findings.iter().filter_map(move |finding| {
        let is_blocker = match (finding.kind()?, Code::from_number(finding.code)) {
            (TaskError | TaskRetrying | RowsDiffer | ValidationError, _)
            | (TaskFinding, Some(Code::ShardColumnRecreated)) => true,
            // The lines "diff" and "objects" report these findings, so they are not repeated here.
            (TaskFinding, Some(Code::TablesDiffer | Code::VerificationNeeded | Code::ObjectNotMigrated)) => {
                return None;
            }
            (
                TaskFinding,
                Some(Code::TargetAutomation | Code::CascadeNotReplicated | Code::UnloggedRowsMissing),
            ) => is_outdated,
            (TaskFinding | RowsMissed, _) => false,
            _ => return None,
        };
        let line = if is_blocker {
            CutoverCheck::blocker("errors", describe(finding), &finding.advice)
        } else {
            CutoverCheck::warning("errors", describe(finding), &finding.advice)
        };
        Some(line)
    })
}

/// Blocks the switch to a restored target until a diff has compared it. Nothing else reveals a wrong start position.
fn restored_lines(
    ctx: &LeaderContext,
    proposed: &Cutover,
    subtasks: &[CheckedSubtask],
) -> Result<Vec<CutoverCheck>, Error> {
    let mut lines = Vec::new();
    for subtask in subtasks {
        let SubtaskView { source, verification, .. } = &subtask.view;
        if verification.as_ref().is_none_or(|tables| tables.never_verified + tables.outdated > 0)
            && let Some(file) = proposed.task_configs.get(source)
            && TaskConfig::parse(&ctx.open_config(file)?)?
                .subtask(source)
                .is_some_and(|config| config.is_restored)
        {
            lines.push(subtask.blocker("diff", "has restored tables that no diff has verified", COMPARE));
        }
    }
    Ok(lines)
}

fn diff_lines(state: &State, subtask: &CheckedSubtask, options: &CutoverOptions) -> Vec<CutoverCheck> {
    let mut lines = Vec::new();
    // The leader records the end of a diff slightly after the workers have reported it, so the report counts too.
    let has_ended = subtask.view.diff.as_ref().is_some_and(|diff| diff.stage() != DiffStage::DiffRunning);
    let is_active = state
        .diff(&subtask.view.task)
        .is_some_and(|diff| diff.is_active() && diff.includes(&subtask.view.source));
    if is_active && !has_ended {
        let advice = "Wait for the result, which `dmctl diff --status` shows.";
        lines.push(subtask.warning("diff", "has a running diff, which the switch stops", advice));
    }

    let Some(Verification {
        different,
        outdated,
        never_verified,
        with_equal_rows,
        healing,
        found_in_background,
        with_equal_rows_in_background,
        with_changed_rules,
        with_skipped_statements,
        ..
    }) = subtask.view.verification
    else {
        lines.push(subtask.warning("diff", "has no result of a diff", COMPARE));
        return lines;
    };

    if with_equal_rows > 0 {
        let is_confirmed = with_equal_rows > with_equal_rows_in_background;
        lines.push(definitions_line(subtask, with_equal_rows, is_confirmed, options));
    }

    let rows_in_background = found_in_background.saturating_sub(with_equal_rows_in_background);
    if rows_in_background > 0 {
        let tables = count_tables(rows_in_background);
        let predicate = format!("has {tables} in which the background verification found differences");
        let advice =
            "`dmctl query-status` names the tables, and `dmctl diff --repair` makes their rows equal.";
        lines.push(background_line(subtask, &predicate, advice, options));
    }

    // The lines above have reported a part of the different tables.
    let different = different.saturating_sub(with_equal_rows + rows_in_background);
    if different > 0 {
        let predicate = format!("has {} in which the last diff found differences", count_tables(different));
        let advice = "Make the rows equal with `dmctl diff --repair`. If a table's definition differs, alter the \
                      table on the target first.";
        lines.push(subtask.blocker("diff", &predicate, advice));
    }

    if healing > 0 {
        let predicate = format!("is still verifying {} after a change", count_tables(healing));
        lines.push(subtask.blocker("diff", &predicate, "Wait until `dmctl query-status` shows `synced`."));
    }
    if with_changed_rules > 0 {
        let predicate = format!(
            "has {} that no diff has compared under its current rules",
            count_tables(with_changed_rules)
        );
        lines.push(subtask.blocker("diff", &predicate, COMPARE));
    }

    if with_skipped_statements > 0 {
        let tables = count_tables(with_skipped_statements);
        let predicate = format!("has {tables} that no diff has verified since statements were skipped");
        lines.push(subtask.blocker("diff", &predicate, "Make the rows equal with `dmctl diff --repair`."));
    }

    let outdated = outdated.saturating_sub(healing + with_changed_rules + with_skipped_statements);
    let never_verified = match (&subtask.inherited, &subtask.view.verification) {
        (Some(earlier), Some(tables)) => earlier.count_uncovered(tables),
        _ => never_verified,
    };
    for (count, problem) in [(outdated, "that may differ"), (never_verified, "that no diff has verified")] {
        if count > 0 {
            lines.push(subtask.warning("diff", &format!("has {} {problem}", count_tables(count)), COMPARE));
        }
    }
    lines
}

/// Returns the line for the tables that differ only in their definitions. `is_confirmed` is true if a diff of the user
/// has found at least one of them.
fn definitions_line(
    subtask: &CheckedSubtask,
    tables: u64,
    is_confirmed: bool,
    options: &CutoverOptions,
) -> CutoverCheck {
    let predicate =
        format!("has {} with equal rows, but with other columns or indexes", count_tables(tables));

    // No row is lost, and the way back must stay open when a column is wider on the target, or when the target's DDL could
    // not be replicated. An ALTER TABLE before the switch would be a foreign write, which blocks the switch.
    if options.back {
        let advice = "`dmctl diff` lists the differences. If the application needs the other definitions, alter the \
                      tables after the switch.";
        return subtask.warning("diff", &predicate, advice);
    }

    if is_confirmed {
        let advice = "`dmctl diff --status` lists the differences. Alter the tables on the side that the switch opens, and \
                      run `dmctl diff` again.";
        return subtask.blocker("diff", &predicate, advice);
    }
    let advice = "`dmctl diff` lists the differences. Alter the tables on the side that the switch opens, and run it again.";
    background_line(subtask, &predicate, advice, options)
}

/// Returns the line for differences that no diff of the user has confirmed.
fn background_line(
    subtask: &CheckedSubtask,
    predicate: &str,
    advice: &str,
    options: &CutoverOptions,
) -> CutoverCheck {
    if options.allows(Risk::BackgroundDiff) {
        return subtask.warning("diff", predicate, advice);
    }
    let advice =
        format!("{advice} To switch with the differences, add `--allow {}`.", Risk::BackgroundDiff.name());
    subtask.blocker("diff", predicate, &advice)
}

fn verified_message(subtasks: &[CheckedSubtask]) -> String {
    let results =
        subtasks.iter().filter_map(|s| s.view.verification.as_ref()).filter(|tables| tables.verified > 0);
    let inherited = subtasks
        .iter()
        .filter_map(|s| s.inherited.as_ref()?.still_counts_since(s.view.verification.as_ref()?));
    let Some(oldest_ms) = results.clone().map(|tables| tables.oldest_verified_at_ms).chain(inherited).min()
    else {
        return "there are no tables to compare".to_owned();
    };

    let minutes = now_ms().saturating_sub(oldest_ms) / 60_000;
    let message = format!("every row was last seen equal {minutes} min ago");
    match results.map(|tables| tables.acknowledged).sum() {
        0 => message,
        tables => format!("{message}, apart from the acknowledged differences in {}", count_tables(tables)),
    }
}

fn count_tables(count: u64) -> String {
    format!("{count} table{}", if count == 1 { "" } else { "s" })
}

fn describe(finding: &Finding) -> String {
    let parts: Vec<&str> = std::iter::once(finding.summary.as_str()).chain(finding.cause.lines()).collect();
    parts.join(": ")
}
