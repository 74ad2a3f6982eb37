//! The capacity of character sets and string types.

use crate::{
    charset::normalise_charset,
    model::{ColumnType, TypeKind},
};

/// Character sets that cover all of Unicode.
const FULL_UNICODE_CHARSETS: [&str; 5] = ["utf8mb4", "utf16", "utf16le", "utf32", "gb18030"];
/// Character sets that cover the Basic Multilingual Plane, and thus every character set except the full
/// Unicode ones.
const BMP_CHARSETS: [&str; 2] = ["utf8mb3", "ucs2"];
/// Character sets whose first 128 characters differ from ASCII.
const NON_ASCII_CHARSETS: [&str; 1] = ["swe7"];

/// Returns whether the character set `to` has every character of `from`.
pub(crate) fn is_charset_subset(from: &str, to: &str) -> bool {
    let from = normalise_charset(from);
    let to = normalise_charset(to);
    from == to
        || FULL_UNICODE_CHARSETS.contains(&to.as_str())
        || (BMP_CHARSETS.contains(&to.as_str()) && !FULL_UNICODE_CHARSETS.contains(&from.as_str()))
        || (from == "ascii" && !NON_ASCII_CHARSETS.contains(&to.as_str()))
        || (from == "gb2312" && to == "gbk")
}

/// Returns whether a string fits into a text column. `bytes` is its maximum size in the column's character
/// set.
pub(crate) fn text_fits(column: &ColumnType, characters: u64, bytes: u64) -> bool {
    match column.kind {
        TypeKind::Char | TypeKind::VarChar => characters <= u64::from(column.length.unwrap_or(1)),
        TypeKind::TinyText => bytes <= 255,
        TypeKind::Text => bytes <= 65_535,
        TypeKind::MediumText => bytes <= 16_777_215,
        _ => true,
    }
}

/// Returns the maximum length in bytes of a binary string type.
pub(crate) fn binary_capacity(ty: &ColumnType) -> u32 {
    match ty.kind {
        TypeKind::Binary | TypeKind::VarBinary => ty.length.unwrap_or(1),
        TypeKind::TinyBlob => 255,
        TypeKind::Blob => 65_535,
        TypeKind::MediumBlob => 16_777_215,
        _ => u32::MAX,
    }
}
