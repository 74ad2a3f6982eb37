//! Decides what a report says, and in which order.

use super::document::{Block, Column, Document, Level};
use crate::cutover::{side_name, switch_command};
use crate::terminal::{format_count, pluralise};
use crate::view::cutover::summarise;
use crate::wording::Wording;
use chrono::DateTime;
use dm_proto::pb::{
    Cutover, CutoverCheck, CutoverCheckState, CutoverStage, ReportedChecks, ReportedSwitch, ReportedTables,
    TableStage, TableStatus, TaskReport,
};
use std::collections::BTreeMap;

/// Stands for a value that nobody has recorded.
const UNKNOWN: &str = "unknown";

/// Returns the report as a document. `settings` are the statements that undo the settings of `dmctl migrate`.
pub(super) fn describe(report: &TaskReport, settings: &[String], wording: Wording) -> Document {
    let mut document = Document { title: format!("Migration report: {}", report.task), blocks: Vec::new() };
    add_summary(&mut document, report, wording);
    add_servers(&mut document, report);
    add_switches(&mut document, report, wording);
    add_warnings(&mut document, report, wording);
    add_changes(&mut document, report);
    add_cleanup(&mut document, report, settings);
    add_reopening(&mut document, report);
    // This part can have thousands of rows, so it comes last.
    add_tables(&mut document, report);
    document
}

fn add_summary(document: &mut Document, report: &TaskReport, wording: Wording) {
    document.paragraph(format!(
        "Written at {} by raft-dm {}. All times are in UTC.",
        format_time(report.created_at_ms),
        report.version
    ));

    document.heading("Summary");
    let mut facts = Vec::new();
    match last_cutover(report) {
        Some(cutover) => facts.push(summarise(&report.task, cutover)),
        None => facts.push(format!("No switch of task {} is recorded.", report.task)),
    }
    let pause = last_cutover(report).and_then(|cutover| cutover.pause_ms);
    facts.extend(pause.map(|ms| format!("The last switch has paused writes for {}.", format_seconds(ms))));
    facts.extend(summarise_tables(report));

    let of_switches = report.switches.iter().filter_map(|switch| switch.checklist.as_ref());
    let lines =
        report.pre_check.iter().chain(&report.checklist).chain(of_switches).flat_map(|checks| &checks.lines);
    let warnings = lines.filter(|line| line.state() != CutoverCheckState::CutoverCheckPassed).count();
    if warnings > 0 {
        facts.push(format!("The checks have {}.", pluralise(warnings, "warning")));
    }
    if let Some(findings) = report.findings.as_ref().filter(|findings| !findings.lines.is_empty()) {
        facts.push(format!("The task reports {}. See Warnings.", pluralise(findings.lines.len(), "problem")));
    }
    document.list(facts);

    for text in &report.missing {
        let label = "Incomplete:".to_owned();
        document.blocks.push(Block::Notice {
            level: Level::Warning,
            label,
            text: wording.apply(text),
            advice: String::new(),
        });
    }
}

fn last_cutover(report: &TaskReport) -> Option<&Cutover> {
    report.switches.last()?.cutover.as_ref()
}

/// Counts the listed tables by stage.
fn summarise_tables(report: &TaskReport) -> Option<String> {
    let mut by_stage: BTreeMap<TableStage, u64> = BTreeMap::new();
    let mut total = 0;
    for table in report.tables.iter().flat_map(|list| &list.tables) {
        *by_stage.entry(table.stage()).or_default() += 1;
        total += 1;
    }
    if total == 0 {
        return None;
    }

    let counts =
        by_stage.into_iter().map(|(stage, count)| format!("{} {}", format_count(count), stage.label()));
    let mut text = format!("{}: {}.", pluralise(total, "table"), Vec::from_iter(counts).join(", "));
    let omitted: u64 = report.tables.iter().map(|list| list.omitted).sum();
    if omitted > 0 {
        text += &format!(" {} did not fit into the report.", pluralise(omitted as usize, "further table"));
    }
    Some(text)
}

fn add_servers(document: &mut Document, report: &TaskReport) {
    if report.servers.is_empty() {
        return;
    }
    document.heading("Servers");

    // The states were read before `--finish` removed the task, so they no longer apply.
    let is_finished =
        last_cutover(report).is_some_and(|cutover| cutover.stage() == CutoverStage::CutoverFinished);
    let mut columns = Vec::from(["Role", "Address", "Version"].map(Column::Text));
    if !is_finished {
        columns.push(Column::Text("State of the task"));
    }

    let mut rows = Vec::new();
    for server in &report.servers {
        let version = if server.version.is_empty() { UNKNOWN } else { &server.version };
        let mut row =
            vec![role_name(&server.source), server.address.clone(), version.to_owned(), server.state.clone()];
        row.truncate(columns.len());
        rows.push(row);
    }
    document.table(columns, rows);
}

fn role_name(source: &str) -> String {
    if source.is_empty() { "target".to_owned() } else { format!("source {source}") }
}

fn add_switches(document: &mut Document, report: &TaskReport, wording: Wording) {
    if report.switches.is_empty() {
        return;
    }
    document.heading("Switches");

    for (ReportedSwitch { cutover, checklist }, number) in report.switches.iter().zip(1..) {
        let Some(cutover) = cutover else { continue };
        document.subheading(format!("Switch {number}: to the {}", side_name(!cutover.is_back())));
        document.list(describe_switch(cutover));

        let events = cutover.timeline.iter();
        let events = events.map(|event| {
            vec![format_precise_time(event.at_ms), event.stage().label().to_owned(), event.text.clone()]
        });
        document
            .table([Column::Time("Time"), Column::Text("Stage"), Column::Text("Event")], events.collect());
        if let Some(checklist) = checklist {
            add_checks(document, &format!("The checklist before switch {number}"), checklist, wording);
        }
    }
}

/// Returns the outcome, the pause and the positions of a switch.
fn describe_switch(cutover: &Cutover) -> Vec<String> {
    let has_entered = |stage| cutover.timeline.iter().any(|event| event.stage() == stage);
    let outcome = if has_entered(CutoverStage::CutoverSwitched) {
        "completed"
    } else if has_entered(CutoverStage::CutoverUndone) {
        "undone"
    } else if cutover.stage() == CutoverStage::CutoverFinished {
        "ended before it was complete"
    } else {
        "not completed"
    };

    let options = cutover.options.clone().unwrap_or_default();
    let mut facts =
        vec![format!("Command: {}", switch_command(&cutover.task, &options)), format!("Outcome: {outcome}")];
    facts.extend(
        cutover
            .failure
            .iter()
            .map(|failure| format!("Cause: {} (error {})", failure.message, failure.err_code)),
    );
    facts.extend(cutover.pause_ms.map(|ms| format!("Pause of writes: {}", format_seconds(ms))));

    for server in &cutover.servers {
        let name = format!("{} ({})", role_name(&server.source), server.address);
        facts.extend(server.position.iter().map(|position| format!("Position of {name}: {position}")));
        if !server.accounts.is_empty() {
            let verb = if server.old_side { "lock" } else { "unlock" };
            facts.push(format!("Accounts to {verb} on {name}: {}", server.accounts.join(", ")));
        }
    }
    for write in &cutover.foreign_writes {
        let tables =
            if write.tables.is_empty() { "unknown tables".to_owned() } else { write.tables.join(", ") };
        let time = format_time(write.found_at_ms);
        facts.push(format!("Write on the idle side {}, found at {time}: {tables}", write.address));
    }
    facts
}

fn add_warnings(document: &mut Document, report: &TaskReport, wording: Wording) {
    let parts = [
        ("The task's problems", &report.findings),
        ("The pre-check", &report.pre_check),
        ("The checklist of the next switch", &report.checklist),
    ];
    if parts.iter().any(|(_, checks)| checks.is_some()) {
        document.heading("Warnings");
    }
    for (title, checks) in parts {
        if let Some(checks) = checks {
            add_checks(document, title, checks, wording);
        }
    }
}

/// Adds the complete warnings of one check, and then the lines that have passed.
fn add_checks(document: &mut Document, title: &str, checks: &ReportedChecks, wording: Wording) {
    document.subheading(format!("{title}, at {}", format_time(checks.at_ms)));
    let needs_reading = |line: &&CutoverCheck| {
        line.is_consequence
            || !line.statements.is_empty()
            || line.state() != CutoverCheckState::CutoverCheckPassed
    };
    let (notices, passed): (Vec<_>, Vec<_>) = checks.lines.iter().partition(needs_reading);
    if notices.is_empty() && checks.omitted == 0 {
        document.paragraph("No warnings.");
    }

    for line in notices {
        let (level, state) = match line.state() {
            CutoverCheckState::CutoverCheckPassed => (Level::Note, "Note"),
            CutoverCheckState::CutoverCheckWarning => (Level::Warning, "Warning"),
            CutoverCheckState::CutoverCheckBlocker => (Level::Problem, "Problem"),
        };
        document.blocks.push(Block::Notice {
            level,
            label: format!("{state} ({}):", line.name),
            text: line.message.clone(),
            advice: wording.apply(&line.advice),
        });
        document.code("sql", format_statements(&line.statements));
    }

    document.list(passed.iter().map(|line| format!("Passed ({}): {}", line.name, line.message)).collect());
    if checks.omitted > 0 {
        document.paragraph(format!(
            "{} did not fit into the report.",
            pluralise(checks.omitted as usize, "further line")
        ));
    }
}

fn format_statements(statements: &[String]) -> String {
    let terminated = |sql: &String| if sql.starts_with("--") { sql.clone() } else { format!("{sql};") };
    Vec::from_iter(statements.iter().map(terminated)).join("\n")
}

fn add_changes(document: &mut Document, report: &TaskReport) {
    let transformed = report.pre_check.iter().flat_map(|checks| checks.changes.clone());
    let transformed = Vec::from_iter(transformed);
    if report.rules.is_empty() && transformed.is_empty() {
        return;
    }

    document.heading("What was excluded or changed");
    if !report.rules.is_empty() {
        document.subheading("The task's rules");
        document.code("yaml", report.rules.trim_end().to_owned());
    }
    if !transformed.is_empty() {
        document.subheading("Changes on the way");
        document.list(transformed);
    }
    if !report.objects.is_empty() {
        document.subheading("Objects that the last diff has not found equal");
        document.list(report.objects.clone());
    }

    document.subheading("Commands that have changed rules, definitions or rows");
    if report.commands.is_empty() {
        document.paragraph("The audit log has none.");
    }
    let commands = report.commands.iter();
    let commands =
        commands.map(|entry| vec![format_time(entry.at_ms), entry.who.clone(), entry.command.clone()]);
    document
        .table([Column::Time("Time"), Column::Text("Caller"), Column::Text("Command")], commands.collect());
}

fn add_cleanup(document: &mut Document, report: &TaskReport, settings: &[String]) {
    if report.cleanup.is_none() && settings.is_empty() {
        return;
    }
    document.heading("Clean-up");
    if last_cutover(report).is_none_or(|cutover| cutover.stage() != CutoverStage::CutoverFinished) {
        document.paragraph(
            "Run this SQL only after the migration has ended, because the task needs what it removes.",
        );
    }

    for line in report.cleanup.iter().flat_map(|cleanup| &cleanup.lines) {
        document.paragraph(&line.message);
        document.code("sql", format_statements(&line.statements));
    }
    if report.cleanup.as_ref().is_some_and(|cleanup| cleanup.omitted > 0) {
        document.paragraph("Further SQL did not fit into the report.");
    }
    if !settings.is_empty() {
        document.paragraph("This SQL restores the settings that `dmctl migrate` has asked for:");
        document.code("sql", settings.join("\n"));
    }
}

/// Adds the SQL that reopens the old side of the last switch, which stays closed after `--finish`.
fn add_reopening(document: &mut Document, report: &TaskReport) {
    let Some(cutover) = last_cutover(report).filter(|cutover| cutover.has_switched()) else { return };
    let closed = Vec::from_iter(cutover.servers.iter().filter(|s| s.old_side && !s.open_sql.is_empty()));
    if !closed.is_empty() {
        document.heading("Reopening the old side");
    }

    for server in closed {
        document.paragraph(format!(
            "This SQL reopens {} ({}). Its writes would not reach the side in charge:",
            role_name(&server.source),
            server.address
        ));
        document.code("sql", format_statements(&server.open_sql));
    }
}

fn add_tables(document: &mut Document, report: &TaskReport) {
    let lists = Vec::from_iter(report.tables.iter().filter(|list| !list.tables.is_empty()));
    if !lists.is_empty() {
        document.heading("Tables");
    }
    for list in lists {
        add_tables_of_source(document, list);
    }
}

fn add_tables_of_source(document: &mut Document, list: &ReportedTables) {
    let source = list.source.clone().unwrap_or_default();
    document.subheading(format!("From source {}, at {}", source.source, format_time(list.read_at_ms)));

    let mut legend = "Tables have their names on the target. Rows copied are those of the load.".to_owned();
    let has_counts = source.counted_since_ms > 0;
    if has_counts {
        legend += &format!(
            " Changes are counted since {}, because the counts restart with the worker. They may lack those that were in \
             flight during an error.",
            format_time(source.counted_since_ms)
        );
    }
    document.paragraph(legend);

    let mut tables = Vec::from_iter(&list.tables);
    tables.sort_by_key(|table| (table.stage(), &table.table));
    let columns = [
        Column::Text("Table"),
        Column::Text("State"),
        Column::Number("Rows copied"),
        Column::Number("Inserts"),
        Column::Number("Updates"),
        Column::Number("Deletes"),
        Column::Time("Last verified"),
    ];
    document.table(columns, tables.into_iter().map(|table| table_row(table, has_counts)).collect());
}

fn table_row(table: &TableStatus, has_counts: bool) -> Vec<String> {
    let state = match table.reason.as_str() {
        "" => table.stage().label().to_owned(),
        reason => format!("{}: {reason}", table.stage().label()),
    };
    let mut rows = table.rows_copied.map_or_else(|| "-".to_owned(), format_count);
    if let Some(estimate) = table.estimated_rows {
        rows += &format!(" of about {}", format_count(estimate));
    }

    let mut row = vec![table.table.clone(), state, rows];
    let format_changes = |count| if has_counts { format_count(count) } else { "-".to_owned() };
    row.extend([table.inserts, table.updates, table.deletes].map(format_changes));
    row.push(if table.verified_at_ms == 0 { "never".to_owned() } else { format_time(table.verified_at_ms) });
    row
}

fn format_seconds(ms: u64) -> String {
    format!("{:.3} s", ms as f64 / 1000.0)
}

fn format_time(ms: u64) -> String {
    format_utc(ms, "%Y-%m-%d %H:%M:%S")
}

fn format_precise_time(ms: u64) -> String {
    format_utc(ms, "%Y-%m-%d %H:%M:%S%.3f")
}

fn format_utc(ms: u64, pattern: &str) -> String {
    DateTime::from_timestamp_millis(ms.cast_signed())
        .map_or_else(|| UNKNOWN.to_owned(), |time| time.format(pattern).to_string())
}
