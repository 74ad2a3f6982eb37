//! Answers as tables, for people.

mod checked;
mod status;

pub use checked::checked;
pub use status::status;

use crate::terminal::{self, visible};
use serde_json::{Map, Value};

/// Titles, then rows of as many cells.
struct Table {
    titles: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    fn new(titles: &[&str]) -> Self {
        Self { titles: titles.iter().map(|t| (*t).to_owned()).collect(), rows: Vec::new() }
    }

    /// Adds a row. A name or message from elsewhere must not move the cursor or colour the terminal.
    fn push(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| visible(&cell.replace('\n', " "))).collect());
    }

    /// Columns are as wide as their widest cell. Empty columns are left out.
    fn text(&self) -> String {
        let cells = |column: usize| self.rows.iter().filter_map(move |row| row.get(column));
        let shown: Vec<usize> =
            (0..self.titles.len()).filter(|&c| cells(c).any(|cell| !cell.is_empty())).collect();
        let width = |column: usize| {
            let title = self.titles.get(column).into_iter();
            title.chain(cells(column)).map(|cell| terminal::width(cell)).max().unwrap_or(0)
        };
        let widths: Vec<usize> = shown.iter().map(|&c| width(c)).collect();
        let mut out = String::new();
        for row in std::iter::once(&self.titles).chain(&self.rows) {
            let cells = shown.iter().zip(&widths).map(|(&c, width)| {
                let cell = row.get(c).map_or("", String::as_str);
                format!("{cell}{}", " ".repeat(width - terminal::width(cell)))
            });
            out.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            out.push('\n');
        }
        out
    }
}

/// An answer as text: its message, and a table for each list or object in it. Text that is no JSON stays as it is.
pub fn of(answer: &str) -> String {
    let Ok(Value::Object(answer)) = serde_json::from_str(answer) else { return visible(answer) };
    let mut out = String::new();
    if answer.get("result") == Some(&Value::Bool(false)) {
        out.push_str("failed\n");
    }
    if let Some(message) = answer.get("msg").and_then(Value::as_str).filter(|m| !m.is_empty()) {
        out.push_str(&format!("{}\n", visible(message)));
    }
    // A configuration file is printed as it is.
    if let Some(file) = answer.get("cfg").and_then(Value::as_str) {
        out.push_str(&visible(file));
    }
    lists(&answer, &mut out);
    if out.is_empty() { "ok".to_owned() } else { out.trim_end().to_owned() }
}

fn lists(object: &Map<String, Value>, out: &mut String) {
    for value in object.values() {
        match value {
            Value::Object(inner) if inner.values().any(|v| v.is_array() || v.is_object()) => {
                lists(inner, out)
            }
            Value::Object(inner) => out.push_str(&rows(&[inner])),
            Value::Array(items) => {
                let objects: Vec<&Map<String, Value>> = items.iter().filter_map(Value::as_object).collect();
                let flat =
                    |object: &&&Map<String, Value>| object.values().any(|v| !v.is_object() && !v.is_null());
                match objects.iter().filter(flat).copied().collect::<Vec<_>>().as_slice() {
                    [] => objects.iter().for_each(|object| lists(object, out)),
                    flat => out.push_str(&rows(flat)),
                }
            }
            _ => {}
        }
    }
}

/// A table of objects; the titles are the names in the first one.
fn rows(objects: &[&Map<String, Value>]) -> String {
    let names: Vec<&String> = objects.iter().take(1).flat_map(|first| first.keys()).collect();
    let mut table = Table { titles: names.iter().map(|n| n.to_uppercase()).collect(), rows: Vec::new() };
    for object in objects {
        table.push(names.iter().map(|name| cell(object.get(*name))));
    }
    table.text()
}

fn cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null | Value::Object(_)) => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(items)) => items.iter().map(|item| cell(Some(item))).collect::<Vec<_>>().join(", "),
        Some(other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_answer_is_a_table_for_each_of_its_lists() {
        let answer = r#"{"result": true, "msg": "", "members": [{"leader": {"msg": "", "name": "m1"}},
            {"worker": {"msg": "", "workers": [{"name": "w1", "stage": "bound", "source": ""}, {"name": "worker2", "stage": "free", "source": ""}]}}]}"#;
        assert_eq!(of(answer), "NAME\nm1\nNAME     STAGE\nw1       bound\nworker2  free");
        assert_eq!(of(r#"{"result": false, "msg": "no"}"#), "failed\nno");
        assert_eq!(of(r#"{"result": true, "msg": "", "sources": []}"#), "ok");
        assert_eq!(of(r#"{"result": true, "msg": "", "cfg": "name: t\n"}"#), "name: t");
        assert_eq!(of("a pre-check's text"), "a pre-check's text");
    }

    #[test]
    fn a_terminal_obeys_no_text_of_an_answer() {
        let answer = "{\"msg\": \"a\\u001b[2Jb\\nc\", \"sources\": [{\"source\": \"s\\r\\u202ex\"}]}";
        assert_eq!(of(answer), "a\\u{1b}[2Jb\nc\nSOURCE\ns\\u{d}\\u{202e}x");
        assert_eq!(of("\u{9b}31m"), "\\u{9b}31m");
    }
}
