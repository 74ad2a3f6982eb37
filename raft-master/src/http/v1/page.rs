//! Renders the OpenAPI document as a self-contained HTML page.
use std::fmt::Write;

use serde_json::Value;

const STYLE: &str = "body{font:15px/1.5 sans-serif;max-width:60em;margin:2em auto;padding:0 1em}code{background:#eee;padding:0 .3em}\
     h3{margin:1.6em 0 .2em}table{border-collapse:collapse}td{border-top:1px solid #ccc;padding:.2em .8em .2em 0;vertical-align:top}";

/// Renders this program's OpenAPI document as HTML.
pub fn page(document: &Value) -> String {
    let title = text(&document["info"]["title"]);
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{title}</title><style>{STYLE}</style><h1>{title}</h1>\
         <p>{} The <a href=\"dm.json\">OpenAPI document</a> is the machine-readable version of this page.</p><h2>Operations</h2>",
        text(&document["info"]["description"])
    );
    for (path, item) in document["paths"].as_object().into_iter().flatten() {
        for (method, operation) in item.as_object().into_iter().flatten() {
            let (method, path) = (method.to_uppercase(), escaped(path));
            // Writing into a string does not fail.
            let _ = write!(
                page,
                "<h3><code>{method} /api/v1{path}</code></h3><p>{}</p><table>",
                text(&operation["summary"])
            );
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let description =
                    format!("{} {}", kind(&parameter["schema"]), text(&parameter["description"]));
                line(
                    &mut page,
                    &format!("{} ({})", text(&parameter["name"]), text(&parameter["in"])),
                    &description,
                );
            }
            if !operation["requestBody"].is_null() {
                line(&mut page, "body", &content(&operation["requestBody"]));
            }
            for (status, response) in operation["responses"].as_object().into_iter().flatten() {
                line(&mut page, status, &format!("{} {}", content(response), text(&response["description"])));
            }
            page.push_str("</table>");
        }
    }
    page.push_str("<h2>Types</h2>");
    for (name, schema) in document["components"]["schemas"].as_object().into_iter().flatten() {
        let name = escaped(name);
        let _ = write!(page, "<h3 id=\"{name}\">{name}</h3><p>{}</p><table>", text(&schema["description"]));
        let required = schema["required"].as_array();
        for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
            let needed = required.is_some_and(|all| all.iter().any(|name| name == field));
            let star = if needed { "*" } else { "" };
            line(
                &mut page,
                &format!("{}{star}", escaped(field)),
                &format!("{} {}", kind(schema), text(&schema["description"])),
            );
        }
        page.push_str("</table>");
    }
    page
}

fn line(page: &mut String, name: &str, description: &str) {
    let _ = write!(page, "<tr><td><code>{name}</code></td><td>{description}</td></tr>");
}

/// Renders the type of a JSON request or response body. Returns an empty string if there is no body.
fn content(body: &Value) -> String {
    match &body["content"]["application/json"]["schema"] {
        Value::Null => String::new(),
        schema => kind(schema),
    }
}

/// Renders the type of a schema: a link to a named type, the values of an enum, or a JSON type.
fn kind(schema: &Value) -> String {
    let reference = |schema: &Value| schema["$ref"].as_str().and_then(|r| r.rsplit('/').next()).map(escaped);
    let inner = ["allOf", "anyOf", "oneOf"].iter().find_map(|key| schema[*key].as_array()?.first());
    if let Some(name) = reference(schema).or_else(|| inner.and_then(reference)) {
        return format!("<a href=\"#{name}\">{name}</a>");
    }
    if let Some(values) = schema["enum"].as_array() {
        return values.iter().map(text).collect::<Vec<_>>().join(", ");
    }
    match schema["type"].as_str() {
        Some("array") => format!("list of {}", kind(&schema["items"])),
        Some(kind) => escaped(kind),
        None => String::new(),
    }
}

fn text(value: &Value) -> String {
    value.as_str().map(escaped).unwrap_or_default()
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
