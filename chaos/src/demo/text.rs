//! Prints the demo's text in lines that fit a standard terminal.

const WIDTH: usize = 80;
/// A gap of two spaces before this column separates a label from its text.
const MAX_INDENT: usize = 36;
const INDENT: &str = "    ";

/// Prints the title of a step after an empty line.
pub(super) fn print_step(text: &str) {
    println!("\n{}", wrap(&format!("==> {text}")));
}

/// Prints indented lines.
pub(super) fn print_detail(text: &str) {
    for line in text.lines() {
        println!("{}", wrap(format!("{INDENT}{line}").trim_end()));
    }
}

/// Wraps a line at spaces, and aligns the continuation with the text after the line's label.
fn wrap(line: &str) -> String {
    let head: String = line.chars().take(MAX_INDENT).collect();
    let indent = head.rfind("  ").map_or(INDENT.len(), |at| head[..at].chars().count() + 2);

    let mut out = String::new();
    let mut column = 0;
    for word in line.split_inclusive(' ') {
        if column > indent && column + word.trim_end().chars().count() > WIDTH {
            out = format!("{}\n{}", out.trim_end(), " ".repeat(indent));
            column = indent;
        }
        out.push_str(word);
        column += word.chars().count();
    }
    out
}
