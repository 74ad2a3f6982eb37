//! Formats a document as Markdown, with the tables of GitHub's dialect.

use super::document::{Block, Column, Document};
use crate::terminal::escape_controls;

pub(super) fn render(document: &Document) -> String {
    let mut parts = vec![format!("# {}", escape(&document.title))];
    parts.extend(document.blocks.iter().map(render_block));
    parts.join("\n\n") + "\n"
}

fn render_block(block: &Block) -> String {
    match block {
        Block::Heading(text) => format!("## {}", escape(text)),
        Block::Subheading(text) => format!("### {}", escape(text)),
        Block::Paragraph(text) => escape_block(text),
        Block::List(items) => {
            Vec::from_iter(items.iter().map(|item| format!("- {}", escape_block(item)))).join("\n")
        }
        Block::Table { columns, rows } => {
            let mut lines = vec![
                render_row(columns.iter().map(|column| column.title().to_owned())),
                render_row(columns.iter().map(|column| {
                    if matches!(column, Column::Number(_)) { "--:" } else { "---" }.to_owned()
                })),
            ];
            lines.extend(rows.iter().map(|row| render_row(row.iter().map(|cell| escape(cell)))));
            lines.join("\n")
        }
        Block::Code { language, text } => {
            // Only a run of at least as many backticks ends the block.
            let longest_run = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
            let fence = "`".repeat(longest_run.max(2) + 1);
            format!("{fence}{language}\n{}\n{fence}", escape_controls(text.trim_end()))
        }
        Block::Notice { label, text, advice, .. } => {
            let advice =
                if advice.is_empty() { String::new() } else { format!("\n>\n> {}", escape_block(advice)) };
            format!("> **{}** {}{advice}", escape(label), escape(text))
        }
    }
}

fn render_row(cells: impl Iterator<Item = String>) -> String {
    format!("| {} |", Vec::from_iter(cells).join(" | "))
}

/// Escapes text that starts a block, where `- a` or `1. a` would start a list.
fn escape_block(text: &str) -> String {
    let text = escape(text.trim_start());
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, rest) = text.split_at(digits);
    let starts_list = if digits == 0 { rest.starts_with(['-', '+']) } else { rest.starts_with(['.', ')']) };
    if starts_list { format!("{number}\\{rest}") } else { text }
}

/// Escapes text within one line. Punctuation that cannot start markup stays, so that the file is readable as it is.
fn escape(text: &str) -> String {
    let text = escape_controls(text);
    let mut escaped = String::new();
    for (at, c) in text.char_indices() {
        let before = &text[..at];
        let after = &text[at + c.len_utf8()..];
        let is_markup = match c {
            '\\' | '`' | '*' | '[' | ']' | '<' | '>' | '|' | '&' | '~' | '#' | '$' => true,
            '_' => !before.ends_with(char::is_alphanumeric) || !after.starts_with(char::is_alphanumeric),
            // These would turn an address into a link.
            ':' => after.starts_with("//"),
            '.' => before.ends_with("www"),
            _ => false,
        };

        if is_markup {
            escaped.push('\\');
        }
        if c == '\n' {
            escaped += "<br>";
        } else {
            escaped.push(c);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text() {
        assert_eq!(escape("shop.order_items"), "shop.order_items");
        assert_eq!(escape("_a_|<b>\n![c](http://d)"), r"\_a\_\|\<b\><br>!\[c\](http\://d)");
        assert_eq!(escape_block("    - a"), r"\- a");
        assert_eq!(escape_block("1. a"), r"1\. a");
        assert_eq!(escape_block("12 tables"), "12 tables");
    }

    #[test]
    fn code_cannot_end_its_block() {
        let code = Block::Code { language: "sql", text: "a\n```\nb".to_owned() };
        assert_eq!(render_block(&code), "````sql\na\n```\nb\n````");
    }
}
