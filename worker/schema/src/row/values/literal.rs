//! Formats values as SQL literals.

use std::net::{Ipv4Addr, Ipv6Addr};

use dm_binlog::{DecodeError, Value, inflate_column};

use super::{
    byte_literal::{push_binary_literal, push_utf8_literal},
    digits::{decode_vector, strip_zerofill},
    json_numbers,
};
use crate::{
    model::TypeKind,
    quote::push_quoted_bytes,
    row::columns::{
        fit::ColumnFit,
        plan::{ColumnPlan, StringEncoding},
    },
};

/// Appends the SQL literal of a binlog value.
pub(crate) fn push_value(out: &mut Vec<u8>, plan: &ColumnPlan, value: &Value<'_>) -> Result<(), DecodeError> {
    // An unquoted number would cause a numeric comparison, which cannot use the index of a text column.
    if plan.quoted_value && matches!(value, Value::Int(_) | Value::UInt(_) | Value::Decimal(_)) {
        let mut text = Vec::new();
        value.write_text(&mut text)?;
        push_utf8_literal(out, &text);
        return Ok(());
    }
    if let Some(label) = member_label(plan, value) {
        push_label(out, &label);
        return Ok(());
    }

    match value {
        Value::Null => out.extend_from_slice(b"NULL"),
        Value::Bytes(bytes) => push_bytes(out, plan, bytes),
        Value::CompressedBytes(bytes) => push_bytes(out, plan, &inflate_column(bytes)?),
        Value::Vector(bytes) if plan.encoding == StringEncoding::VectorText => push_bytes(out, plan, bytes),
        Value::Geometry(bytes) | Value::Vector(bytes) => push_binary_literal(out, bytes, 0),
        Value::Json(_) | Value::ChangedJson { .. } => {
            let mut text = Vec::new();
            value.write_text(&mut text)?;
            push_utf8(out, plan, &text);
        }
        Value::Year(_)
        | Value::Date { .. }
        | Value::Time { .. }
        | Value::DateTime { .. }
        | Value::Timestamp { .. } => {
            // Temporal values contain no characters that need escaping.
            let start = out.len();
            out.push(b'\'');
            push_digits(out, plan, value)?;
            out.push(b'\'');
            shift_timestamp_literal(out, start, plan.offset);
        }
        Value::Enum(_) | Value::Set(_) => push_member_number(out, plan, value),
        // Parsing the shortest text of a FLOAT as a DOUBLE would give a different number, so the value is widened
        // before it is printed.
        Value::Float(x) if plan.target_kind == TypeKind::Double => {
            Value::Double(f64::from(*x)).write_text(out)?;
        }
        Value::Double(x) if plan.printed_decimals.is_some() => {
            let digits = plan.printed_decimals.unwrap_or_default();
            Value::Double(format!("{x:.digits$}").parse().unwrap_or(*x)).write_text(out)?;
        }
        // FLOAT and DOUBLE always come with an exponent, which makes them DOUBLE literals (and keeps -0).
        Value::Int(_)
        | Value::UInt(_)
        | Value::Float(_)
        | Value::Double(_)
        | Value::Decimal(_)
        | Value::Bit(_) => push_digits(out, plan, value)?,
    }
    Ok(())
}

/// Returns the text of an ENUM or SET value, if the column is written by labels.
pub(crate) fn member_label(plan: &ColumnPlan, value: &Value<'_>) -> Option<String> {
    let labels = plan.labels.as_ref()?;
    match value {
        Value::Enum(index) => labels.text(u64::from(*index)),
        Value::Set(mask) => labels.text(*mask),
        _ => None,
    }
}

/// Appends the text of an ENUM or SET value as a literal.
fn push_label(out: &mut Vec<u8>, label: &str) {
    // The loader of dump files recognises index 0 by the plain empty literal, so an empty label has no introducer.
    if label.is_empty() { out.extend_from_slice(b"''") } else { push_utf8_literal(out, label.as_bytes()) }
}

/// Appends the target's number for an ENUM or SET value.
pub(crate) fn push_member_number(out: &mut Vec<u8>, plan: &ColumnPlan, value: &Value<'_>) {
    let number = match value {
        Value::Enum(index) => u64::from(target_enum_index(&plan.fit, *index)),
        Value::Set(mask) => target_set_mask(&plan.fit, *mask),
        _ => return,
    };
    out.extend_from_slice(number.to_string().as_bytes());
}

/// Appends UTF-8 text, or the expression that a JSON column needs to store it exactly.
fn push_utf8(out: &mut Vec<u8>, plan: &ColumnPlan, text: &[u8]) {
    if plan.target_kind != TypeKind::Json {
        return push_utf8_literal(out, text);
    }
    if plan.respells_numbers
        && let Some(exact) = json_numbers::exact_json_text(text)
    {
        return push_utf8_literal(out, &exact);
    }
    match json_numbers::exact_json_expression(text) {
        Some(expression) => out.extend_from_slice(&expression),
        None => push_utf8_literal(out, text),
    }
}

/// Turns the TIMESTAMP literal from `start` on, which is in UTC, into the local time of a session with this offset.
pub(crate) fn shift_timestamp_literal(out: &mut Vec<u8>, start: usize, minutes: i16) {
    if minutes != 0 && !out[start..].starts_with(b"'0000-") {
        out.splice(start..start, *b"(TIMESTAMP");
        out.extend_from_slice(format!(" + INTERVAL {minutes} MINUTE)").as_bytes());
    }
}

/// Appends the text of a numeric or temporal value, without trailing zeros that the target column cannot
/// store.
fn push_digits(out: &mut Vec<u8>, plan: &ColumnPlan, value: &Value<'_>) -> Result<(), DecodeError> {
    let start = out.len();
    value.write_text(out)?;
    let kept = plan.trim_insignificant_zeros(out.get(start..).unwrap_or_default()).len();
    out.truncate(start + kept);
    Ok(())
}

/// Maps an ENUM index from the source to the target. Indexes start at 1, and 0 is the error value.
fn target_enum_index(fit: &ColumnFit, index: u16) -> u16 {
    match (fit, index.checked_sub(1)) {
        (ColumnFit::Members(map), Some(n)) => {
            map.get(usize::from(n)).map_or(index, |to| to.saturating_add(1))
        }
        _ => index,
    }
}

/// Maps the bit mask of a SET value from the source to the target.
fn target_set_mask(fit: &ColumnFit, mask: u64) -> u64 {
    let ColumnFit::Members(map) = fit else { return mask };

    let mut target_mask = 0;
    for (source_bit, target_bit) in map.iter().enumerate() {
        if mask >> source_bit & 1 == 1 {
            // A member that the target lacks gives a mask that matches no row.
            target_mask |= 1_u64.checked_shl(u32::from(*target_bit)).unwrap_or(u64::MAX);
        }
    }
    target_mask
}

/// Appends the literal of stored bytes, or `NULL` if they need a conversion to UTF-8 that fails.
pub(crate) fn push_bytes(out: &mut Vec<u8>, plan: &ColumnPlan, bytes: &[u8]) {
    match &plan.encoding {
        StringEncoding::Same => push_quoted_bytes(out, bytes),
        StringEncoding::Introduced(introducer) if introducer == "_utf8mb4" => push_utf8(out, plan, bytes),
        StringEncoding::Introduced(introducer) => {
            out.extend_from_slice(introducer.as_bytes());
            push_quoted_bytes(out, bytes);
        }
        StringEncoding::Transcoded(transcoder, _) => match transcoder.to_utf8(bytes) {
            Some(text) => push_utf8(out, plan, &text),
            // This only occurs in a condition. `ColumnPlan::check_value` rejects such values, so no target
            // row has one.
            None => out.extend_from_slice(b"NULL"),
        },
        StringEncoding::VectorText => {
            let numbers: Vec<String> = decode_vector(bytes).iter().map(f32::to_string).collect();
            push_utf8_literal(out, format!("[{}]", numbers.join(",")).as_bytes());
        }
        StringEncoding::Binary => push_binary_literal(out, bytes, 0),
        StringEncoding::Padded(length) => push_binary_literal(out, bytes, *length),
        StringEncoding::Uuid => push_utf8_literal(out, uuid_text(&zero_padded::<16>(bytes)).as_bytes()),
        StringEncoding::Inet4 => {
            push_utf8_literal(out, Ipv4Addr::from(zero_padded::<4>(bytes)).to_string().as_bytes())
        }
        StringEncoding::Inet6 => push_utf8_literal(out, inet6_text(zero_padded::<16>(bytes)).as_bytes()),
    }
}

/// Appends the literal of a column's text as SELECT returned it (see [`crate::row::LoadWriter`]).
pub(crate) fn push_selected(out: &mut Vec<u8>, plan: &ColumnPlan, text: &[u8]) {
    let kind = plan.source_kind;
    let text = plan.trim_insignificant_zeros(text);

    if kind.is_float() {
        out.extend_from_slice(text);
        if !text.iter().any(|b| matches!(b, b'e' | b'E')) {
            out.extend_from_slice(b"e0");
        }
    } else if let Some(label) =
        plan.labels.as_ref().and_then(|labels| labels.text(parse_selected_number(text)?))
    {
        push_label(out, &label);
    } else if let Some(n) = remap_member_number(plan, text) {
        out.extend_from_slice(n.to_string().as_bytes());
    } else if kind == TypeKind::Json {
        push_bytes(out, plan, &json_numbers::escape_unit_separators(text));
    } else if plan.quoted_value && !is_temporal(kind) {
        push_utf8_literal(out, strip_zerofill(text));
    } else if kind.is_integer()
        || matches!(kind, TypeKind::Decimal | TypeKind::Bit | TypeKind::Enum | TypeKind::Set)
    {
        out.extend_from_slice(text);
    } else {
        match plan.encoding {
            // SELECT returns these types as text.
            StringEncoding::Uuid | StringEncoding::Inet4 | StringEncoding::Inet6 => {
                push_utf8_literal(out, text)
            }
            StringEncoding::Binary if is_temporal(kind) => push_quoted_bytes(out, text),
            _ => push_bytes(out, plan, text),
        }
    }
}

/// Maps a selected ENUM index or SET mask to the target's. Returns `None` if no mapping is needed.
pub(crate) fn remap_member_number(plan: &ColumnPlan, text: &[u8]) -> Option<u64> {
    if !matches!(plan.fit, ColumnFit::Members(_)) {
        return None;
    }
    let n = parse_selected_number(text)?;
    Some(match (plan.source_kind, u16::try_from(n)) {
        (TypeKind::Enum, Ok(index)) => u64::from(target_enum_index(&plan.fit, index)),
        _ => target_set_mask(&plan.fit, n),
    })
}

fn parse_selected_number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Returns an IPv6 address as MariaDB prints it, so that the load and the stream write the same text. Unlike RFC 5952,
/// MariaDB abbreviates a single zero group, and prints IPv4-compatible addresses with dots.
fn inet6_text(bytes: [u8; 16]) -> String {
    let groups = Ipv6Addr::from(bytes).segments();
    let zeros = |start: usize| groups[start..].iter().take_while(|group| **group == 0).count();
    // `max_by_key` returns the last of equal maxima, which is the first run here.
    let start = (0..groups.len()).rev().max_by_key(|start| zeros(*start)).unwrap_or(0);

    let hex = |groups: &[u16]| groups.iter().map(|group| format!("{group:x}")).collect::<Vec<_>>().join(":");
    let ipv4 = Ipv4Addr::new(bytes[12], bytes[13], bytes[14], bytes[15]);
    match (start, zeros(start)) {
        (_, 0) => hex(&groups),
        (0, 6) => format!("::{ipv4}"),
        (0, 5) if groups[5] == 0xffff => format!("::ffff:{ipv4}"),
        (_, length) => format!("{}::{}", hex(&groups[..start]), hex(&groups[start + length..])),
    }
}

/// Returns whether MariaDB prints a value of the type UUID, INET4 or INET6 with exactly this text.
pub(crate) fn is_printed_address(kind: TypeKind, text: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(text) else { return false };
    match kind {
        TypeKind::Inet4 => text.parse::<Ipv4Addr>().is_ok(),
        TypeKind::Inet6 => text.parse::<Ipv6Addr>().is_ok_and(|address| inet6_text(address.octets()) == text),
        _ => {
            let has_groups = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
            has_groups && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'))
        }
    }
}

fn is_temporal(kind: TypeKind) -> bool {
    use TypeKind::*;
    matches!(kind, Year | Date | Time | DateTime | Timestamp)
}

/// Pads a value with the trailing zero bytes that the binlog may omit.
pub(crate) fn zero_padded<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let mut all = [0; N];
    let len = bytes.len().min(N);
    all[..len].copy_from_slice(&bytes[..len]);
    all
}

/// Formats a UUID from MariaDB's stored form. RFC 4122 versions 1 to 5 are stored with their segments
/// reversed, so that they sort by time. Other versions and variants are stored unchanged (`sql_type_uuid.h`,
/// since MariaDB 10.11.5).
pub(crate) fn uuid_text(stored: &[u8; 16]) -> String {
    let swapped = stored[6] & 0x80 != 0 && stored[8] & 0x80 == 0;
    let mut memory = *stored;
    if swapped {
        memory[0..4].copy_from_slice(&stored[12..16]);
        memory[4..6].copy_from_slice(&stored[10..12]);
        memory[6..8].copy_from_slice(&stored[8..10]);
        memory[8..10].copy_from_slice(&stored[6..8]);
        memory[10..16].copy_from_slice(&stored[0..6]);
    }

    let mut out = String::with_capacity(36);
    for (i, byte) in memory.iter().enumerate() {
        if matches!(i, 4 | 6 | 8 | 10) {
            out.push('-');
        }
        for nibble in [byte >> 4, byte & 15] {
            out.push(char::from_digit(u32::from(nibble), 16).unwrap_or('0'));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::columns::plan::plan_columns;
    use crate::{SqlMode, TableDefaults, TableModel, ValueRules};

    #[test]
    fn a_vector_is_written_as_text_if_the_target_requires_it() {
        let source = TableModel::parse_create(
            "CREATE TABLE t (v VECTOR(2))",
            SqlMode::default(),
            "d",
            &TableDefaults::default(),
        )
        .unwrap();
        let plans =
            plan_columns(&source, &TableModel { utf8_only: true, ..source.clone() }, &ValueRules::default())
                .unwrap();
        let (stored, mut out) = ([0.1_f32, -2.0].map(f32::to_le_bytes).concat(), Vec::new());
        push_value(&mut out, &plans[0], &Value::Vector(&stored)).unwrap();
        assert_eq!(out, b"_utf8mb4'[0.1,-2]'");
    }
}
