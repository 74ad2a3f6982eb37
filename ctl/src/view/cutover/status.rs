//! Renders the timeline and the state of a switch, and the commands that can follow.

use super::{render_hanging, render_open_sql, server_name};
use crate::cutover::{
    CutoverReport, CutoverUpdate, cutover_command, describe_stage, side_name, switch_command,
};
use crate::terminal::{Line, Screen, Tone, format_age};
use crate::view::blocks::{join_blocks, paragraph};
use crate::view::findings::render_finding;
use dm_proto::error::{Code, with_task};
use dm_proto::pb::CutoverStage::*;
use dm_proto::pb::{
    Cutover, CutoverEvent, CutoverMarks, CutoverOptions, Finding, ForeignWrite, MarkedSide, ProcessError,
    Severity,
};

/// Renders a change of the running cutover of `task`.
pub(crate) fn render_update(update: &CutoverUpdate<'_>, task: &str, screen: &Screen) -> Vec<Line> {
    match update {
        CutoverUpdate::Event(event) => render_event(event, screen),
        CutoverUpdate::Error(error) => render_error("Retrying", error, task, screen),
        CutoverUpdate::UndoRequested => {
            let text =
                "Interrupted: requesting that the switch is undone. Press Ctrl-C again to stop waiting.";
            paragraph(Tone::Warning, text, screen)
        }
        CutoverUpdate::UndoFailed(failure) => {
            paragraph(Tone::Bad, &format!("Cannot undo the switch: {}", failure.text()), screen)
        }
    }
}

fn render_event(event: &CutoverEvent, screen: &Screen) -> Vec<Line> {
    let seconds = event.at_ms / 1000 % 86_400;
    let ms = event.at_ms % 1000;
    let time = format!("{:02}:{:02}:{:02}.{ms:03}Z  ", seconds / 3600, seconds / 60 % 60, seconds % 60);
    let tone = match event.stage() {
        CutoverSwitched | CutoverFinished => Tone::Good,
        CutoverUndoing | CutoverUndone => Tone::Warning,
        _ => Tone::Accent,
    };
    let head = Line::styled(Tone::Faint, time).with_span(tone, format!("{:11}", event.stage().label()));
    render_hanging(head, Tone::Plain, &event.text, screen)
}

fn render_error(title: &str, error: &ProcessError, task: &str, screen: &Screen) -> Vec<Line> {
    let finding = Finding {
        severity: Severity::Warning.into(),
        summary: format!("{title}: {}", error.message),
        code: error.err_code,
        cause: error.raw_cause.clone(),
        advice: with_task(&error.workaround, task),
        ..Default::default()
    };
    render_finding(&finding, 0, screen)
}

/// Renders `--status`. The outcome comes last, so that it stays on the screen.
pub(crate) fn render_status(report: &CutoverReport, screen: &Screen) -> Vec<Line> {
    let Some(cutover) = &report.cutover else { return Vec::new() };
    let mut timeline: Vec<_> =
        cutover.timeline.iter().flat_map(|event| render_event(event, screen)).collect();
    if let Some(last) = cutover.timeline.last() {
        let age = format_age(last.at_ms, report.now_ms);
        timeline.push(Line::styled(Tone::Faint, format!("The last event was {age} ago.")));
    }

    // If the report has marks, its error would only repeat them.
    let stall = if report.marks.is_some() { &None } else { &report.error };
    let errors = [("The switch failed", &cutover.failure), ("Retrying", stall)];
    let errors = errors
        .into_iter()
        .filter_map(|(title, error)| Some(render_error(title, error.as_ref()?, &cutover.task, screen)));
    join_blocks([
        timeline,
        render_manual_sql(cutover, screen),
        join_blocks(errors),
        render_outcome(report, screen),
    ])
}

/// Renders the SQL that opens the closed servers, with the condition under which that is safe.
fn render_manual_sql(cutover: &Cutover, screen: &Screen) -> Vec<Line> {
    let old = side_name(cutover.is_back());
    let new = side_name(!cutover.is_back());
    let heading = match cutover.stage() {
        CutoverUndone => return Vec::new(),
        _ if cutover.has_switched() => {
            format!("This SQL reopens the {old}. Writes to the {old} would not reach the {new}:")
        }
        _ => format!("This SQL reopens the {old} if the cluster is lost before the {new} is opened:"),
    };

    let reopening = render_open_sql(&cutover.servers, true, &heading, screen);
    if !cutover.has_switched() || cutover.pause_ms.is_some() {
        return reopening;
    }
    let heading = format!("This SQL opens the {new} if no worker can:");
    join_blocks([reopening, render_open_sql(&cutover.servers, false, &heading, screen)])
}

/// Returns how a switch has ended, also if the cutover has been finished since.
pub(crate) fn describe_switch(cutover: &Cutover) -> String {
    let task = &cutover.task;
    if !cutover.has_switched() {
        format!("The switch of task {task} was undone.")
    } else if cutover.is_back() {
        format!("Task {task} has switched back.")
    } else {
        format!("Task {task} has switched.")
    }
}

/// Returns the stage and the side in charge as sentences.
pub(crate) fn summarise(task: &str, cutover: &Cutover) -> String {
    let stage = match cutover.stage() {
        CutoverNone => format!("Task {task} has had no cutover."),
        CutoverSwitched | CutoverUndone => describe_switch(cutover),
        CutoverFinished => format!("The cutover of task {} is finished.", cutover.task),
        stage => format!("The cutover of task {} is in stage {}.", cutover.task, stage.label()),
    };
    let is_enforced = cutover.options.as_ref().is_none_or(|o| o.stop_writes().is_enforced());
    let caveat = if cutover.stage().has_switched() && !is_enforced {
        " The closing of the old side is unproven, because no account was locked."
    } else {
        ""
    };
    format!("{stage} {}{caveat}", describe_stage(cutover))
}

/// Returns the side in charge according to the servers, whose marks do not confirm the record of restored masters.
pub(crate) fn summarise_marks(task: &str, marks: &CutoverMarks) -> String {
    let side = match marks.in_charge() {
        MarkedSide::MarkedSource => "According to the marks on the servers, the source is in charge.",
        MarkedSide::MarkedTarget => "According to the marks on the servers, the target is in charge.",
        MarkedSide::MarkedUnknown => "It is unknown which side is in charge.",
    };
    format!("The masters were restored, and may have forgotten a switch of task {task}. {side}")
}

fn render_marks(task: &str, marks: &CutoverMarks, screen: &Screen) -> Vec<Line> {
    let item = |label: String, text: &String| render_hanging(Line::plain(label), Tone::Plain, text, screen);
    let mut found = vec![Line::plain("Marks:")];
    found.extend(marks.marks.iter().flat_map(|mark| item("  - ".to_owned(), mark)));

    let mut steps = vec![Line::plain("The cutover changes no server. Continue by hand:")];
    steps.extend(marks.procedure.iter().zip(1..).flat_map(|(step, n)| item(format!("  {n}. "), step)));
    join_blocks([paragraph(Tone::Strong, &summarise_marks(task, marks), screen), found, steps])
}

/// Renders the side in charge, the pause, the positions, foreign writes and the next commands.
pub(crate) fn render_outcome(report: &CutoverReport, screen: &Screen) -> Vec<Line> {
    let Some(cutover) = &report.cutover else { return Vec::new() };
    if let Some(marks) = &report.marks {
        return render_marks(&report.task, marks, screen);
    }

    let mut lines = paragraph(Tone::Strong, &summarise(&report.task, cutover), screen);
    if let Some(ms) = cutover.pause_ms
        && cutover.stage() != CutoverFinished
    {
        lines.push(Line::plain(format!("Writes were paused for {:.3} s.", ms as f64 / 1000.0)));
    }
    for server in &cutover.servers {
        if let Some(position) = &server.position {
            lines.push(Line::plain(format!("Position of {}: {position}", server_name(server))));
        }
    }
    if has_way_back(cutover) {
        lines.push(Line::plain(format!("Reverse replication: {}", cutover.reverse_tasks.join(", "))));
    }

    // The user may have named a reverse task, which the commands do not accept.
    let task = if cutover.task.is_empty() { &report.task } else { &cutover.task };
    let command =
        |(purpose, command)| Line::plain(format!("To {purpose}: ")).with_span(Tone::Accent, command);
    join_blocks([
        lines,
        render_foreign_writes(&cutover.foreign_writes, report.now_ms, screen),
        next_commands(task, cutover).into_iter().map(command).collect(),
    ])
}

/// Renders each write on the idle side as a finding.
pub(crate) fn render_foreign_writes(writes: &[ForeignWrite], now_ms: u64, screen: &Screen) -> Vec<Line> {
    let error = Code::ForeignWrite.error("");
    let render = |(n, write): (usize, &ForeignWrite)| {
        let summary = match write.tables.as_slice() {
            [] => format!("The binlog of the idle side {} could not be checked for writes", write.address),
            tables => format!("The idle side {} received a write to {}", write.address, tables.join(", ")),
        };
        let finding = Finding {
            severity: Severity::Critical.into(),
            summary,
            code: Code::ForeignWrite.number(),
            since_ms: write.found_at_ms,
            place: write.position.as_ref().map(ToString::to_string).unwrap_or_default(),
            advice: if n + 1 == writes.len() { error.workaround.to_string() } else { String::new() },
            ..Default::default()
        };
        render_finding(&finding, now_ms, screen)
    };
    writes.iter().enumerate().flat_map(render).collect()
}

fn has_way_back(cutover: &Cutover) -> bool {
    matches!(cutover.stage(), CutoverSwitched | CutoverUndone)
        && cutover.target_in_charge()
        && cutover.options.as_ref().is_some_and(|options| options.reverse)
}

/// Returns the purpose and the text of each command that can follow.
fn next_commands(task: &str, cutover: &Cutover) -> Vec<(&'static str, String)> {
    let options = cutover.options.clone().unwrap_or_default();
    let same = switch_command(task, &options);
    // The masters keep the administrators of the previous switch.
    let opposite = switch_command(
        task,
        &CutoverOptions { back: !options.back, admins: Vec::new(), allow: Vec::new(), ..options },
    );
    let finish = ("end the cutover", cutover_command(task, "--finish"));

    match cutover.stage() {
        CutoverNone => vec![("see the checklist", cutover_command(task, "--dry-run"))],
        CutoverPreparing | CutoverClosing | CutoverDraining | CutoverSealing => {
            vec![("attach", same), ("undo", cutover_command(task, "--undo"))]
        }
        CutoverOpening | CutoverReversing => vec![("attach", same)],
        CutoverUndoing => vec![("attach", cutover_command(task, "--undo"))],
        CutoverSwitched if options.force => vec![finish],
        CutoverSwitched if cutover.is_back() => vec![("switch to the target again", opposite), finish],
        CutoverSwitched if has_way_back(cutover) => vec![("switch back", opposite), finish],
        CutoverSwitched => vec![finish],
        CutoverUndone => vec![("try again", same)],
        CutoverFinishing => vec![
            ("attach", cutover_command(task, "--finish")),
            ("end it without the databases", cutover_command(task, "--finish --force")),
        ],
        CutoverFinished => Vec::new(),
    }
}
