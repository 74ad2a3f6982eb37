//! Reproduces how servers choose a string type by its size.

use super::column::Column;
use super::types::TypeKind;
use crate::charset::max_char_bytes;

/// The size of the longest VARCHAR that fits into a row. MariaDB converts the few longer ones that still have
/// a two-byte length to TEXT, and MySQL rejects them.
const MAX_VARCHAR_BYTES: u64 = 65_532;

/// Converts `TEXT(n)` and an oversized VARCHAR or VARBINARY to the smallest TEXT or BLOB type that holds the
/// declared length.
pub(crate) fn resolve_type_by_length(column: &mut Column) {
    let Some(length) = column.ty.length.map(u64::from) else { return };
    let kind = column.ty.kind;
    let is_text = kind.is_text();
    let longest = match column.charset.as_deref() {
        Some(charset) => max_char_bytes(charset),
        None if kind == TypeKind::VarChar => return,
        None => 1,
    };

    let bytes = length * longest;
    if kind.is_sized_text() {
        column.ty.kind = TypeKind::smallest_for_length(bytes, true);
    } else if matches!(kind, TypeKind::VarChar | TypeKind::VarBinary) && bytes > MAX_VARCHAR_BYTES {
        column.ty.kind = TypeKind::smallest_for_length(bytes, is_text);
        column.ty.length = None;
    }
}

/// Returns whether the column is a VARCHAR with an unknown character set that is long enough to have been
/// converted to TEXT.
pub(super) fn may_be_text(column: &Column) -> bool {
    let longest = column.ty.length.map(|n| u64::from(n) * 4);
    column.ty.kind == TypeKind::VarChar
        && column.charset.is_none()
        && longest.is_some_and(|bytes| bytes > MAX_VARCHAR_BYTES)
}

/// Returns the TEXT type that holds as many characters in the character set `new` as `kind` does in `old`.
/// The type never shrinks.
pub(crate) fn type_after_charset_conversion(kind: TypeKind, old: &str, new: &str) -> TypeKind {
    let old_width = max_char_bytes(old);
    let new_width = max_char_bytes(new);
    match max_text_bytes(kind) {
        Some(bytes) if new_width > old_width => {
            TypeKind::smallest_for_length(bytes / old_width * new_width, true)
        }
        _ => kind,
    }
}

/// Sizes a TEXT or BLOB column by its previous definition, as MySQL does if a statement has both CONVERT TO
/// and a change of the column.
pub(super) fn size_from_previous_definition(column: &mut Column, before: &Column) {
    use TypeKind::*;
    let is_text = column.ty.kind.is_text();
    let sized = matches!(column.ty.kind, TinyText | Text | MediumText | TinyBlob | Blob | MediumBlob);
    if !sized || column.ty.length.is_some() {
        return;
    }

    let longest = |c: &Column| c.charset.as_deref().map_or(1, max_char_bytes);
    let characters = match before.ty.kind {
        Char | VarChar | Binary | VarBinary => u64::from(before.ty.length.unwrap_or(1)),
        TinyBlob => 0xff,
        Blob => 0xffff,
        MediumBlob => 0xff_ffff,
        LongText | LongBlob | Json | Xml | Geometry => u64::from(u32::MAX),
        // Other types are displayed in at most 20 characters.
        kind => max_text_bytes(kind).map_or(20, |bytes| bytes / longest(before)),
    };
    column.ty.kind = TypeKind::smallest_for_length(characters * longest(column), is_text);
}

/// Returns the capacity of TINYTEXT, TEXT or MEDIUMTEXT, and `None` for other types.
fn max_text_bytes(kind: TypeKind) -> Option<u64> {
    match kind {
        TypeKind::TinyText => Some(0xff),
        TypeKind::Text => Some(0xffff),
        TypeKind::MediumText => Some(0xff_ffff),
        _ => None,
    }
}
