//! Findings: what is wrong, since when, and what to type.

use super::units::{plural, since};
use crate::terminal::{Line, Screen, Tone, width, wrap};
use dm_proto::pb::{Finding, Severity};

/// A cause may hold a whole statement; JSON has all of it.
const CAUSE_LINES: usize = 6;
const BRIEF_LINES: usize = 3;
const LABEL: usize = "CRITICAL  ".len();
const NAME: usize = "cause  ".len();
/// On a screen with fewer columns the details stand below the label, not beside it.
const NARROW: usize = 70;

fn label(severity: Severity) -> (&'static str, Tone) {
    match severity {
        Severity::Critical => ("CRITICAL", Tone::Bad),
        Severity::Warning => ("WARNING", Tone::Warning),
        Severity::Notice => ("NOTICE", Tone::Faint),
    }
}

/// `1 critical, 2 warnings`; empty without findings.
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

/// All that is known of it. A command is neither cut nor broken, so that it can be copied.
pub fn whole(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let mut lines = summary(finding, now_ms, screen);
    lines.extend(detail("cause", cause(finding), CAUSE_LINES, screen));
    lines.extend(detail("place", &finding.place, usize::MAX, screen));
    lines.extend(detail("do", &finding.advice, usize::MAX, screen));
    lines.extend(finding.remedies.iter().map(|remedy| command(&remedy.command, screen)));
    lines
}

/// Its summary, a short form of its cause, and the most likely way out.
pub fn brief(finding: &Finding, now_ms: u64, screen: &Screen) -> Vec<Line> {
    let mut lines = summary(finding, now_ms, screen);
    lines.extend(detail("cause", cause(finding), BRIEF_LINES, screen));
    if finding.cause.is_empty() || finding.remedies.is_empty() {
        lines.extend(detail("do", &finding.advice, BRIEF_LINES, screen));
    }
    lines.extend(finding.remedies.iter().take(1).flat_map(|remedy| continued(&remedy.command, screen)));
    lines
}

fn indent(screen: &Screen) -> usize {
    if screen.columns < NARROW { 2 } else { LABEL }
}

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

/// Without the two positions with which DM's errors begin: they would fill the first lines, and `place` says where it is.
fn cause(finding: &Finding) -> &str {
    let after_positions = || {
        let end = finding.cause.strip_prefix("startLocation: [")?.split_once("endLocation: [")?.1;
        Some(end.split_once(']')?.1.trim_start_matches([',', ':', ' ']))
    };
    after_positions().unwrap_or(&finding.cause)
}

/// A text of more than `most` lines loses its middle: a database's own words come last.
fn detail(name: &str, text: &str, most: usize, screen: &Screen) -> Vec<Line> {
    let room = screen.columns.saturating_sub(indent(screen) + NAME);
    let mut parts = wrap(text, room);
    if parts.len() > most {
        let (head, left_out) = (most / 2, parts.len() - most);
        parts.drain(head..head + left_out);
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

/// A command for a screen that does not wrap: broken between its words, as a shell continues lines.
fn continued(text: &str, screen: &Screen) -> Vec<Line> {
    let room = screen.columns.saturating_sub(indent(screen) + "$  \\".len());
    let mut quoted = false;
    let words = text.split(|c| {
        quoted ^= c == '\'';
        c == ' ' && !quoted
    });
    let mut parts: Vec<String> = Vec::new();
    for word in words {
        match parts.last_mut() {
            // A quote within a name is written `'\''`, after which blanks can't be told apart by counting.
            Some(last) if width(last) + 1 + width(word) <= room || text.contains('\\') => {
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
    fn a_long_command_is_continued_between_its_words() {
        let screen = Screen { columns: 28, ..Screen::PIPE };
        let lines = continued("dmctl resume-task 'my own shop' -s s1", &screen);
        assert_eq!(screen.text(&lines), "  $ dmctl resume-task \\\n    'my own shop' -s s1");
    }

    #[test]
    fn a_long_cause_keeps_its_beginning_and_the_words_of_the_database() {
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
