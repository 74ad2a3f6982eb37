//! Renders the plan of a switch that is about to begin. Everything that bears on the decision must be on
//! the screen together with the question, so long material comes first and may scroll away.

use super::plan::{
    render_accounts, render_checklist, render_consequences, render_label, render_reopening_sql,
};
use super::{render_hanging, render_statements, server_name};
use crate::name_lists::shorten_name_lists;
use crate::terminal::{Line, Screen, Tone, pluralise};
use crate::view::blocks::{join_blocks, paragraph};
use dm_proto::pb::{CutoverCheck, CutoverCheckState, CutoverServer, OperateCutoverResponse};

/// The empty line below the warnings, and the question.
const RESERVED_LINES: usize = 2;
/// The warnings get this many lines even on a smaller screen.
const MIN_WARNING_LINES: usize = 4;
/// Accounts that need more lines are listed further up, and only counted above the question.
const MAX_ACCOUNT_LINES: usize = 4;
const SEE_ABOVE: &str = "(more above)";

/// Renders a plan without blockers, so that its warnings and consequences fit on the last screen.
pub(crate) fn render_decision(plan: &OperateCutoverResponse, verbose: bool, screen: &Screen) -> Vec<Line> {
    let mut closing = render_verification(&plan.checks, screen);
    let mut listed_accounts = Vec::new();
    let inline_accounts = render_inline_accounts(&plan.servers, screen);
    if inline_accounts.len() <= MAX_ACCOUNT_LINES {
        closing.extend(inline_accounts);
    } else {
        listed_accounts.extend(plan.servers.iter().flat_map(|server| render_accounts(server, screen)));
        closing.extend(render_account_count(&plan.servers, screen));
    }
    closing.extend(render_consequences(&plan.options.clone().unwrap_or_default(), screen));

    let is_passed = |check: &CutoverCheck| check.state() == CutoverCheckState::CutoverCheckPassed;
    let (mut above, mut warnings): (Vec<_>, Vec<_>) =
        plan.checks.iter().cloned().partition(|check| is_passed(check) && !check.is_consequence);
    // What needs an action comes before what merely differs, and the notes come last.
    warnings.sort_by_key(|warning| (is_passed(warning), warning.is_consequence));
    let room = screen.rows.saturating_sub(closing.len() + RESERVED_LINES).max(MIN_WARNING_LINES);
    let digest = WarningDigest::fit(&warnings, room, verbose, screen);
    above.extend(digest.incomplete);

    join_blocks([
        render_checklist(&above, verbose, screen),
        render_reopening_sql(plan, screen),
        listed_accounts,
        digest.lines,
        closing,
    ])
}

/// Says how old the evidence is that both sides are equal. Without such evidence, the checklist has a warning.
fn render_verification(checks: &[CutoverCheck], screen: &Screen) -> Vec<Line> {
    let is_verified = |check: &&CutoverCheck| {
        check.name == "diff" && check.state() == CutoverCheckState::CutoverCheckPassed
    };
    match checks.iter().find(is_verified) {
        Some(check) => paragraph(Tone::Plain, &format!("Verification: {}.", check.message), screen),
        None => Vec::new(),
    }
}

fn render_inline_accounts(servers: &[CutoverServer], screen: &Screen) -> Vec<Line> {
    let mut lines = Vec::new();
    for server in servers.iter().filter(|server| !server.accounts.is_empty()) {
        let verb = if server.old_side { "locks" } else { "unlocks" };
        let count = pluralise(server.accounts.len(), "account");
        let text =
            format!("The switch {verb} {count} on {}: {}", server_name(server), server.accounts.join(", "));
        lines.extend(paragraph(Tone::Strong, &text, screen));
    }
    lines
}

fn render_account_count(servers: &[CutoverServer], screen: &Screen) -> Vec<Line> {
    let count = |old_side: bool| -> usize {
        servers.iter().filter(|server| server.old_side == old_side).map(|server| server.accounts.len()).sum()
    };
    let locked = pluralise(count(true), "account");
    let text = format!("The switch locks {locked} and unlocks {}, which are listed above.", count(false));
    paragraph(Tone::Strong, &text, screen)
}

/// The warnings and the notes as they appear directly above the question.
#[derive(Default)]
struct WarningDigest {
    lines: Vec<Line>,
    /// The warnings that `lines` abridges or omits, and that must therefore be printed further up.
    incomplete: Vec<CutoverCheck>,
}

impl WarningDigest {
    /// Abridges the longest warnings until all fit into `room` rows.
    fn fit(warnings: &[CutoverCheck], room: usize, verbose: bool, screen: &Screen) -> Self {
        let heights =
            warnings.iter().map(|warning| count_rows(&render_complete(warning, verbose, screen), screen));
        let greatest_height = heights.max().unwrap_or(1).clamp(1, room);
        for max_rows in (1..=greatest_height).rev() {
            let digest = Self::with_limit(warnings, max_rows, verbose, screen);
            if count_rows(&digest.lines, screen) <= room {
                return digest;
            }
        }

        // There are more warnings than rows.
        let (shown, omitted) = warnings.split_at(warnings.len().min(room - 1));
        let mut digest = Self::with_limit(shown, 1, verbose, screen);
        let text = format!("{} above", pluralise(omitted.len(), "more warning"));
        digest.lines.push(Line::styled(Tone::Warning, "WARNING  ").with_span(Tone::Plain, text));
        digest.incomplete.extend_from_slice(omitted);
        digest
    }

    fn with_limit(warnings: &[CutoverCheck], max_rows: usize, verbose: bool, screen: &Screen) -> Self {
        let mut digest = Self::default();
        for warning in warnings {
            let complete = render_complete(warning, verbose, screen);
            if count_rows(&complete, screen) <= max_rows {
                digest.lines.extend(complete);
            } else {
                digest.lines.extend(render_abridged(warning, max_rows, screen));
                digest.incomplete.push(warning.clone());
            }
        }
        digest
    }
}

/// Counts the rows that `lines` take on the screen. The terminal itself wraps a long line of SQL.
fn count_rows(lines: &[Line], screen: &Screen) -> usize {
    lines.iter().map(|line| line.width().div_ceil(screen.columns.max(1)).max(1)).sum()
}

/// Renders the message and the advice as one paragraph, followed by the SQL.
fn render_complete(warning: &CutoverCheck, verbose: bool, screen: &Screen) -> Vec<Line> {
    let mut text = if verbose { warning.message.clone() } else { shorten_name_lists(&warning.message) };
    if !warning.advice.is_empty() {
        text = format!("{}. {}", text.trim_end_matches('.'), warning.advice);
    }

    let head = render_head(warning, screen);
    let statements = render_statements(&warning.statements, head.width());
    [render_hanging(head, Tone::Plain, &text, screen), statements].concat()
}

/// Renders the start of the message. The advice is omitted entirely, because a part of a command must not be copied.
fn render_abridged(warning: &CutoverCheck, max_rows: usize, screen: &Screen) -> Vec<Line> {
    let message = shorten_name_lists(&warning.message);
    let mut lines = render_hanging(render_head(warning, screen), Tone::Plain, &message, screen);
    let is_cut = lines.len() > max_rows;
    lines.truncate(max_rows);

    if let Some(mut last) = lines.pop() {
        if is_cut {
            last = last.with_span(Tone::Faint, screen.ellipsis());
        }
        let width = screen.columns.saturating_sub(SEE_ABOVE.len() + 1);
        lines.push(last.truncate(width, screen.ellipsis()).with_span(Tone::Faint, format!(" {SEE_ABOVE}")));
    }
    lines
}

fn render_head(warning: &CutoverCheck, screen: &Screen) -> Line {
    let label = render_label(warning);
    // A log has room for the name of the check, by which a script can select warnings.
    if screen.is_pipe() { label.with_span(Tone::Strong, format!("{:11} ", warning.name)) } else { label }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCREEN: Screen = Screen { columns: 80, rows: 24, ..Screen::PIPE };

    fn plan(warning_count: usize, account_count: usize) -> OperateCutoverResponse {
        let warning = |n: usize| CutoverCheck {
            name: "settings".to_owned(),
            state: CutoverCheckState::CutoverCheckWarning.into(),
            message: format!("warning-{n} {}", "has many words ".repeat(n % 12)),
            advice: format!("Run `dmctl diff task-{n}`."),
            ..Default::default()
        };
        let source = CutoverServer {
            source: "s1".to_owned(),
            old_side: true,
            accounts: (0..account_count).map(|n| format!("user-{n}@%")).collect(),
            open_sql: vec!["SET GLOBAL read_only = OFF".to_owned()],
            ..Default::default()
        };
        OperateCutoverResponse {
            checks: (0..warning_count).map(warning).collect(),
            servers: vec![source],
            ..Default::default()
        }
    }

    #[test]
    fn the_last_screen_names_or_counts_every_warning_and_nothing_is_lost() {
        for (warning_count, account_count) in [(0, 0), (2, 1), (9, 2), (12, 60), (40, 60)] {
            let lines = render_decision(&plan(warning_count, account_count), false, &SCREEN);
            let text = SCREEN.render(&lines);
            // The question takes the last line.
            let last_screen = SCREEN.render(&lines[lines.len().saturating_sub(SCREEN.rows - 1)..]);

            let named =
                (0..warning_count).take_while(|n| last_screen.contains(&format!("warning-{n}"))).count();
            let counts_the_rest = last_screen.contains(&format!("{} more warnings", warning_count - named));
            assert!(named == warning_count || counts_the_rest, "{text}");
            assert!(last_screen.contains("there is no way back"), "{text}");
            assert!(lines.iter().all(|line| line.width() <= SCREEN.columns), "{text}");

            assert!((0..warning_count).all(|n| text.contains(&format!("`dmctl diff task-{n}`"))), "{text}");
            assert!((0..account_count).all(|n| text.contains(&format!("user-{n}@%"))), "{text}");
            assert!(text.contains("SET GLOBAL read_only = OFF;"), "{text}");
        }
    }
}
