//! Renders what the operator has to see before a switch or before the end of a cutover.

use super::{render_hanging, render_open_sql, render_statements, server_name};
use crate::cutover::{check_state_name, describe_stage, side_name};
use crate::name_lists::shorten_name_lists;
use crate::terminal::{Line, Screen, Tone, pluralise};
use crate::view::blocks::{join_blocks, paragraph};
use dm_proto::pb::{
    Cutover, CutoverCheck, CutoverCheckState, CutoverOptions, CutoverServer, OperateCutoverResponse,
    StopWrites,
};

/// Renders the blockers, the warnings, and what has passed. Unless the output is `verbose`, the checks that have passed
/// take one line, and long lists of names are shortened.
pub(crate) fn render_checklist(checks: &[CutoverCheck], verbose: bool, screen: &Screen) -> Vec<Line> {
    let is_shown = |check: &&CutoverCheck| {
        verbose || check.is_consequence || check.state() != CutoverCheckState::CutoverCheckPassed
    };
    let (mut shown, passed): (Vec<_>, Vec<_>) = checks.iter().partition(is_shown);
    shown.sort_by_key(|check| std::cmp::Reverse(check.state()));

    let mut lines = Vec::from_iter(shown.iter().flat_map(|check| render_check(check, verbose, screen)));
    if !passed.is_empty() {
        let text = format!("{}; --verbose lists them", pluralise(passed.len(), "check"));
        lines.push(Line::styled(Tone::Good, format!("{:9}", "PASSED")).with_span(Tone::Plain, text));
    }
    lines
}

/// Renders the state of a check in a column of fixed width.
pub(super) fn render_label(check: &CutoverCheck) -> Line {
    let tone = match check.state() {
        CutoverCheckState::CutoverCheckPassed => Tone::Good,
        CutoverCheckState::CutoverCheckWarning => Tone::Warning,
        CutoverCheckState::CutoverCheckBlocker => Tone::Bad,
    };
    let state =
        if tone == Tone::Good && check.is_consequence { "note" } else { check_state_name(check.state()) };
    Line::styled(tone, format!("{:9}", state.to_uppercase()))
}

fn render_check(check: &CutoverCheck, verbose: bool, screen: &Screen) -> Vec<Line> {
    let head = render_label(check).with_span(Tone::Strong, format!("{:11} ", check.name));
    let indent = head.width();
    let message = if verbose { check.message.clone() } else { shorten_name_lists(&check.message) };
    [
        render_hanging(head, Tone::Plain, &message, screen),
        render_hanging(
            Line::spaces(indent).with_span(Tone::Faint, "fix  "),
            Tone::Plain,
            &check.advice,
            screen,
        ),
        render_statements(&check.statements, indent),
    ]
    .concat()
}

/// Renders the checklist, the accounts, the SQL that reopens the old side, and the consequences of a switch.
pub(crate) fn render_switch_plan(plan: &OperateCutoverResponse, verbose: bool, screen: &Screen) -> Vec<Line> {
    let options = plan.options.clone().unwrap_or_default();
    let is_blocked = plan.checks.iter().any(CutoverCheck::is_blocker);

    // The consequences come last, where they stay on the screen. They can wait while the switch is blocked.
    let (consequences, checks): (Vec<_>, Vec<_>) =
        plan.checks.iter().cloned().partition(|check| check.is_consequence && !check.is_blocker());
    let checklist = render_checklist(&checks, verbose, screen);
    if is_blocked && !verbose {
        return checklist;
    }

    join_blocks([
        checklist,
        plan.servers.iter().flat_map(|server| render_accounts(server, screen)).collect(),
        render_reopening_sql(plan, screen),
        if is_blocked { Vec::new() } else { render_consequences(&options, screen) },
        render_checklist(&consequences, verbose, screen),
    ])
}

pub(super) fn render_reopening_sql(plan: &OperateCutoverResponse, screen: &Screen) -> Vec<Line> {
    let is_back = plan.options.as_ref().is_some_and(|options| options.back);
    let heading = format!(
        "Keep this SQL. It reopens the {} if the cluster is lost before the {} is opened:",
        side_name(is_back),
        side_name(!is_back)
    );
    render_open_sql(&plan.servers, true, &heading, screen)
}

pub(super) fn render_accounts(server: &CutoverServer, screen: &Screen) -> Vec<Line> {
    if server.accounts.is_empty() {
        return Vec::new();
    }
    let verb = if server.old_side { "locks" } else { "unlocks" };
    let count = pluralise(server.accounts.len(), "account");
    let mut lines =
        paragraph(Tone::Strong, &format!("The switch {verb} {count} on {}:", server_name(server)), screen);
    lines.extend(server.accounts.iter().map(|account| Line::spaces(2).with_span(Tone::Plain, account)));
    lines
}

pub(super) fn render_consequences(options: &CutoverOptions, screen: &Screen) -> Vec<Line> {
    let old = side_name(options.back);
    let new = side_name(!options.back);
    let timeout = options.timeout();
    if options.force {
        let text = "The source is reopened at once. It lacks the writes that were not replicated, and nothing is replicated \
                    afterwards. The target is closed if it returns before --finish.";
        return paragraph(Tone::Warning, text, screen);
    }

    let switch = format!(
        "The switch stops writes on the {old} and opens the {new}. It is undone if the {new} is not ready \
         within {timeout:?}."
    );
    let unproven =
        format!("The closing is unproven: no account is locked, so a client could still write to the {old}.");
    let closing = match options.stop_writes() {
        StopWrites::Accounts => {
            (Tone::Plain, "Locked accounts lose their connections, and cannot read either.".to_owned())
        }
        StopWrites::Databases => {
            (Tone::Plain, "Clients keep their connections, and their writes fail with error 1290.".to_owned())
        }
        StopWrites::Hook => (Tone::Warning, format!("The hook must stop the application. {unproven}")),
        StopWrites::Manual => (Tone::Warning, format!("Stop the application first. {unproven}")),
    };
    let way_back = if options.reverse || options.back {
        (Tone::Plain, format!("Afterwards, the {new} is replicated to the {old}."))
    } else {
        (Tone::Warning, "Without --reverse, there is no way back after the switch.".to_owned())
    };
    [(Tone::Plain, switch), closing, way_back]
        .iter()
        .flat_map(|(tone, text)| paragraph(*tone, text, screen))
        .collect()
}

/// Renders the consequences of `--finish`.
pub(crate) fn render_finish_plan(cutover: &Cutover, force: bool, screen: &Screen) -> Vec<Line> {
    let idle = side_name(!cutover.target_in_charge());
    let effect = if force {
        "With --force, no database is changed: locked accounts stay locked, removed triggers are not \
         restored, and the meta tables remain."
            .to_owned()
    } else {
        format!("The meta tables are removed. The {idle} gets its triggers back, and is not reopened.")
    };
    let text = format!(
        "{} Finishing ends replication, so you can no longer switch to the {idle}. {effect}",
        describe_stage(cutover)
    );
    paragraph(Tone::Plain, &text, screen)
}

/// Renders the SQL that remains after `--finish`: that of the `checks`, and the lines that restore `settings`.
pub(crate) fn render_cleanup(checks: &[CutoverCheck], settings: &[String], screen: &Screen) -> Vec<Line> {
    let mut lines = Vec::new();
    for check in checks {
        lines.push(Line::default());
        lines.extend(paragraph(Tone::Strong, &check.message, screen));
        lines.extend(render_statements(&check.statements, 2));
    }
    if !settings.is_empty() {
        lines.push(Line::default());
        lines.extend(paragraph(
            Tone::Strong,
            "To restore the settings that `dmctl migrate` has asked for:",
            screen,
        ));
        lines.extend(settings.iter().map(|line| Line::spaces(2).with_span(Tone::Accent, line)));
    }
    lines
}
