//! Renders findings: the problem, its age and the commands that fix it.

use super::units::{plural, since};
use crate::terminal::{Line, Screen, Tone, width, wrap};
use dm_proto::error_text::strip_locations;
use dm_proto::pb::{Finding, Severity};

/// A cause may quote an entire statement. The JSON output has the full text.
const CAUSE_LINES: usize = 6;
const BRIEF_LINES: usize = 3;
const LABEL: usize = "CRITICAL  ".len();
const NAME: usize = "cause  ".len();
/// On a narrower screen, the details start below the severity instead of to its right.
const NARROW: usize = 70;

fn label(severity: Severity) -> (&'static str, Tone) {
    match severity {
        Severity::Critical => ("CRITICAL", Tone::Bad),
        Severity::Warning => ("WARNING", Tone::Warning),
        Severity::Notice => ("NOTICE", Tone::Faint),
    }
}

/// Counts the findings by severity, as in `1 critical, 2 warnings`. The line is empty if there are none.
pub fn tally(findings: &[Finding]) -> Line {
    let mut line = Line::default();
    for severity in [Severity::Critical, Severity::Warning, Severity::Notice] {
        let text = match (findings.iter().filter(|f| f.severity() == severity).count(), severity) {
            (0, _) => continue,
            (number, Severity::Critical) => format!("{number} critical"),
            (number, Severity::Warning) => plural(number, "warning"),
            (number, Severity::Notice) => plural(number, "notice"),
        };
        let comma = if line.width() == 0 { "" } else { ", " };
        line = line.with(Tone::Plain, comma).with(label(severity).1, text);
    }
    line
}

/// Renders a finding with all its details. Commands are neither truncated nor wrapped, so that they can be
/// copied.
pub fn whole(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let mut lines = summary(finding, now_ms, screen);
    lines.extend(detail("cause", strip_locations(&finding.cause), CAUSE_LINES, screen));
    lines.extend(detail("at", &finding.place, usize::MAX, screen));
    lines.extend(detail("fix", &finding.advice, usize::MAX, screen));
    lines.extend(finding.remedies.iter().map(|remedy| command(&remedy.command, screen)));
    lines
}

/// Renders the summary of a finding, a shortened cause and the first remedy.
pub fn brief(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let mut lines = summary(finding, now_ms, screen);
    lines.extend(detail("cause", strip_locations(&finding.cause), BRIEF_LINES, screen));
    if finding.cause.is_empty() || finding.remedies.is_empty() {
        lines.extend(detail("fix", &finding.advice, BRIEF_LINES, screen));
    }
    lines.extend(finding.remedies.iter().take(1).flat_map(|remedy| continued(&remedy.command, screen)));
    lines
}

/// Returns the number of cells by which the details of a finding are indented.
fn indent(screen: &Screen) -> usize {
    if screen.columns < NARROW { 2 } else { LABEL }
}

/// Renders the headline of a finding: its severity, summary, error code and age.
fn summary(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let (word, tone) = label(finding.severity());
    let strength = if finding.severity() == Severity::Notice { Tone::Plain } else { Tone::Strong };
    let parts = wrap(&finding.summary, screen.columns.saturating_sub(LABEL));
    let mut lines: Vec<Line> = Vec::new();
    for part in parts {
        let head = match lines.is_empty() {
            true => Line::of(tone, word).then(Line::blanks(LABEL - word.len())),
            false => Line::blanks(LABEL),
        };
        lines.push(head.with(strength, part));
    }
    let age = since(finding.since_ms, now_ms);
    let notes = [
        (finding.code != 0).then(|| format!("error {}", finding.code)),
        (!age.is_empty()).then(|| format!("for {age}")),
    ];
    let notes = notes.into_iter().flatten().collect::<Vec<_>>().join(", ");
    if !notes.is_empty() {
        let notes = format!("({notes})");
        let head = match lines.pop_if(|last| last.width() + 1 + width(&notes) <= screen.columns) {
            Some(last) => last.with(Tone::Plain, " "),
            None => Line::blanks(LABEL),
        };
        lines.push(screen.fit(head.with(Tone::Faint, notes)));
    }
    lines
}

/// Renders `text` with the label `name`. Text beyond `max_lines` is removed from the middle, because the
/// database's own error comes last.
fn detail(name: &str, text: &str, max_lines: usize, screen: &Screen) -> Vec<Line> {
    let available = screen.columns.saturating_sub(indent(screen) + NAME);
    let mut parts = wrap(text, available);
    if parts.len() > max_lines {
        let (head, omitted) = (max_lines / 2, parts.len() - max_lines);
        parts.drain(head..head + omitted);
        parts[head - 1].push_str(&format!(" {}", screen.ellipsis()));
    }
    let line = |(n, part): (usize, String)| {
        let name = if n == 0 { name } else { "" };
        let head = Line::blanks(indent(screen)).with(Tone::Faint, name).then(Line::blanks(NAME - name.len()));
        screen.fit(head.with(Tone::Plain, part))
    };
    parts.into_iter().enumerate().map(line).collect()
}

fn command(text: &str, screen: &Screen) -> Line {
    Line::blanks(indent(screen)).with(Tone::Faint, "$ ").with(Tone::Accent, text)
}

/// Renders a command for a screen that does not wrap, with shell line continuations between its arguments.
fn continued(text: &str, screen: &Screen) -> Vec<Line> {
    let available = screen.columns.saturating_sub(indent(screen) + "$  \\".len());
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
            Some(last) if width(last) + 1 + width(word) <= available || text.contains(['\\', '"']) => {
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
        0 => command(part, screen),
        _ => Line::blanks(indent(screen) + 2).with(Tone::Accent, part),
    };
    parts.iter().enumerate().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_command_is_wrapped_between_arguments() {
        let screen = Screen { columns: 28, ..Screen::PIPE };
        let lines = continued("dmctl resume-task 'my own shop' -s s1", &screen);
        assert_eq!(screen.text(&lines), "  $ dmctl resume-task \\\n    'my own shop' -s s1");
        let lines = continued(r#"dmctl resume-task "the big shop's task" -s s1"#, &screen);
        assert_eq!(lines.len(), 1, "a continuation must not split a quoted name");
    }

    #[test]
    fn a_long_cause_keeps_its_start_and_the_database_error() {
        let positions =
            "startLocation: [position: (b.1, 4), gtid-set: ], endLocation: [position: (b.1, 9), gtid-set: ]";
        let cause = format!("{positions}: execute {} Error 1062", "word ".repeat(500));
        let screen = Screen { columns: 80, ..Screen::PIPE };
        let lines = whole(&Finding { summary: "it".into(), cause, ..Default::default() }, 0, &screen);
        let text = screen.text(&lines);
        assert_eq!(lines.len(), 1 + CAUSE_LINES, "{text}");
        assert!(
            text.contains("cause  execute word") && text.contains("...") && text.ends_with("1062"),
            "{text}"
        );
    }
}
