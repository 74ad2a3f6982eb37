//! Formats a pre-check report as a table.

use super::{Table, escape_controls};
use serde_json::Value;

/// Replaces the JSON detail in DM's pre-check report by a table with one row per result, and keeps the
/// surrounding text.
pub fn format_pre_check(text: &str) -> String {
    let Some((head, rest)) = text.split_once("\n detail: ") else {
        return escape_controls(text).trim_end().to_owned();
    };
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<Value>();
    let Some(Ok(detail)) = values.next() else { return escape_controls(text) };
    let rest = rest.get(values.byte_offset()..).unwrap_or_default();
    let mut table = Table::new(&["STATE", "CHECK", "FOUND", "INSTRUCTION"]);
    for result in detail.get("results").and_then(Value::as_array).into_iter().flatten() {
        let field = |name: &str| result.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
        table.push(["state", "name", "desc", "instruction"].map(field));
    }
    let parts = [escape_controls(head), table.render().trim_end().to_owned(), escape_controls(rest.trim())];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::format_pre_check;

    #[test]
    fn each_result_becomes_a_row() {
        let text = "pre-check is passed. There are warnings.\n detail: {\n\t\t\"results\": [{\"id\": 1, \"name\": \"keys\", \"desc\": \
                    \"no key\", \"state\": \"warn\", \"errors\": []}]\n\t}\nwarning: x";
        assert_eq!(
            format_pre_check(text),
            "pre-check is passed. There are warnings.\nSTATE  CHECK  FOUND\nwarn   keys   no key\nwarning: x"
        );
        assert_eq!(format_pre_check("pre-check is passed. "), "pre-check is passed.");
    }
}
