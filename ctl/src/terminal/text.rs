//! Text from elsewhere, made harmless and measured in a terminal's cells.

/// Whether a terminal would obey the character. So it does those that change the direction of writing: what follows would look like
/// something else.
fn is_obeyed(c: char) -> bool {
    let direction = matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    direction || (c.is_control() && c != '\n' && c != '\t')
}

fn replaced(text: &str, by: impl Fn(u32) -> String) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match is_obeyed(c) {
            true => out.push_str(&by(c.into())),
            false => out.push(c),
        }
    }
    out
}

/// Characters that a terminal would obey are written as their numbers; lines stay lines.
pub fn visible(text: &str) -> String {
    replaced(text, |c| format!("\\u{{{c:x}}}"))
}

/// The same in JSON's form, so that JSON keeps its meaning.
pub fn escaped(text: &str) -> String {
    replaced(text, |c| format!("\\u{c:04x}"))
}

/// The cells that the text takes.
pub fn width(text: &str) -> usize {
    console::measure_text_width(text)
}

/// The longest beginning that fits into so many cells.
pub(super) fn beginning(text: &str, cells: usize) -> &str {
    let mut taken = 0;
    let beyond = text.char_indices().find(|(_, c)| {
        taken += width(c.encode_utf8(&mut [0; 4]));
        taken > cells
    });
    &text[..beyond.map_or(text.len(), |(at, _)| at)]
}

/// Lines of at most so many cells, broken between words where a word fits.
pub fn wrap(text: &str, cells: usize) -> Vec<String> {
    // The widest character has to fit.
    let cells = cells.max(4);
    let (mut lines, mut line) = (Vec::new(), String::new());
    for mut word in visible(text).split([' ', '\n', '\t']).filter(|word| !word.is_empty()) {
        if !line.is_empty() && width(&line) + 1 + width(word) <= cells {
            line.push(' ');
            line.push_str(word);
            continue;
        }
        while !word.is_empty() {
            let (head, rest) = word.split_at(beginning(word, cells).len());
            lines.push(std::mem::replace(&mut line, head.to_owned()));
            word = rest;
        }
    }
    lines.push(line);
    lines.retain(|line| !line.is_empty());
    lines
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
        let json = escaped("\"a\u{202e}b\"");
        assert_eq!(
            (json.is_ascii(), serde_json::from_str::<String>(&json).unwrap()),
            (true, "a\u{202e}b".into())
        );
    }
}
