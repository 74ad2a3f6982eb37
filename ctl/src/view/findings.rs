//! Renders findings: the problem, its age and the commands that fix it.

use super::failed_transaction::summarise_skip;
use crate::terminal::{Line, Screen, Tone, display_width, format_age, pluralise, wrap};
use dm_proto::error::shell_word;
use dm_proto::error_text::strip_locations;
use dm_proto::pb::{Finding, Severity};

/// A cause may quote an entire statement. The JSON output has the full text.
const MAX_CAUSE_LINES: usize = 6;
const MAX_BRIEF_LINES: usize = 3;
const SEVERITY_WIDTH: usize = "CRITICAL  ".len();
const DETAIL_NAME_WIDTH: usize = "cause  ".len();
/// On a narrower screen, the details start below the severity instead of to its right.
const NARROW_SCREEN_WIDTH: usize = 70;

fn severity_label(severity: Severity) -> (&'static str, Tone) {
    match severity {
        Severity::Critical => ("CRITICAL", Tone::Bad),
        Severity::Warning => ("WARNING", Tone::Warning),
        Severity::Notice => ("NOTICE", Tone::Faint),
    }
}

/// Counts the findings by severity, as in `1 critical, 2 warnings`. The line is empty if there are none.
pub(super) fn severity_counts(findings: &[Finding]) -> Line {
    let mut line = Line::default();
    for severity in [Severity::Critical, Severity::Warning, Severity::Notice] {
        let text = match (findings.iter().filter(|f| f.severity() == severity).count(), severity) {
            (0, _) => continue,
            (number, Severity::Critical) => format!("{number} critical"),
            (number, Severity::Warning) => pluralise(number, "warning"),
            (number, Severity::Notice) => pluralise(number, "notice"),
        };
        let comma = if line.width() == 0 { "" } else { ", " };
        let (_, tone) = severity_label(severity);
        line = line.with_span(Tone::Plain, comma).with_span(tone, text);
    }
    line
}

/// Renders a finding with all its details. Commands are neither truncated nor wrapped, so that they can be
/// copied.
pub(crate) fn render_finding(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let mut lines = render_summary(finding, now_ms, screen);
    lines.extend(render_detail("cause", strip_locations(&finding.cause), MAX_CAUSE_LINES, screen));
    lines.extend(render_detail("at", &finding.place, usize::MAX, screen));
    lines.extend(render_skip(finding, usize::MAX, screen));
    lines.extend(render_detail("fix", &finding.advice, usize::MAX, screen));
    if finding.transaction.as_ref().is_some_and(|failed| !failed.tables.is_empty()) {
        let show =
            format!("dmctl binlog show {} -s {}", shell_word(&finding.task), shell_word(&finding.source));
        lines.extend(render_detail("rows", &format!("`{show}` has the details."), usize::MAX, screen));
    }
    lines.extend(finding.remedies.iter().map(|remedy| render_command(&remedy.command, screen)));
    lines
}

/// Renders the summary of a finding, a shortened cause and the first remedy.
pub(super) fn render_brief_finding(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let mut lines = render_summary(finding, now_ms, screen);
    lines.extend(render_detail("cause", strip_locations(&finding.cause), MAX_BRIEF_LINES, screen));
    lines.extend(render_skip(finding, MAX_BRIEF_LINES, screen));
    if finding.cause.is_empty() || finding.remedies.is_empty() {
        lines.extend(render_detail("fix", &finding.advice, MAX_BRIEF_LINES, screen));
    }
    if let Some(remedy) = finding.remedies.first() {
        lines.extend(render_wrapped_command(&remedy.command, screen));
    }
    lines
}

/// Renders what a skip would discard, if the finding offers one.
fn render_skip(finding: &Finding, max_lines: usize, screen: &Screen) -> Vec<Line> {
    if !finding.remedies.iter().any(|remedy| remedy.action == "skip") {
        return Vec::new();
    }
    render_detail(
        "skip",
        &summarise_skip(&finding.transaction.clone().unwrap_or_default()),
        max_lines,
        screen,
    )
}

/// Returns the number of cells by which the details of a finding are indented.
fn detail_indent(screen: &Screen) -> usize {
    if screen.columns < NARROW_SCREEN_WIDTH { 2 } else { SEVERITY_WIDTH }
}

/// Renders the headline of a finding: its severity, summary, error code and age.
fn render_summary(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let (word, tone) = severity_label(finding.severity());
    let strength = if finding.severity() == Severity::Notice { Tone::Plain } else { Tone::Strong };
    let parts = wrap(&finding.summary, screen.columns.saturating_sub(SEVERITY_WIDTH));
    let mut lines: Vec<Line> = Vec::new();
    for part in parts {
        let head = if lines.is_empty() {
            Line::styled(tone, word).append(Line::spaces(SEVERITY_WIDTH - word.len()))
        } else {
            Line::spaces(SEVERITY_WIDTH)
        };
        lines.push(head.with_span(strength, part));
    }

    let mut notes = Vec::new();
    if finding.code != 0 {
        notes.push(format!("error {}", finding.code));
    }
    let age = format_age(finding.since_ms, now_ms);
    if !age.is_empty() {
        notes.push(format!("for {age}"));
    }

    // The notes go on the last line of the summary if they fit.
    if !notes.is_empty() {
        let notes = format!("({})", notes.join(", "));
        let head = match lines.pop_if(|last| last.width() + 1 + display_width(&notes) <= screen.columns) {
            Some(last) => last.with_span(Tone::Plain, " "),
            None => Line::spaces(SEVERITY_WIDTH),
        };
        lines.push(screen.fit(head.with_span(Tone::Faint, notes)));
    }
    lines
}

/// Renders `text` with the label `name`. Text beyond `max_lines` is removed from the middle, because the
/// database's own error comes last.
fn render_detail(name: &str, text: &str, max_lines: usize, screen: &Screen) -> Vec<Line> {
    let available = screen.columns.saturating_sub(detail_indent(screen) + DETAIL_NAME_WIDTH);
    let mut parts = wrap(text, available);
    if parts.len() > max_lines {
        let head = max_lines / 2;
        let omitted = parts.len() - max_lines;
        parts.drain(head..head + omitted);
        parts[head - 1].push_str(&format!(" {}", screen.ellipsis()));
    }

    let line = |(n, part): (usize, String)| {
        let name = if n == 0 { name } else { "" };
        let head = Line::spaces(detail_indent(screen))
            .with_span(Tone::Faint, name)
            .append(Line::spaces(DETAIL_NAME_WIDTH - name.len()));
        screen.fit(head.with_span(Tone::Plain, part))
    };
    parts.into_iter().enumerate().map(line).collect()
}

fn render_command(text: &str, screen: &Screen) -> Line {
    Line::spaces(detail_indent(screen)).with_span(Tone::Faint, "$ ").with_span(Tone::Accent, text)
}

/// Renders a command for a screen that does not wrap, with shell line continuations between its arguments.
fn render_wrapped_command(text: &str, screen: &Screen) -> Vec<Line> {
    let available = screen.columns.saturating_sub(detail_indent(screen) + "$  \\".len());
    let mut quoted = false;
    let words = text.split(|c| {
        quoted ^= c == '\'';
        c == ' ' && !quoted
    });

    let mut parts: Vec<String> = Vec::new();
    for word in words {
        match parts.last_mut() {
            // With backslashes or double quotes, counting single quotes does not find the argument
            // boundaries, so keep one line.
            Some(last)
                if display_width(last) + 1 + display_width(word) <= available
                    || text.contains(['\\', '"']) =>
            {
                last.push_str(&format!(" {word}"));
            }
            Some(last) => {
                last.push_str(" \\");
                parts.push(word.to_owned());
            }
            None => parts.push(word.to_owned()),
        }
    }

    let line = |(n, part): (usize, &String)| match n {
        0 => render_command(part, screen),
        _ => Line::spaces(detail_indent(screen) + 2).with_span(Tone::Accent, part),
    };
    parts.iter().enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_command_is_wrapped_between_arguments() {
        let screen = Screen { columns: 28, ..Screen::PIPE };
        let lines = render_wrapped_command("dmctl resume-task 'my own shop' -s s1", &screen);
        assert_eq!(screen.render(&lines), "  $ dmctl resume-task \\\n    'my own shop' -s s1");
        let lines = render_wrapped_command(r#"dmctl resume-task "the big shop's task" -s s1"#, &screen);
        assert_eq!(lines.len(), 1, "a continuation must not split a quoted name");
    }

    #[test]
    fn a_long_cause_keeps_its_start_and_the_database_error() {
        let positions =
            "startLocation: [position: (b.1, 4), gtid-set: ], endLocation: [position: (b.1, 9), gtid-set: ]";
        let cause = format!("{positions}: execute {} Error 1062", "word ".repeat(500));
        let screen = Screen { columns: 80, ..Screen::PIPE };
        let lines =
            render_finding(&Finding { summary: "it".into(), cause, ..Default::default() }, 0, &screen);
        let text = screen.render(&lines);
        assert_eq!(lines.len(), 1 + MAX_CAUSE_LINES, "{text}");
        assert!(
            text.contains("cause  execute word") && text.contains("...") && text.ends_with("1062"),
            "{text}"
        );
    }
}
