//! Compares strings under a collation, in the cases where the source's result is certain.
use std::cmp::Ordering;

use crate::charset::compares_bytewise;
use crate::collation::{CharEncoding, Fold};
use crate::model::Column;

/// How the source compares a column's strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Collation {
    rule: EqualityRule,
    /// Whether trailing spaces are ignored (PAD SPACE).
    pad_space: bool,
    encoding: Option<CharEncoding>,
    /// Whether the `_bin` collation of the character set sorts non-ASCII characters by their bytes.
    byte_ordered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EqualityRule {
    Bytes,
    /// Strings with different folded forms are different. Printable ASCII characters equal only themselves
    /// and their other case.
    Fold(Fold, CaseSensitivity),
    /// The collation is unknown, so only identical strings are known to be equal.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CaseSensitivity {
    Sensitive,
    Insensitive,
}

pub(super) const UNCERTAIN_ORDER: &str = "the order of these strings under the column's collation is not known exactly; use = or <>, or compare \
 numbers, dates or a column with a _bin collation";
pub(super) const UNCERTAIN_EQUALITY: &str = "whether these strings are equal under the column's collation is not known exactly; compare numbers or a column with \
     a _bin collation";

/// Neither the tracked definition nor the source's current definition specifies a collation.
pub(super) const UNKNOWN_COLLATION: &str =
    "the column's collation is not known for this row; compare numbers or dates, or remove the filter";

impl Collation {
    /// The collation of binary strings.
    pub(super) const BINARY: Self = Self {
        rule: EqualityRule::Bytes,
        pad_space: false,
        encoding: Some(CharEncoding::Bytes),
        byte_ordered: true,
    };

    /// Returns the comparison rules of a character column. Fails if its collation is not supported.
    pub(super) fn for_column(column: &Column) -> Result<Self, String> {
        let charset = column.charset.as_deref();
        let encoding = charset.and_then(CharEncoding::for_charset);
        let byte_ordered = matches!(charset, Some("utf8mb4" | "utf8mb3" | "ascii" | "latin1"));
        let (Some(charset), Some(collation)) = (charset, column.collation.as_deref()) else {
            return Ok(Self { rule: EqualityRule::Unknown, pad_space: false, encoding, byte_ordered });
        };

        let rule = if compares_bytewise(charset, collation) {
            EqualityRule::Bytes
        } else if let Some(fold) = Fold::for_collation(collation)
            && fold != Fold::Gbk
        {
            let case = if collation.ends_with("_cs") {
                CaseSensitivity::Sensitive
            } else {
                CaseSensitivity::Insensitive
            };
            EqualityRule::Fold(fold, case)
        } else {
            return Err(format!("strings with collation {collation} are not supported"));
        };
        let pad_space = !collation.contains("0900") && !collation.contains("nopad");
        Ok(Self { rule, pad_space, encoding, byte_ordered })
    }

    /// Adapts the rules to ENUM labels, which the table model stores as UTF-8.
    pub(super) fn for_enum_labels(mut self) -> Self {
        self.byte_ordered &= self.encoding == Some(CharEncoding::Utf8);
        self.encoding = Some(CharEncoding::Utf8);
        self
    }

    /// Encodes a literal in the column's character set, or returns `None` if it cannot be converted.
    pub(super) fn encode(&self, text: &str) -> Option<Vec<u8>> {
        match self.encoding {
            Some(encoding) => encoding.encode(text),
            None => text.is_ascii().then(|| text.as_bytes().to_vec()),
        }
    }

    /// Returns whether two strings are equal under the collation. Fails if the result is not certain.
    pub(super) fn equal(&self, a: &[u8], b: &[u8]) -> Result<bool, &'static str> {
        let a = self.trim_padding(a);
        let b = self.trim_padding(b);
        if a == b {
            return Ok(true);
        }

        match self.rule {
            EqualityRule::Bytes => Ok(false),
            EqualityRule::Fold(_, case) if is_printable_ascii(a) && is_printable_ascii(b) => {
                Ok(case == CaseSensitivity::Insensitive && a.eq_ignore_ascii_case(b))
            }
            EqualityRule::Fold(fold, _) => {
                let encoding = self.encoding.ok_or(UNCERTAIN_EQUALITY)?;
                let form = |bytes: &[u8]| {
                    let mut kept = Vec::with_capacity(bytes.len());
                    fold.push_folded(encoding, bytes, &mut kept);
                    kept
                };
                if form(a) == form(b) { Err(UNCERTAIN_EQUALITY) } else { Ok(false) }
            }
            EqualityRule::Unknown => Err(UNKNOWN_COLLATION),
        }
    }

    /// Returns the encoding of the column's character set, if it is supported.
    pub(super) fn encoding(&self) -> Option<CharEncoding> {
        self.encoding
    }

    /// Returns whether LIKE treats two characters as equal. Spaces are significant.
    pub(super) fn equal_character(&self, a: &[u8], b: &[u8]) -> Result<bool, &'static str> {
        if a == b && self.rule != EqualityRule::Unknown {
            return Ok(true);
        }
        match self.rule {
            // The weights that LIKE compares under a `_cs` collation are not known, so two cases of one letter may or
            // may not match.
            EqualityRule::Fold(_, CaseSensitivity::Sensitive) if a.eq_ignore_ascii_case(b) => {
                Err(UNCERTAIN_EQUALITY)
            }
            _ => Self { pad_space: false, ..*self }.equal(a, b),
        }
    }

    /// Orders two strings under the collation. Fails if the result is not certain.
    pub(super) fn order(&self, a: &[u8], b: &[u8]) -> Result<Ordering, &'static str> {
        let a = self.trim_padding(a);
        let b = self.trim_padding(b);
        if a == b {
            return Ok(Ordering::Equal);
        }

        let is_byte_ordered = || self.byte_ordered || (a.is_ascii() && b.is_ascii());
        match self.rule {
            EqualityRule::Bytes if !is_byte_ordered() => Err(UNCERTAIN_ORDER),
            EqualityRule::Bytes if self.pad_space => Ok(compare_space_padded(a, b)),
            EqualityRule::Bytes => Ok(a.cmp(b)),
            // Every supported collation sorts the space before digits, and digits before letters, as ASCII does, so
            // the bytes in lower case give the order.
            EqualityRule::Fold(_, case) if is_alphanumeric_or_space(a) && is_alphanumeric_or_space(b) => {
                let order = a.to_ascii_lowercase().cmp(&b.to_ascii_lowercase());
                if order == Ordering::Equal && case == CaseSensitivity::Sensitive {
                    Err(UNCERTAIN_ORDER)
                } else {
                    Ok(order)
                }
            }
            EqualityRule::Fold(..) => Err(UNCERTAIN_ORDER),
            EqualityRule::Unknown => Err(UNKNOWN_COLLATION),
        }
    }

    fn trim_padding<'b>(&self, mut bytes: &'b [u8]) -> &'b [u8] {
        while self.pad_space
            && let [rest @ .., b' '] = bytes
        {
            bytes = rest;
        }
        bytes
    }
}

/// Compares two byte strings as if the shorter were padded with spaces.
fn compare_space_padded(a: &[u8], b: &[u8]) -> Ordering {
    let length = a.len().max(b.len());
    let at = |bytes: &[u8], i: usize| bytes.get(i).copied().unwrap_or(b' ');
    (0..length).map(|i| at(a, i).cmp(&at(b, i))).find(|o| *o != Ordering::Equal).unwrap_or(Ordering::Equal)
}

fn is_printable_ascii(bytes: &[u8]) -> bool {
    bytes.iter().all(|b| (b' '..=b'~').contains(b))
}

fn is_alphanumeric_or_space(bytes: &[u8]) -> bool {
    bytes.iter().all(|b| b.is_ascii_alphanumeric() || *b == b' ')
}
