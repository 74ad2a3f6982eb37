//! Fingerprints, which relate the row changes of the binlog to selected rows.
//!
//! Different rows may share a fingerprint, which only causes another read. One row must never have two, so a
//! fingerprint covers only what the binlog, the source and the target are certain to agree on.

use std::net::{Ipv4Addr, Ipv6Addr};

use dm_binlog::{ColumnHint, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    canonical::{CanonicalForm, trim_end},
    column::{SelectedColumn, is_exact_number, is_scalar, is_temporal, stored_charset},
};
use crate::{
    Column, Generated, RowImage, TableModel, Transcoder, TypeKind,
    charset::is_wide_charset,
    row::{lookup::finder::column_bit, values::literal::zero_padded, writer::fragments::is_unchanged},
};

/// The trailing bytes that the binlog or a server may add to a string or remove from it.
const PADDING: &[u8] = b" \0";

/// The part of a column's value that a fingerprint covers.
#[derive(Debug, Clone, Copy)]
pub(super) enum KeyForm {
    Scalar(CanonicalForm),
    Bytes,
    /// Text that is converted to UTF-8.
    Decoded(Transcoder),
    /// The leading characters that a conversion to UTF-8 neither changes nor produces from other characters.
    AsciiPrefix,
    /// The bytes of a UUID or an IP address. They are sorted, because the stored order of a UUID depends on the version.
    Address(TypeKind),
    /// The same bytes, parsed from the text of this type.
    PrintedAddress(TypeKind),
}

impl KeyForm {
    /// Returns the form of a column's binlog values, or `None` if fingerprints omit the column.
    fn for_column(column: &Column) -> Option<Self> {
        Some(match (column.ty.kind, stored_charset(column)) {
            (TypeKind::Year, _) if column.ty.length == Some(2) => return None,
            (kind, _) if is_exact_number(kind) => Self::Scalar(CanonicalForm::Decimal),
            (kind, _) if is_temporal(kind) => Self::Scalar(CanonicalForm::Temporal),
            (kind @ (TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6), _) => Self::Address(kind),
            (kind, _) if !kind.is_text() && !kind.is_binary() => return None,
            (_, "utf8mb4" | "binary") => Self::Bytes,
            // These character sets have other codes for ASCII punctuation, so even their ASCII prefix is not stable.
            (_, "swe7" | "armscii8") => return None,
            (_, charset) if charset == "latin1" || is_wide_charset(charset) => {
                Self::Decoded(Transcoder::for_charset(charset))
            }
            _ => Self::AsciiPrefix,
        })
    }

    /// Returns the form that gives the same hash for the selected values of `column`, or `None` if its type may spell
    /// them differently.
    pub(super) fn for_selected(self, column: &SelectedColumn, converted: bool) -> Option<Self> {
        let kind = column.kind();
        match self {
            _ if kind.is_float() || column.form == CanonicalForm::Json => None,
            Self::Scalar(_) => Some(self),
            _ if is_scalar(kind) => None,
            Self::Address(kind) => Some(Self::PrintedAddress(kind)),
            Self::Decoded(_) if converted => Some(Self::Decoded(Transcoder::Utf8)),
            _ => Some(self),
        }
    }

    /// Adds a value to a fingerprint. Returns `None` if the value cannot be decoded.
    pub(super) fn extend_hash(self, hash: u64, value: Option<&[u8]>, scratch: &mut Vec<u8>) -> Option<u64> {
        let Some(text) = value else { return Some(hash.wrapping_add(1)) };
        let hash_string = |text: &[u8]| xxh3_64_with_seed(trim_end(text, PADDING), hash);
        let hash_address = |mut bytes: [u8; 16]| {
            bytes.sort_unstable();
            xxh3_64_with_seed(&bytes, hash)
        };

        Some(match self {
            Self::Scalar(form) => {
                scratch.clear();
                form.push(scratch, text);
                xxh3_64_with_seed(scratch, hash)
            }
            Self::Bytes => hash_string(text),
            // Servers convert the surrogates in ucs2 one by one, to sequences that start with 0xED, so the hash covers
            // only the text before the first byte of 0xED or more.
            Self::Decoded(transcoder) => {
                hash_string(transcoder.to_utf8(text)?.split(|byte| *byte >= 0xed).next()?)
            }
            Self::AsciiPrefix => {
                hash_string(text.split(|byte| matches!(byte, b'?' | b'\\' | b'~'..)).next()?)
            }
            Self::Address(_) => hash_address(zero_padded(text)),
            Self::PrintedAddress(kind) => hash_address(parse_address(kind, std::str::from_utf8(text).ok()?)?),
        })
    }
}

fn parse_address(kind: TypeKind, text: &str) -> Option<[u8; 16]> {
    Some(match kind {
        TypeKind::Inet4 => zero_padded(&text.parse::<Ipv4Addr>().ok()?.octets()),
        TypeKind::Inet6 => text.parse::<Ipv6Addr>().ok()?.octets(),
        _ => u128::from_str_radix(&text.replace('-', ""), 16).ok()?.to_be_bytes(),
    })
}

/// Returns the positions and forms of the columns that the fingerprints of a table cover.
pub(super) fn fingerprint_columns(source: &TableModel) -> Vec<(usize, KeyForm)> {
    // Without a key, the fingerprint excludes TEXT and BLOB columns: a row image may omit them, and the target may
    // store them as JSON.
    let is_plain =
        |at: &usize| !source.columns[*at].is_generated() && !source.columns[*at].ty.kind.is_text_or_blob();
    let positions = match source.identity_key() {
        Some((_, key)) => key,
        None => (0..source.columns.len()).filter(is_plain).collect(),
    };

    let stored = positions.into_iter().filter(|at| source.columns[*at].generated != Generated::Virtual);
    stored.filter_map(|at| Some((at, KeyForm::for_column(&source.columns[at])?))).collect()
}

/// A row that a change in the binlog affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TouchedRow {
    /// The same value as [`super::TableComparison::fingerprint`] returns for the row.
    pub fingerprint: u64,
    /// The mask of the columns that may have changed. All bits are set if the row has appeared or disappeared.
    pub columns: u64,
}

/// Finds the rows that the row changes of one source table affect.
#[derive(Debug, Clone)]
pub struct ChangeKeys {
    fingerprint: Vec<(usize, KeyForm)>,
    /// The key's columns, or `None` if any update may change the identity of a row.
    key: Option<Vec<usize>>,
    column_count: usize,
    generated: u64,
    indexed: u64,
    hints: Vec<ColumnHint>,
}

impl ChangeKeys {
    /// Prepares the fingerprints of a source table.
    pub fn new(source: &TableModel) -> Self {
        let columns = &source.columns;
        let key = source.identity_key().map(|(_, key)| key);
        let parts = source.keys.iter().flat_map(|key| &key.parts);
        Self {
            fingerprint: fingerprint_columns(source),
            key: key.filter(|key| key.iter().all(|at| columns[*at].generated != Generated::Virtual)),
            column_count: columns.len(),
            generated: column_mask((0..columns.len()).filter(|at| columns[*at].is_generated())),
            indexed: column_mask(parts.filter_map(|part| source.column_index(part.column.as_deref()?))),
            hints: source.column_hints(),
        }
    }

    /// Returns the column hints for decoding row events.
    pub fn hints(&self) -> &[ColumnHint] {
        &self.hints
    }

    /// Returns the mask of the columns that are part of an index, and that a foreign key may therefore reference.
    pub fn indexed_columns(&self) -> u64 {
        self.indexed
    }

    /// Appends the rows that a change affects. Returns `false` if the images do not identify them.
    pub fn touched_rows(
        &self,
        before: Option<RowImage<'_, '_>>,
        after: Option<RowImage<'_, '_>>,
        out: &mut Vec<TouchedRow>,
    ) -> bool {
        if before.is_some_and(|image| image.len() != self.column_count)
            || after.is_some_and(|image| image.len() != self.column_count)
        {
            return false;
        }

        // An UPDATE that keeps the key affects only the changed columns of one row.
        if let (Some(before), Some(after), Some(key)) = (before, after, &self.key)
            && key.iter().all(|&at| is_unchanged(before[at], after[at]))
        {
            let Some(fingerprint) = self.hash_values(|at| before[at]) else { return false };
            let changed = (0..self.column_count).filter(|&at| !is_unchanged(before[at], after[at]));
            out.push(TouchedRow { fingerprint, columns: column_mask(changed) | self.generated });
            return true;
        }

        // Any other change makes a row disappear, or appear, or both.
        if let Some(before) = before {
            let Some(fingerprint) = self.hash_values(|at| before[at]) else { return false };
            out.push(TouchedRow { fingerprint, columns: u64::MAX });
        }
        if let Some(after) = after {
            let Some(fingerprint) = self.hash_values(|at| after[at].or_else(|| before?[at])) else {
                return false;
            };
            out.push(TouchedRow { fingerprint, columns: u64::MAX });
        }
        true
    }

    /// Returns the fingerprint of a row, or `None` if one of its values is missing or cannot be decoded.
    fn hash_values<'v>(&self, value_at: impl Fn(usize) -> Option<Value<'v>>) -> Option<u64> {
        let mut text = Vec::new();
        let mut scratch = Vec::new();
        let mut hash = 0;
        for &(at, form) in &self.fingerprint {
            let value = value_at(at)?;
            text.clear();
            value.write_text(&mut text).ok()?;
            let text = if value == Value::Null { None } else { Some(text.as_slice()) };
            hash = form.extend_hash(hash, text, &mut scratch)?;
        }
        Some(hash)
    }
}

fn column_mask(positions: impl Iterator<Item = usize>) -> u64 {
    positions.fold(0, |mask, position| mask | column_bit(position))
}
