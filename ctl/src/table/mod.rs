//! Formats responses as plain tables, which fit the width of a terminal.

mod layout;
mod pre_check;
mod status;

pub(crate) use pre_check::format_pre_check;
pub(crate) use status::format_status;

use crate::error_parts::split_error_lines;
use crate::terminal::{Screen, escape_controls, wrap_lines};
use layout::Table;
use serde_json::{Map, Value};

/// Escapes a message. On a terminal, also wraps the message and separates the parts of an error.
pub(crate) fn format_text(text: &str, screen: &Screen) -> String {
    if screen.is_pipe() {
        escape_controls(text)
    } else {
        wrap_lines(&split_error_lines(text), screen.columns).join("\n")
    }
}

/// Formats a JSON response as its message followed by a table for each list or object. Other text is only
/// escaped.
pub(crate) fn json_to_tables(response: &str) -> String {
    format_response(response, &Screen::detect())
}

fn format_response(response: &str, screen: &Screen) -> String {
    let Ok(Value::Object(response)) = serde_json::from_str(response) else {
        return escape_controls(response);
    };

    let mut out = String::new();
    if response.get("result") == Some(&Value::Bool(false)) {
        out.push_str("failed\n");
    }
    if let Some(message) = response.get("msg").and_then(Value::as_str).filter(|m| !m.is_empty()) {
        out.push_str(&format!("{}\n", format_text(message, screen)));
    }
    // A configuration file keeps its own layout.
    if let Some(file) = response.get("cfg").and_then(Value::as_str) {
        out.push_str(&escape_controls(file));
    }
    append_nested_tables(&response, screen, &mut out);

    if out.is_empty() { "ok".to_owned() } else { out.trim_end().to_owned() }
}

/// Appends a table to `out` for each flat object and each list of objects within `object`.
fn append_nested_tables(object: &Map<String, Value>, screen: &Screen, out: &mut String) {
    for (key, value) in object {
        match value {
            Value::Object(inner) if inner.values().any(|v| v.is_array() || v.is_object()) => {
                append_nested_tables(inner, screen, out)
            }
            Value::Object(inner) => append_table(key, &[inner], screen, out),
            Value::Array(items)
                if items.is_empty() && key == "error" && out.is_empty() && !screen.is_pipe() =>
            {
                out.push_str("No matching errors are recorded.");
            }
            Value::Array(items) => {
                let objects: Vec<_> = items.iter().filter_map(Value::as_object).collect();
                let rows: Vec<_> = objects.iter().copied().filter(|object| has_cell(object)).collect();
                if rows.is_empty() {
                    for object in objects {
                        append_nested_tables(object, screen, out);
                    }
                } else {
                    append_table(key, &rows, screen, out);
                }
            }
            _ => {}
        }
    }
}

/// Returns false for an object that only wraps other objects.
fn has_cell(object: &Map<String, Value>) -> bool {
    object.values().any(|value| !value.is_object() && !value.is_null())
}

/// Appends the JSON objects under `key` to `out` as the rows of a table. The keys of the first object are the
/// column titles.
fn append_table(key: &str, objects: &[&Map<String, Value>], screen: &Screen, out: &mut String) {
    let names: Vec<&String> = objects.iter().take(1).flat_map(|first| first.keys()).collect();
    // Otherwise the tables of the leader, the masters and the workers would all start with NAME.
    let name_title = if screen.is_pipe() { "name" } else { key.trim_end_matches('s') };
    let titles = names
        .iter()
        .map(|name| column_title(if *name == "name" { name_title } else { name }, screen))
        .collect();

    let mut table = Table { titles, rows: Vec::new() };
    for object in objects {
        table.push(names.iter().map(|name| format_cell(object.get(*name))));
    }

    if !screen.is_pipe() && !out.is_empty() {
        out.push('\n');
    }
    out.push_str(&table.render(screen));
}

/// Returns the title for a JSON key. In a pipe, the title is one word, so that scripts can split the line.
fn column_title(key: &str, screen: &Screen) -> String {
    if screen.is_pipe() {
        return key.to_uppercase();
    }

    let mut title = String::new();
    for c in key.chars() {
        if c.is_uppercase() && title.ends_with(char::is_lowercase) {
            title.push(' ');
        }
        title.push(c);
    }
    // The masters report all times in UTC, but DM's format for validation errors omits the zone.
    title.to_uppercase() + if key == "time" { " (UTC)" } else { "" }
}

/// Formats a JSON value as a table cell. Array items are joined by commas. Of an object, only the errors are
/// shown.
fn format_cell(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => String::new(),
        Some(Value::Object(object)) => {
            let keys = ["errors", "ErrCode", "Message", "RawCause", "Workaround", "msg"];
            let parts = keys.into_iter().map(|key| format_cell(object.get(key)));
            parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
        }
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

    fn json_to_tables(response: &str) -> String {
        format_response(response, &Screen::PIPE)
    }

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
