//! Formats responses as plain tables that do not depend on the terminal's width.

mod pre_check;
mod status;

pub use pre_check::format_pre_check;
pub use status::format_status;

use crate::terminal::{self, escape_controls};
use serde_json::{Map, Value};

/// Column titles, and rows with one cell per column.
struct Table {
    titles: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    fn new(titles: &[&str]) -> Self {
        Self { titles: titles.iter().map(|t| (*t).to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row and escapes its control characters, so that untrusted text cannot move the cursor or set
    /// colours.
    fn push(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| escape_controls(&cell.replace('\n', " "))).collect());
    }

    /// Returns the table as text. Each column is as wide as its widest cell, and empty columns are omitted.
    fn render(&self) -> String {
        let cells = |column: usize| self.rows.iter().filter_map(move |row| row.get(column));
        let shown: Vec<usize> =
            (0..self.titles.len()).filter(|&c| cells(c).any(|cell| !cell.is_empty())).collect();
        let width = |column: usize| {
            let title = self.titles.get(column).into_iter();
            title.chain(cells(column)).map(|cell| terminal::display_width(cell)).max().unwrap_or(0)
        };
        let widths: Vec<usize> = shown.iter().map(|&c| width(c)).collect();
        let mut out = String::new();
        for row in std::iter::once(&self.titles).chain(&self.rows) {
            let cells = shown.iter().zip(&widths).map(|(&c, width)| {
                let cell = row.get(c).map_or("", String::as_str);
                format!("{cell}{}", " ".repeat(width - terminal::display_width(cell)))
            });
            out.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            out.push('\n');
        }
        out
    }
}

/// Formats a JSON response as its message followed by a table for each list or object. Other text is only
/// escaped.
pub fn json_to_tables(response: &str) -> String {
    let Ok(Value::Object(response)) = serde_json::from_str(response) else {
        return escape_controls(response);
    };
    let mut out = String::new();
    if response.get("result") == Some(&Value::Bool(false)) {
        out.push_str("failed\n");
    }
    if let Some(message) = response.get("msg").and_then(Value::as_str).filter(|m| !m.is_empty()) {
        out.push_str(&format!("{}\n", escape_controls(message)));
    }
    // A configuration file keeps its own layout.
    if let Some(file) = response.get("cfg").and_then(Value::as_str) {
        out.push_str(&escape_controls(file));
    }
    append_nested_tables(&response, &mut out);
    if out.is_empty() { "ok".to_owned() } else { out.trim_end().to_owned() }
}

/// Appends a table to `out` for each flat object and each list of objects within `object`.
fn append_nested_tables(object: &Map<String, Value>, out: &mut String) {
    for value in object.values() {
        match value {
            Value::Object(inner) if inner.values().any(|v| v.is_array() || v.is_object()) => {
                append_nested_tables(inner, out)
            }
            Value::Object(inner) => out.push_str(&objects_to_table(&[inner])),
            Value::Array(items) => {
                let objects: Vec<&Map<String, Value>> = items.iter().filter_map(Value::as_object).collect();
                let flat =
                    |object: &&&Map<String, Value>| object.values().any(|v| !v.is_object() && !v.is_null());
                match objects.iter().filter(flat).copied().collect::<Vec<_>>().as_slice() {
                    [] => objects.iter().for_each(|object| append_nested_tables(object, out)),
                    flat => out.push_str(&objects_to_table(flat)),
                }
            }
            _ => {}
        }
    }
}

/// Formats JSON objects as the rows of a table. The keys of the first object are the column titles.
fn objects_to_table(objects: &[&Map<String, Value>]) -> String {
    let names: Vec<&String> = objects.iter().take(1).flat_map(|first| first.keys()).collect();
    let mut table = Table { titles: names.iter().map(|n| n.to_uppercase()).collect(), rows: Vec::new() };
    for object in objects {
        table.push(names.iter().map(|name| format_cell(object.get(*name))));
    }
    table.render()
}

/// Formats a JSON value as a table cell. Array items are joined by commas; objects and null give an empty
/// cell.
fn format_cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null | Value::Object(_)) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(items)) => {
            items.iter().map(|item| format_cell(Some(item))).collect::<Vec<_>>().join(", ")
        }
        Some(other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_list_of_a_response_becomes_a_table() {
        let response = r#"{"result": true, "msg": "", "members": [{"leader": {"msg": "", "name": "m1"}},
            {"worker": {"msg": "", "workers": [{"name": "w1", "stage": "bound", "source": ""}, {"name": "worker2", "stage": "free", "source": ""}]}}]}"#;
        assert_eq!(json_to_tables(response), "NAME\nm1\nNAME     STAGE\nw1       bound\nworker2  free");
        assert_eq!(json_to_tables(r#"{"result": false, "msg": "no"}"#), "failed\nno");
        assert_eq!(json_to_tables(r#"{"result": true, "msg": "", "sources": []}"#), "ok");
        assert_eq!(json_to_tables(r#"{"result": true, "msg": "", "cfg": "name: t\n"}"#), "name: t");
        assert_eq!(json_to_tables("a pre-check's text"), "a pre-check's text");
    }

    #[test]
    fn control_characters_in_a_response_are_escaped() {
        let response = "{\"msg\": \"a\\u001b[2Jb\\nc\", \"sources\": [{\"source\": \"s\\r\\u202ex\"}]}";
        assert_eq!(json_to_tables(response), "a\\u{1b}[2Jb\nc\nSOURCE\ns\\u{d}\\u{202e}x");
        assert_eq!(json_to_tables("\u{9b}31m"), "\\u{9b}31m");
    }
}
