//! Formats a rejected value for an error. Like a server's own errors, these quote only the start of a long value.

use crate::{
    model::{Column, TypeKind},
    quote::quote_string,
    row::diff::hex_literal,
    transcode::Transcoder,
};

const MAX_SHOWN_CHARS: usize = 40;

/// Formats a value of `column` as SELECT returns it. An ENUM or SET value is its number.
pub(crate) fn show_value(column: &Column, value: &[u8]) -> String {
    match column.ty.kind {
        TypeKind::Enum | TypeKind::Set => show_text(member_labels(column, value).as_bytes(), "utf8mb4"),
        TypeKind::Json => show_text(value, "utf8mb4"),
        kind if kind.is_text() => show_text(value, column.charset.as_deref().unwrap_or("utf8mb4")),
        kind if kind.is_binary() => show_bytes(value),
        _ => String::from_utf8_lossy(value).into_owned(),
    }
}

/// Formats text in `charset` as a literal, or as bytes if it cannot be decoded.
pub(crate) fn show_text(stored: &[u8], charset: &str) -> String {
    let converted = Transcoder::for_charset(charset).to_utf8(stored);
    let Some(Ok(text)) = converted.as_deref().map(std::str::from_utf8) else { return show_bytes(stored) };

    // A control character would be invisible, or would affect the user's terminal.
    let mut shown = String::new();
    for character in text.chars().take(MAX_SHOWN_CHARS) {
        shown.push(if character.is_control() { char::REPLACEMENT_CHARACTER } else { character });
    }
    let is_truncated = text.chars().nth(MAX_SHOWN_CHARS).is_some();
    quote_string(&shown) + if is_truncated { "..." } else { "" }
}

fn show_bytes(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(MAX_SHOWN_CHARS / 2));
    hex_literal(shown) + if rest.is_empty() { "" } else { "..." }
}

/// Returns the labels for the digits of an ENUM index or a SET mask.
fn member_labels(column: &Column, digits: &[u8]) -> String {
    let number: u64 = String::from_utf8_lossy(digits).parse().unwrap_or_default();
    let is_member = |index: u32| match column.ty.kind {
        TypeKind::Enum => number == u64::from(index) + 1,
        _ => number.checked_shr(index).is_some_and(|bits| bits & 1 == 1),
    };
    let members = column.ty.labels.iter().zip(0..).filter(|(_, index)| is_member(*index));
    Vec::from_iter(members.map(|(label, _)| label.as_str())).join(",")
}
