//! Formats a pre-check report as a table.

use super::{Table, format_text};
use crate::error_parts::ErrorParts;
use crate::terminal::Screen;
use dm_proto::{error::Code, error_text::has_code};
use serde_json::Value;

/// Replaces the JSON detail in DM's pre-check report by a table with one row per result, and keeps the
/// surrounding text.
pub(crate) fn format_pre_check(text: &str, screen: &Screen) -> String {
    let Some((head, rest)) = text.split_once("\n detail: ") else {
        return format_text(text, screen).trim_end().to_owned();
    };
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
    let Some(Ok(detail)) = values.next() else { return format_text(text, screen) };
    let rest = rest.get(values.byte_offset()..).unwrap_or_default();

    let mut table = Table::new(&["STATE", "CHECK", "FOUND", "INSTRUCTION"]);
    for result in detail.get("results").and_then(Value::as_array).into_iter().flatten() {
        table.push(result_row(result));
    }

    let head = if !screen.is_pipe() && has_code(head, Code::CheckFailed) {
        format!("The pre-check has failed (error {}).", Code::CheckFailed.number())
    } else {
        head.to_owned()
    };
    let parts = [
        format_text(&head, screen),
        table.render(screen).trim_end().to_owned(),
        format_text(rest.trim(), screen),
    ];
    let separator = if screen.is_pipe() { "\n" } else { "\n\n" };
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(separator)
}

/// Returns the cells for one result. The database's own error is only in the result's list of errors.
fn result_row(result: &Value) -> [String; 4] {
    let [state, name, mut found, mut instruction] = ["state", "name", "desc", "instruction"]
        .map(|key| result[key].as_str().unwrap_or_default().to_owned());

    let errors = result["errors"].as_array().into_iter().flatten();
    for text in errors.filter_map(|error| error["short_error"].as_str()) {
        let (details, workaround) = match ErrorParts::parse(text) {
            Some(error) => ([error.message, error.cause], error.workaround),
            None => ([text, ""], ""),
        };
        for detail in details {
            if !found.contains(detail) {
                found = format!("{found}: {detail}");
            }
        }
        if instruction.is_empty() {
            instruction.push_str(workaround);
        }
    }
    [state, name, found, instruction]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_result_becomes_a_row() {
        let text = "pre-check is passed. There are warnings.\n detail: {\n\t\t\"results\": [{\"id\": 1, \"name\": \"keys\", \"desc\": \
                    \"no key\", \"state\": \"warn\", \"errors\": []}]\n\t}\nwarning: x";
        assert_eq!(
            format_pre_check(text, &Screen::PIPE),
            "pre-check is passed. There are warnings.\nSTATE  CHECK  FOUND\nwarn   keys   no key\nwarning: x"
        );
        assert_eq!(format_pre_check("pre-check is passed. ", &Screen::PIPE), "pre-check is passed.");
    }
}
