//! Normalises the values of unique key columns, so that values that are equal on the target have the same
//! bytes.

use dm_binlog::Value;

use crate::{
    charset::{compares_bytewise, default_collation},
    collation::{CharEncoding, Fold},
    model::{Column, TypeKind},
    row::error::WriteError,
    transcode::Transcoder,
};

/// How the target compares the values of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Equality {
    /// Compares the exact values.
    Exact,
    /// Ignores trailing spaces, as PAD SPACE collations do. This is harmless under NO PAD.
    IgnoreTrailingSpaces,
    /// Ignores trailing zero bytes, because BINARY(n) is logged without them.
    IgnoreTrailingZeros,
    /// Ignores the differences that a collation ignores.
    Folded(Fold),
}

/// One column of a unique key.
#[derive(Debug, Clone)]
pub(crate) struct KeyColumn {
    /// The position of the column in the source table.
    pub index: usize,
    equality: Equality,
    /// The encoding of the source's bytes, if known.
    encoding: Option<CharEncoding>,
    /// The prefix length of the key part: characters for text, and bytes for binary strings.
    prefix: Option<usize>,
    /// Converts the source's bytes to the target's, if the target compares bytes. All tables that feed or reference the
    /// column then agree on its tokens.
    transcoder: Option<Transcoder>,
}

/// The reason why conflict tokens cannot be computed from a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyColumnError {
    /// The target compares the column in a way that is not implemented here.
    UnsupportedComparison,
    /// The key part is a prefix whose characters cannot be counted.
    UncountablePrefix,
    /// The source and the target may disagree about which values are equal.
    DefinitionsDiffer,
}

impl KeyColumn {
    /// Creates the normaliser for the source column `from` at position `index`, which is written to the
    /// target column `to`.
    pub(crate) fn new(
        index: usize,
        from: &Column,
        to: &Column,
        prefix: Option<u32>,
    ) -> Result<Self, KeyColumnError> {
        let equality = column_equality(to).ok_or(KeyColumnError::UnsupportedComparison)?;
        let encoding = column_encoding(from);
        let is_converted = equality == Equality::IgnoreTrailingSpaces
            && from.ty.kind.is_text()
            && encoding == Some(CharEncoding::Latin1)
            && to.charset.as_deref() == Some("utf8mb4");
        if !is_converted && !preserves_equality(from, to, equality) {
            return Err(KeyColumnError::DefinitionsDiffer);
        }

        let can_count_prefix = encoding.is_some() && (to.ty.kind.is_text() || to.ty.kind.is_binary());
        if prefix.is_some() && !can_count_prefix {
            return Err(KeyColumnError::UncountablePrefix);
        }
        let transcoder = is_converted.then(|| Transcoder::for_charset("latin1"));
        Ok(KeyColumn { index, equality, encoding, prefix: prefix.map(|n| n as usize), transcoder })
    }

    /// Ignores the collation, as a deliberate fault for tests.
    #[cfg(feature = "broken")]
    pub(crate) fn compare_bytes(&mut self) {
        if matches!(self.equality, Equality::Folded(_)) {
            self.equality = Equality::Exact;
        }
    }

    /// Appends a length-prefixed form of `value` that is the same for equal values. Returns `Ok(false)` if
    /// the bytes are invalid in the character set.
    pub(crate) fn push_normalised(&self, out: &mut Vec<u8>, value: &Value<'_>) -> Result<bool, WriteError> {
        // The first four bytes get the length once it is known.
        let start = out.len();
        out.extend_from_slice(&[0; 4]);

        match value {
            Value::Int(n) => out.extend_from_slice(&i128::from(*n).to_le_bytes()),
            Value::UInt(n) | Value::Bit(n) | Value::Set(n) => {
                out.extend_from_slice(&i128::from(*n).to_le_bytes());
            }
            Value::Enum(n) => out.extend_from_slice(&i128::from(*n).to_le_bytes()),
            Value::Bytes(bytes) => {
                if !self.push_bytes(out, bytes) {
                    out.truncate(start);
                    return Ok(false);
                }
            }
            Value::CompressedBytes(bytes) => {
                let inflated = dm_binlog::inflate_column(bytes)?;
                out.truncate(start);
                return self.push_normalised(out, &Value::Bytes(&inflated));
            }
            value => {
                value.write_text(out)?;
                // -0.00 equals 0.00, and -00:00:00 equals 00:00:00, so the sign of a zero is removed.
                let text = &out[start + 4..];
                if text.first() == Some(&b'-') && text[1..].iter().all(|b| matches!(b, b'0' | b'.' | b':')) {
                    out.remove(start + 4);
                }
            }
        }

        let length = u32::try_from(out.len() - start - 4).unwrap_or(u32::MAX);
        out[start..start + 4].copy_from_slice(&length.to_le_bytes());
        Ok(true)
    }

    /// Appends the normalised key prefix of a string. Returns `false` if the bytes are invalid in the
    /// character set.
    fn push_bytes(&self, out: &mut Vec<u8>, bytes: &[u8]) -> bool {
        let encoding = self.encoding.unwrap_or(CharEncoding::Bytes);
        let indexed = match self.prefix {
            Some(count) => encoding.char_prefix(bytes, count),
            None => Ok(bytes),
        };
        let Ok(bytes) = indexed else { return false };

        match self.equality {
            Equality::Exact => out.extend_from_slice(bytes),
            Equality::IgnoreTrailingSpaces => {
                let transcoder = self.transcoder.unwrap_or(Transcoder::Utf8);
                let Some(stored) = transcoder.to_utf8(trim_padding(bytes, b' ')) else { return false };
                out.extend_from_slice(&stored);
            }
            Equality::IgnoreTrailingZeros => out.extend_from_slice(trim_padding(bytes, 0)),
            Equality::Folded(fold) => fold.push_folded(encoding, bytes, out),
        }
        true
    }
}

fn trim_padding(mut bytes: &[u8], padding: u8) -> &[u8] {
    while let [rest @ .., last] = bytes
        && *last == padding
    {
        bytes = rest;
    }
    bytes
}

/// Returns how the target compares a column, or `None` if that comparison cannot be reproduced.
fn column_equality(column: &Column) -> Option<Equality> {
    use TypeKind::*;
    match column.ty.kind {
        TinyInt | SmallInt | MediumInt | Int | BigInt | Decimal | Bit | Year | Date | Time | DateTime
        | Timestamp | VarBinary | TinyBlob | Blob | MediumBlob | LongBlob | Enum | Set | Uuid | Inet4
        | Inet6 => Some(Equality::Exact),
        Binary => Some(Equality::IgnoreTrailingZeros),
        Char | VarChar | TinyText | Text | MediumText | LongText => {
            let charset = column.charset.as_deref()?;
            let collation = column.collation.as_deref().or_else(|| default_collation(charset))?;
            if compares_bytewise(charset, collation) {
                return Some(Equality::IgnoreTrailingSpaces);
            }
            Fold::for_collation(collation).map(Equality::Folded)
        }
        _ => None,
    }
}

/// Returns the encoding of a string column, if it is supported.
fn column_encoding(column: &Column) -> Option<CharEncoding> {
    if column.ty.kind.is_binary() {
        return Some(CharEncoding::Bytes);
    }
    column.charset.as_deref().and_then(CharEncoding::for_charset)
}

/// Returns whether equality in the target column can be decided from the values of the source column.
fn preserves_equality(source: &Column, target: &Column, equality: Equality) -> bool {
    let from = &source.ty;
    let to = &target.ty;
    if from.kind.is_integer() && to.kind.is_integer() {
        return true;
    }
    if from.kind.is_text() && to.kind.is_text() {
        // Values that do not fit are rejected elsewhere, so only the encodings matter here, and not the lengths.
        return match (equality, column_encoding(source), column_encoding(target)) {
            // Both encodings are folded as Unicode characters.
            (
                Equality::Folded(_),
                Some(CharEncoding::Utf8 | CharEncoding::Latin1),
                Some(CharEncoding::Utf8 | CharEncoding::Latin1),
            ) => true,
            (_, Some(CharEncoding::Utf8), Some(CharEncoding::Utf8)) => true,
            (_, from, to) => from == to && source.charset == target.charset,
        };
    }

    if from.kind != to.kind {
        return false;
    }
    match from.kind {
        TypeKind::Decimal => from.decimals.unwrap_or(0) == to.decimals.unwrap_or(0),
        TypeKind::Time | TypeKind::DateTime | TypeKind::Timestamp => {
            from.length.unwrap_or(0) == to.length.unwrap_or(0)
        }
        TypeKind::Binary => from.length == to.length,
        TypeKind::VarBinary => to.length >= from.length,
        TypeKind::Enum | TypeKind::Set => from.labels == to.labels,
        _ => true,
    }
}
