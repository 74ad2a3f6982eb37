//! Renders the OpenAPI document as a self-contained HTML page.
use std::fmt::Write;

use serde_json::Value;

const STYLE: &str = "body{font:15px/1.5 sans-serif;max-width:60em;margin:2em auto;padding:0 1em}code{background:#eee;padding:0 .3em}\
     h3{margin:1.6em 0 .2em}table{border-collapse:collapse}td{border-top:1px solid #ccc;padding:.2em .8em .2em 0;vertical-align:top}";

/// Renders this program's OpenAPI document as HTML.
pub(super) fn render_docs_page(document: &Value) -> String {
    let title = escaped_string(&document["info"]["title"]);
    let mut page = format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>{title}</title><style>{STYLE}</style><h1>{title}</h1>\
         <p>{} The <a href=\"dm.json\">OpenAPI document</a> is the machine-readable version of this page.</p><h2>Operations</h2>",
        escaped_string(&document["info"]["description"])
    );
    for (path, item) in document["paths"].as_object().into_iter().flatten() {
        for (method, operation) in item.as_object().into_iter().flatten() {
            write_operation(&mut page, method, path, operation);
        }
    }

    page.push_str("<h2>Types</h2>");
    for (name, schema) in document["components"]["schemas"].as_object().into_iter().flatten() {
        write_type(&mut page, name, schema);
    }
    page
}

/// Appends the section of one operation: its parameters, its request body and its responses.
fn write_operation(page: &mut String, method: &str, path: &str, operation: &Value) {
    let method = method.to_uppercase();
    let path = escape_html(path);
    // Writing into a string does not fail.
    let _ = write!(
        page,
        "<h3><code>{method} /api/v1{path}</code></h3><p>{}</p><table>",
        escaped_string(&operation["summary"])
    );

    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let name = format!("{} ({})", escaped_string(&parameter["name"]), escaped_string(&parameter["in"]));
        let description =
            format!("{} {}", type_html(&parameter["schema"]), escaped_string(&parameter["description"]));
        write_table_row(page, &name, &description);
    }
    if !operation["requestBody"].is_null() {
        write_table_row(page, "body", &body_type_html(&operation["requestBody"]));
    }
    for (status, response) in operation["responses"].as_object().into_iter().flatten() {
        let description =
            format!("{} {}", body_type_html(response), escaped_string(&response["description"]));
        write_table_row(page, status, &description);
    }
    page.push_str("</table>");
}

/// Appends the section of one named type. Its required fields have a star.
fn write_type(page: &mut String, name: &str, schema: &Value) {
    let name = escape_html(name);
    let _ =
        write!(page, "<h3 id=\"{name}\">{name}</h3><p>{}</p><table>", escaped_string(&schema["description"]));

    let required = schema["required"].as_array();
    for (field, schema) in schema["properties"].as_object().into_iter().flatten() {
        let is_required = required.is_some_and(|all| all.iter().any(|name| name == field));
        let star = if is_required { "*" } else { "" };
        let description = format!("{} {}", type_html(schema), escaped_string(&schema["description"]));
        write_table_row(page, &format!("{}{star}", escape_html(field)), &description);
    }
    page.push_str("</table>");
}

fn write_table_row(page: &mut String, name: &str, description: &str) {
    let _ = write!(page, "<tr><td><code>{name}</code></td><td>{description}</td></tr>");
}

/// Renders the type of a JSON request or response body. Returns an empty string if there is no body.
fn body_type_html(body: &Value) -> String {
    match &body["content"]["application/json"]["schema"] {
        Value::Null => String::new(),
        schema => type_html(schema),
    }
}

/// Renders the type of a schema: a link to a named type, the values of an enum, or a JSON type.
fn type_html(schema: &Value) -> String {
    let reference =
        |schema: &Value| schema["$ref"].as_str().and_then(|r| r.rsplit('/').next()).map(escape_html);
    let inner = ["allOf", "anyOf", "oneOf"].iter().find_map(|key| schema[*key].as_array()?.first());
    if let Some(name) = reference(schema).or_else(|| inner.and_then(reference)) {
        return format!("<a href=\"#{name}\">{name}</a>");
    }
    if let Some(values) = schema["enum"].as_array() {
        return values.iter().map(escaped_string).collect::<Vec<_>>().join(", ");
    }
    match schema["type"].as_str() {
        Some("array") => format!("list of {}", type_html(&schema["items"])),
        Some(kind) => escape_html(kind),
        None => String::new(),
    }
}

fn escaped_string(value: &Value) -> String {
    value.as_str().map(escape_html).unwrap_or_default()
}

fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
