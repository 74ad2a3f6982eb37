//! Escapes, measures and wraps untrusted text for a terminal.

use crate::shell_words::split_arguments;

/// The end of a line after which a shell continues to read the command.
const CONTINUATION: &str = " \\";

/// Returns true for control characters other than newline and tab, and for bidirectional marks, which can
/// disguise the text after them.
fn is_terminal_control(c: char) -> bool {
    let direction = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    direction || (c.is_control() && c != '\n' && c != '\t')
}

/// Replaces each terminal control character by the result of `escape` for its code point.
fn replace_controls(text: &str, escape: impl Fn(u32) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_terminal_control(c) {
            out.push_str(&escape(c.into()));
        } else {
            out.push(c);
        }
    }
    out
}

/// Escapes terminal control characters as `\u{1b}`. Newlines and tabs are kept.
pub(crate) fn escape_controls(text: &str) -> String {
    replace_controls(text, |c| format!("\\u{{{c:x}}}"))
}

/// Escapes terminal control characters as `\u001b`, which preserves the meaning of JSON text.
pub(crate) fn escape_controls_in_json(text: &str) -> String {
    replace_controls(text, |c| format!("\\u{c:04x}"))
}

/// Returns the width of `text` in terminal cells.
pub(crate) fn display_width(text: &str) -> usize {
    console::measure_text_width(text)
}

/// Returns the longest prefix of `text` that fits into `cells` terminal cells.
pub(super) fn fitting_prefix(text: &str, cells: usize) -> &str {
    let mut taken = 0;
    for (at, c) in text.char_indices() {
        taken += display_width(c.encode_utf8(&mut [0; 4]));
        if taken > cells {
            return &text[..at];
        }
    }
    text
}

/// Escapes `text` and wraps it into lines of at most `cells` terminal cells. A word is split only if it is
/// longer than a line.
pub(crate) fn wrap(text: &str, cells: usize) -> Vec<String> {
    // The widest character has to fit.
    let cells = cells.max(4);
    let text = escape_controls(text).replace(['\n', '\t'], " ");

    let mut lines: Vec<String> = Vec::new();
    for mut word in split_words(&text, cells) {
        if let Some(line) = lines.last_mut()
            && !line.is_empty()
            && display_width(line) + 1 + display_width(word) <= cells
        {
            line.push(' ');
            line.push_str(word);
        } else if let Some(parts) = wrap_command(word, cells) {
            lines.extend(parts);
        } else {
            while !word.is_empty() {
                let (head, rest) = word.split_at(fitting_prefix(word, cells).len());
                lines.push(head.to_owned());
                word = rest;
            }
        }
    }

    lines.retain(|line| !line.is_empty());
    lines
}

/// Splits `text` at spaces. A command in backticks counts as one word if [`wrap_command`] can lay it out.
fn split_words(text: &str, cells: usize) -> Vec<&str> {
    let mut words = Vec::new();
    let mut rest = text.trim_start_matches(' ');
    while !rest.is_empty() {
        let word_end = |from: usize| rest[from..].find(' ').map_or(rest.len(), |at| from + at);
        let command = rest.strip_prefix('`').filter(|quoted| quoted.starts_with("dm"));
        let command_end = command.and_then(|quoted| quoted.find('`')).map(|at| word_end(at + 1));
        let end = command_end
            .filter(|end| wrap_command(&rest[..*end], cells).is_some())
            .unwrap_or_else(|| word_end(0));
        words.push(&rest[..end]);
        rest = rest[end..].trim_start_matches(' ');
    }
    words
}

/// Wraps a command between its arguments, with line continuations, so that a copy of the lines runs as one
/// command. Returns `None` if an argument is wider than `cells`.
fn wrap_command(command: &str, cells: usize) -> Option<Vec<String>> {
    let mut lines = Vec::new();
    let mut rest = command;
    while display_width(rest) > cells {
        let head = fitting_prefix(rest, cells + 1 - CONTINUATION.len());
        let (at, _) = head.rmatch_indices(' ').find(|(at, _)| split_arguments(&head[..*at]).is_ok())?;
        lines.push(format!("{}{CONTINUATION}", &head[..at]));
        rest = &rest[at + 1..];
    }
    lines.push(rest.to_owned());
    Some(lines)
}

/// Escapes `text` and wraps only those of its lines that are wider than `cells`.
pub(crate) fn wrap_lines(text: &str, cells: usize) -> Vec<String> {
    let fit = |line: &str| -> Vec<String> {
        if display_width(line) <= cells {
            return vec![line.to_owned()];
        }
        let indent = (line.len() - line.trim_start_matches(' ').len()).min(cells / 4);
        wrap(line, cells - indent).iter().map(|part| " ".repeat(indent) + part).collect()
    };
    escape_controls(text).lines().flat_map(fit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_measured_in_cells() {
        assert_eq!(wrap("one two\nthree", 7), ["one two", "three"]);
        assert_eq!(wrap("a 订单订单订 b", 5), ["a", "订单", "订单", "订 b"]);
        assert_eq!(wrap("\u{1b}[2J", 80), ["\\u{1b}[2J"]);
        assert!(wrap(" ", 80).is_empty());
    }

    #[test]
    fn json_keeps_its_meaning() {
        let json = escape_controls_in_json("\"a\u{202e}b\"");
        assert_eq!(
            (json.is_ascii(), serde_json::from_str::<String>(&json).unwrap()),
            (true, "a\u{202e}b".into())
        );
    }
}
