//! Formats messages as DM's dmctl does: gogo's jsonpb, with default values and an indent of four spaces.

use std::{fmt::Write, sync::OnceLock};

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage, Value};

use crate::failure::Failure;
use crate::go_json::{self, INDENT, needs_unicode_escape};

/// DM has no such fields. They are omitted when empty, so the status of a healthy task matches DM's output.
const ADDED_FIELDS: [&str; 5] = [
    "pb.ListTaskConfigsResponse.stages",
    "pb.RegisterWorkerResponse.revokedKeys",
    "pb.SubTaskStatus.findings",
    "pb.SyncStatus.slowTables",
    "pb.SyncStatus.unsyncedReason",
];

/// Returns `message`, whose protobuf type is `pb.<name>`, as JSON in DM's format.
pub(crate) fn format_message(message: &impl Message, name: &str) -> Result<String, Failure> {
    static POOL: OnceLock<Result<DescriptorPool, String>> = OnceLock::new();
    let pool = POOL
        .get_or_init(|| DescriptorPool::decode(dm_proto::DESCRIPTORS).map_err(|e| e.to_string()))
        .as_ref()
        .map_err(Failure::message)?;

    let kind = pool.get_message_by_name(&format!("pb.{name}"));
    let kind = kind.ok_or_else(|| {
        Failure::message(format!("cannot format the response: unknown protobuf message type pb.{name}"))
    })?;

    let message =
        DynamicMessage::decode(kind, message.encode_to_vec().as_slice()).map_err(Failure::message)?;
    let mut out = String::new();
    write_message(&mut out, &message, "");
    Ok(out)
}

/// Appends `message` to `out` as a JSON object.
fn write_message(out: &mut String, message: &DynamicMessage, indent: &str) {
    let inner = format!("{indent}{INDENT}");
    out.push_str("{\n");
    let mut first = true;
    for field in message.descriptor().fields() {
        let optional = field.containing_oneof().is_some() || ADDED_FIELDS.contains(&field.full_name());
        if optional && !message.has_field(&field) {
            continue;
        }
        if !first {
            out.push_str(",\n");
        }
        first = false;

        out.push_str(&inner);
        write_string(out, field.name());
        out.push_str(": ");
        let value = message.get_field(&field);
        match value.as_ref() {
            Value::Message(_) if !message.has_field(&field) => out.push_str("null"),
            value => write_field(out, &field, value, &inner),
        }
    }
    let _ = write!(out, "\n{indent}}}");
}

/// Appends the value of a repeated, map or singular field to `out` as JSON.
fn write_field(out: &mut String, field: &FieldDescriptor, value: &Value, indent: &str) {
    let inner = format!("{indent}{INDENT}");
    match value {
        Value::List(items) => {
            out.push('[');
            for (n, item) in items.iter().enumerate() {
                let _ = write!(out, "{}\n{inner}", if n == 0 { "" } else { "," });
                write_value(out, &field.kind(), item, &inner);
            }
            let _ = write!(out, "\n{indent}]");
        }
        Value::Map(entries) => {
            let mut entries: Vec<(&MapKey, &Value)> = entries.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            let Kind::Message(entry) = field.kind() else { return };
            let kind = entry.map_entry_value_field().kind();
            out.push('{');
            for (n, (key, item)) in entries.into_iter().enumerate() {
                let _ = write!(out, "{}\n{inner}", if n == 0 { "" } else { "," });
                write_string(out, &format_map_key(key));
                out.push_str(": ");
                write_value(out, &kind, item, &inner);
            }
            let _ = write!(out, "\n{indent}}}");
        }
        single => write_value(out, &field.kind(), single, indent),
    }
}

/// Appends a scalar or a message to `out` as JSON. 64-bit integers become strings.
fn write_value(out: &mut String, kind: &Kind, value: &Value, indent: &str) {
    // Writing to a String cannot fail.
    let _ = match value {
        Value::Bool(v) => write!(out, "{v}"),
        Value::I32(v) => write!(out, "{v}"),
        Value::U32(v) => write!(out, "{v}"),
        Value::I64(v) => write!(out, "\"{v}\""),
        Value::U64(v) => write!(out, "\"{v}\""),
        Value::F32(v) => write!(out, "{}", format_double(f64::from(*v))),
        Value::F64(v) => write!(out, "{}", format_double(*v)),
        Value::EnumNumber(number) => {
            let name = match kind {
                Kind::Enum(kind) => kind.get_value(*number),
                _ => None,
            };
            match name {
                Some(name) => write!(out, "\"{}\"", name.name()),
                None => write!(out, "{number}"),
            }
        }
        Value::String(text) => {
            write_string(out, text);
            Ok(())
        }
        Value::Bytes(bytes) if bytes.is_empty() => write!(out, "null"),
        Value::Bytes(bytes) => write!(out, "\"{}\"", encode_base64(bytes)),
        Value::Message(message) => {
            write_message(out, message, indent);
            Ok(())
        }
        Value::List(_) | Value::Map(_) => Ok(()), // never nested in proto3
    };
}

/// Formats the key of a protobuf map as a JSON object key.
fn format_map_key(key: &MapKey) -> String {
    match key {
        MapKey::Bool(v) => v.to_string(),
        MapKey::I32(v) => v.to_string(),
        MapKey::I64(v) => v.to_string(),
        MapKey::U32(v) => v.to_string(),
        MapKey::U64(v) => v.to_string(),
        MapKey::String(v) => v.clone(),
    }
}

/// Formats a float as Go does: with the fewest digits, and with an exponent below 1e-6 and from 1e21.
fn format_double(value: f64) -> String {
    let size = value.abs();
    if value.is_nan() {
        "\"NaN\"".to_owned()
    } else if value.is_infinite() {
        format!("\"{}Infinity\"", if value < 0.0 { "-" } else { "" })
    } else if size != 0.0 && !(1e-6..1e21).contains(&size) {
        let text = format!("{value:e}");
        if text.contains("e-") { text } else { text.replace('e', "e+") }
    } else {
        format!("{value}")
    }
}

/// Appends `text` to `out` as a JSON string with Go's HTML escapes.
pub(crate) fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            c if c < ' ' || needs_unicode_escape(c) => {
                let _ = write!(out, "\\u{:04x}", u32::from(c));
            }
            c => out.push(c),
        }
    }
    out.push('"');
}

/// Formats a value that is not a protobuf message like Go's encoding/json, which prints an empty list as
/// `[]`.
pub(crate) fn format_struct(value: &impl serde::Serialize) -> Result<String, Failure> {
    go_json::to_string(value).map_err(Failure::Message)
}

fn encode_base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut out = String::new();
    for chunk in bytes.chunks(3) {
        // Three bytes form a word of 24 bits, which yields four digits of 6 bits.
        let bits = chunk.iter().fold(0_u32, |word, b| word << 8 | u32::from(*b));
        let word = bits << (8 * (3 - chunk.len()));
        for n in 0..4 {
            let digit = DIGITS[(word >> (18 - 6 * n) & 63) as usize];
            out.push(if n <= chunk.len() { char::from(digit) } else { '=' });
        }
    }
    out
}

#[cfg(test)]
mod tests;
