//! Formats a document as one HTML page that loads nothing else and runs no script.

use super::document::{Block, Column, Document, Level};
use crate::terminal::escape_controls;

const STYLE: &str = include_str!("style.css");

pub(super) fn render(document: &Document) -> String {
    let title = escape(&document.title);
    let body: String = document.blocks.iter().map(render_block).collect();
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<h1>{title}</h1>\n{body}</body>\n</html>\n"
    )
}

fn render_block(block: &Block) -> String {
    match block {
        Block::Heading(text) => element("h2", text),
        Block::Subheading(text) => element("h3", text),
        Block::Paragraph(text) => element("p", text),
        Block::List(items) => {
            let items: String = items.iter().map(|item| element("li", item)).collect();
            format!("<ul>\n{items}</ul>\n")
        }
        Block::Table { columns, rows } => {
            let titles = render_row("th", columns, columns.iter().map(|column| column.title()));
            let rows: String =
                rows.iter().map(|row| render_row("td", columns, row.iter().map(String::as_str))).collect();
            format!("<table>\n<thead>\n{titles}</thead>\n<tbody>\n{rows}</tbody>\n</table>\n")
        }
        Block::Code { text, .. } => element("pre", text),
        Block::Notice { level, label, text, advice } => {
            let class = match level {
                Level::Note => "note",
                Level::Warning => "warning",
                Level::Problem => "problem",
            };
            let advice = if advice.is_empty() { String::new() } else { element("p", advice) };
            format!(
                "<div class=\"{class}\">\n<p><b>{}</b> {}</p>\n{advice}</div>\n",
                escape(label),
                escape(text)
            )
        }
    }
}

fn render_row<'a>(tag: &str, columns: &[Column], cells: impl Iterator<Item = &'a str>) -> String {
    let mut row = String::from("<tr>");
    for (column, cell) in columns.iter().zip(cells) {
        let class = match column {
            Column::Text(_) => "",
            Column::Number(_) => " class=\"number\"",
            Column::Time(_) => " class=\"time\"",
        };
        row += &format!("<{tag}{class}>{}</{tag}>", escape(cell));
    }
    row + "</tr>\n"
}

fn element(tag: &str, text: &str) -> String {
    format!("<{tag}>{}</{tag}>\n", escape(text))
}

/// Escapes the content of an element. No text of a document is placed in an attribute.
fn escape(text: &str) -> String {
    escape_controls(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
