//! Renders a differing row so that different values never look the same.

use super::{LABEL_WIDTH, label, omission};
use crate::terminal::{Line, Screen, Tone};
use dm_proto::pb::{DiffColumn, DiffRow, DiffRowKind, DiffValue};

const MAX_COLUMNS: usize = 4;
/// Both lengths are even, so that the two digits of a byte stay together.
const MAX_VALUE_CHARS: usize = 48;
const CONTEXT_CHARS: usize = 16;
/// Groups of ASCII characters that many fonts draw alike.
const ASCII_LOOK_ALIKES: [&str; 2] = ["Il1|", "O0"];

/// Renders the kind and the key of a row, followed by the values that differ.
pub(super) fn render_row(row: &DiffRow, screen: &Screen) -> Vec<Line> {
    let (kind, is_pair) = match row.kind() {
        DiffRowKind::DiffRowDifferent => ("different", true),
        DiffRowKind::DiffRowMissing => ("missing", false),
        DiffRowKind::DiffRowExtra => ("extra", false),
    };
    let has_key = row.columns.iter().any(|column| column.key);
    let identity = row.columns.iter().filter(|column| column.key || !has_key).filter_map(|column| {
        let value = column.source.as_ref().or(column.target.as_ref())?;
        Some(format!("{}={}", column.name, format_value(value, 0)))
    });
    let copies = if row.count > 1 { format!(" ({} times)", row.count) } else { String::new() };
    let head = label(Tone::Warning, kind).with_span(Tone::Plain, identity.collect::<Vec<_>>().join(", "));
    let mut lines = vec![head.with_span(Tone::Faint, copies)];

    let differing: Vec<_> = row.columns.iter().filter(|column| is_pair && column.differs).collect();
    let values = differing.iter().take(MAX_COLUMNS).flat_map(|column| render_column(column));
    let indent = if screen.columns < 100 { 4 } else { LABEL_WIDTH };
    let values = values.chain(omission(differing.len(), MAX_COLUMNS, "more column"));
    lines.extend(values.map(|line| Line::spaces(indent).append(line)));
    lines
}

/// Renders the source value above the target value. The lines are not fitted to the screen, because that
/// could cut off the difference.
fn render_column(column: &DiffColumn) -> Vec<Line> {
    let (Some(source), Some(target)) = (&column.source, &column.target) else { return Vec::new() };

    // A long common prefix is skipped, so that the first difference is shown.
    let common = source.text.chars().zip(target.text.chars()).take_while(|(a, b)| a == b).count();
    let skip = if common < MAX_VALUE_CHARS - CONTEXT_CHARS { 0 } else { (common - CONTEXT_CHARS) / 2 * 2 };
    let characters = [source, target].map(|value| value.text.chars().nth(common));
    let is_subtle = !source.null && !target.null && is_easy_to_miss(characters);

    let line = |head: Line, side, value, character: Option<char>| {
        let code = match character {
            Some(c) if is_subtle => format!("  differs at U+{:04X}", u32::from(c)),
            _ => String::new(),
        };
        head.with_span(Tone::Faint, side)
            .with_span(Tone::Strong, format_value(value, skip))
            .with_span(Tone::Faint, code)
    };
    let name = Line::plain(&column.name);
    let below = Line::spaces(name.width());
    vec![line(name, "  source  ", source, characters[0]), line(below, "  target  ", target, characters[1])]
}

/// Returns true if the first differing characters of two values may be blank or look alike.
fn is_easy_to_miss(characters: [Option<char>; 2]) -> bool {
    let are_in = |group: &&str| characters.iter().all(|c| c.is_some_and(|c| group.contains(c)));
    characters.iter().flatten().any(|c| !c.is_ascii_graphic()) || ASCII_LOOK_ALIKES.iter().any(are_in)
}

/// Formats a value without its first `skip` characters. Text is quoted, which distinguishes it from NULL and
/// shows its spaces.
fn format_value(value: &DiffValue, skip: usize) -> String {
    if value.null {
        return "NULL".to_owned();
    }

    let mut rest = value.text.chars().skip(skip);
    let text: String = rest.by_ref().take(MAX_VALUE_CHARS).collect();
    let before = if skip > 0 || value.omitted_before > 0 { "..." } else { "" };
    let after = if rest.next().is_some() || value.omitted_after > 0 { "..." } else { "" };

    match text.parse::<f64>() {
        _ if value.hex => format!("{before}x'{text}'{after}"),
        Ok(number) if number.is_finite() => format!("{before}{text}{after}"),
        _ => format!("{before}\"{}\"{after}", escape_text(&text)),
    }
}

/// Escapes control, combining and invisible characters, and Greek, Cyrillic or full-width letters within a
/// Latin word, where they pass for Latin letters.
fn escape_text(text: &str) -> String {
    let mut escaped = String::new();
    for word in text.split_inclusive(|c: char| !c.is_alphanumeric()) {
        let is_latin = word.contains(|c: char| c.is_ascii_alphabetic());
        for c in word.chars() {
            match c {
                '\u{370}'..='\u{52f}' | '\u{ff21}'..='\u{ff5a}' if is_latin => {
                    escaped.extend(c.escape_unicode())
                }
                '\'' => escaped.push(c),
                _ => escaped.extend(c.escape_debug()),
            }
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> DiffValue {
        DiffValue { text: text.to_owned(), ..Default::default() }
    }

    fn render(source: &str, target: &str) -> String {
        let (source, target) = (Some(text(source)), Some(text(target)));
        Screen::PIPE.render(&render_column(&DiffColumn {
            name: "v".into(),
            source,
            target,
            ..Default::default()
        }))
    }

    #[test]
    fn values_are_unambiguous() {
        for (value, expected) in [
            (DiffValue { null: true, ..text("") }, "NULL"),
            (text("NULL"), r#""NULL""#),
            (text(""), r#""""#),
            (text("1.50"), "1.50"),
            (text("1 "), r#""1 ""#),
            (text("\u{1b}[2J\n\\n"), r#""\u{1b}[2J\n\\n""#),
            (text("e\u{301}\u{a0}\u{200b}\u{202e}"), r#""e\u{301}\u{a0}\u{200b}\u{202e}""#),
            (text("p\u{430}y мир 中文"), r#""p\u{430}y мир 中文""#),
            (DiffValue { hex: true, omitted_after: 9, ..text("00") }, "x'00'..."),
        ] {
            assert_eq!(format_value(&value, 0), expected);
        }
    }

    #[test]
    fn only_subtle_differences_get_a_code_point() {
        assert_eq!(render("a", "b"), "v  source  \"a\"\n   target  \"b\"");
        assert_eq!(render("a", "a "), "v  source  \"a\"\n   target  \"a \"  differs at U+0020");
        assert!(render("a", "\u{430}").ends_with("U+0430"));
        assert!(render("AI", "Al").ends_with("U+006C"));
    }

    #[test]
    fn a_long_value_is_shortened_around_its_difference() {
        for length in 0..200 {
            let padding = "é".repeat(length);
            let shown = render(&format!("{padding}X{padding}"), &format!("{padding}Y{padding}"));
            assert!(shown.contains('X') && shown.contains('Y'), "{shown}");
            assert!(shown.lines().all(|line| line.chars().count() < 70), "{shown}");
        }
    }
}
