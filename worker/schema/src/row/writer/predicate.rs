//! Conditions that find one row.

use dm_binlog::{DecodeError, Value};

use crate::{
    model::TypeKind,
    quote::push_quoted_bytes,
    row::{
        columns::plan::{ColumnPlan, StringEncoding},
        values::{
            json_numbers::{has_integral_double, other_spellings},
            literal::{member_label, push_member_number, push_value},
        },
    },
};

/// Appends `column=value` or `column IS NULL` for a key column. The comparison uses the column's type and
/// collation.
pub(crate) fn push_key_condition(
    out: &mut Vec<u8>,
    plan: &ColumnPlan,
    value: &Value<'_>,
) -> Result<(), DecodeError> {
    out.extend_from_slice(&plan.quoted);
    if matches!(value, Value::Null) {
        out.extend_from_slice(b" IS NULL");
        return Ok(());
    }

    out.push(b'=');
    // The empty text equals both index 0 and an empty member, so such a value is compared by its number.
    if member_label(plan, value).is_some_and(|label| label.is_empty()) {
        push_member_number(out, plan, value);
        return Ok(());
    }
    push_value(out, plan, value)
}

/// Appends a condition that matches only this exact value: strings by their bytes, floats by their stored
/// value and the sign of zero, and JSON by its text.
pub(crate) fn push_exact_condition(
    out: &mut Vec<u8>,
    plan: &ColumnPlan,
    value: &Value<'_>,
) -> Result<(), DecodeError> {
    if matches!(value, Value::Null) {
        return push_key_condition(out, plan, value);
    }

    match value {
        Value::Bytes(_) | Value::CompressedBytes(_) | Value::Json(_)
            if plan.target_kind == TypeKind::Json =>
        {
            push_json_condition(out, plan, value)
        }
        Value::Bytes(_) | Value::CompressedBytes(_) | Value::Json(_) if plan.target_kind.is_text() => {
            push_text_condition(out, plan, value)
        }
        Value::Enum(_) | Value::Set(_)
            if member_label(plan, value).is_some_and(|label| !label.is_empty()) =>
        {
            push_wrapped_column(out, b"CAST(CONVERT(", plan, b" USING utf8mb4) AS BINARY)=");
            push_value(out, plan, value)
        }
        Value::Enum(_) | Value::Set(_) => {
            push_wrapped_column(out, b"CAST(", plan, b" AS UNSIGNED)=");
            push_member_number(out, plan, value);
            Ok(())
        }
        Value::Vector(_) if plan.encoding == StringEncoding::VectorText => {
            push_key_condition(out, plan, value)
        }
        Value::Geometry(bytes) | Value::Vector(bytes) => {
            push_wrapped_column(out, b"HEX(", plan, b")=");
            out.push(b'\'');
            for byte in *bytes {
                for nibble in [byte >> 4, byte & 15] {
                    out.push(b"0123456789ABCDEF"[usize::from(nibble)]);
                }
            }
            out.push(b'\'');
            Ok(())
        }
        // Earlier releases wrote the number that the binlog has, so the target may hold that or the printed number.
        Value::Double(_) if plan.printed_decimals.is_some() => {
            push_wrapped_column(out, b"", plan, b" IN (");
            push_value(out, plan, value)?;
            out.push(b',');
            value.write_text(out)?;
            out.push(b')');
            Ok(())
        }
        Value::Float(_) | Value::Double(_) if plan.drops_sign_of_zero => push_key_condition(out, plan, value),
        Value::Float(x) if *x == 0.0 => push_zero_condition(out, plan, x.is_sign_negative()),
        Value::Double(x) if *x == 0.0 => push_zero_condition(out, plan, x.is_sign_negative()),
        _ => push_key_condition(out, plan, value),
    }
}

/// Appends a more tolerant comparison if the target may hold this document with a number in another spelling, such as `1`
/// for `1.0`, which [`push_exact_condition`] would miss. Returns whether it has done so.
pub(crate) fn push_json_value_condition(
    out: &mut Vec<u8>,
    plan: &ColumnPlan,
    value: &Value<'_>,
) -> Result<bool, DecodeError> {
    if !matches!(value, Value::Json(_)) {
        return Ok(false);
    }

    let mut document = Vec::new();
    value.write_text(&mut document)?;
    if plan.target_kind.is_text() {
        return Ok(push_spellings_condition(out, plan, &document));
    }

    if plan.target_kind != TypeKind::Json || !has_integral_double(&document) {
        return Ok(false);
    }
    push_wrapped_column(out, b"", plan, b"=CAST(");
    push_value(out, plan, value)?;
    out.extend_from_slice(b" AS JSON)");
    Ok(true)
}

/// Appends a condition that matches a text column against every spelling of a JSON document. Returns `false`,
/// and appends nothing, if there is only one spelling.
fn push_spellings_condition(out: &mut Vec<u8>, plan: &ColumnPlan, document: &[u8]) -> bool {
    let others = other_spellings(document);
    if others.is_empty() {
        return false;
    }

    push_wrapped_column(out, b"CAST(CONVERT(", plan, b" USING utf8mb4) AS BINARY) IN (_binary");
    push_quoted_bytes(out, document);
    for other in others {
        out.extend_from_slice(b",_binary");
        push_quoted_bytes(out, &other);
    }
    out.push(b')');
    true
}

/// Appends a condition that matches a floating-point zero with its sign. `-0` equals `0`, so the printed
/// signs are compared. MariaDB never prints the sign, so both match there.
fn push_zero_condition(out: &mut Vec<u8>, plan: &ColumnPlan, negative: bool) -> Result<(), DecodeError> {
    out.extend_from_slice(&plan.quoted);
    out.extend_from_slice(b"=0 AND ");
    let comparison: &[u8] = if negative { b",1)=LEFT(-0e0,1)" } else { b",1)=LEFT(0e0,1)" };
    push_wrapped_column(out, b"LEFT(", plan, comparison);
    Ok(())
}

/// Appends a condition that compares a text column with `value` byte by byte, in a common character set.
fn push_text_condition(out: &mut Vec<u8>, plan: &ColumnPlan, value: &Value<'_>) -> Result<(), DecodeError> {
    match plan.encoding {
        StringEncoding::Transcoded(..) => {
            push_wrapped_column(out, b"CAST(CONVERT(", plan, b" USING utf8mb4) AS BINARY)=")
        }
        _ => push_wrapped_column(out, b"CAST(", plan, b" AS BINARY)="),
    }

    let charset = plan.target_charset.as_deref().unwrap_or("utf8mb4");
    let needs_conversion = match (&plan.encoding, value) {
        (_, Value::Json(_)) => charset != "utf8mb4",
        // utf8mb3 is introduced as utf8mb4, and its bytes are the same there.
        (StringEncoding::Introduced(introducer), _) => {
            introducer.get(1..) != Some(charset) && !(introducer == "_utf8mb4" && charset == "utf8mb3")
        }
        _ => false,
    };

    out.extend_from_slice(b"CAST(");
    if needs_conversion {
        out.extend_from_slice(b"CONVERT(");
    }
    push_value(out, plan, value)?;
    if needs_conversion {
        out.extend_from_slice(b" USING ");
        out.extend_from_slice(charset.as_bytes());
        out.push(b')');
    }
    out.extend_from_slice(b" AS BINARY)");
    Ok(())
}

/// Appends a condition that compares a JSON column with `value`, both as the target prints them.
fn push_json_condition(out: &mut Vec<u8>, plan: &ColumnPlan, value: &Value<'_>) -> Result<(), DecodeError> {
    push_wrapped_column(out, b"CAST(CONVERT(", plan, b" USING utf8mb4) AS BINARY)=");
    out.extend_from_slice(b"CAST(CONVERT(CAST(");
    push_value(out, plan, value)?;
    out.extend_from_slice(b" AS JSON) USING utf8mb4) AS BINARY)");
    Ok(())
}

/// Appends the quoted column name between `before` and `after`.
fn push_wrapped_column(out: &mut Vec<u8>, before: &[u8], plan: &ColumnPlan, after: &[u8]) {
    out.extend_from_slice(before);
    out.extend_from_slice(&plan.quoted);
    out.extend_from_slice(after);
}
