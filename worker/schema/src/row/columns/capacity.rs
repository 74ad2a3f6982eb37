//! The capacity of character sets and text types.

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
    let (from, to) = (normalise_charset(from), normalise_charset(to));
    let (from, to) = (from.as_str(), to.as_str());
    from == to
        || FULL_UNICODE_CHARSETS.contains(&to)
        || BMP_CHARSETS.contains(&to) && !FULL_UNICODE_CHARSETS.contains(&from)
        || from == "ascii" && !NON_ASCII_CHARSETS.contains(&to)
        || from == "gb2312" && to == "gbk"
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
