//! Conditions that find selected rows again, on the same server or on another.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::{
    RowValues, Side, TableComparison,
    canonical::{CanonicalForm, parse_double},
    column::{SelectedColumn, is_exact_number, is_temporal, stored_charset},
    printable::{hex_digits, hex_literal, string_literal},
};
use crate::{
    TypeKind,
    charset::is_wide_charset,
    row::{
        columns::plan::WARNING_INTRODUCERS, generated_columns::zone_search::collate_clause,
        values::literal::shift_timestamp_literal,
    },
};

/// A condition compares longer values by their digest.
const MAX_LITERAL_BYTES: usize = 256;

/// The character sets in which no two codes encode the same character, so that a conversion can be reversed.
const REVERSIBLE_CHARSETS: [&str; 12] = [
    "latin1", "latin2", "latin5", "latin7", "cp1250", "cp1251", "cp1256", "cp1257", "koi8r", "gbk", "gb2312",
    "gb18030",
];

/// How a value is found in a column.
pub(super) enum ValueSearch {
    /// The column is matched by equality with this literal, which can use an index.
    Literal(String),
    /// The column is matched by this complete condition.
    Condition(String),
    /// The column cannot hold the value.
    Absent,
}

impl TableComparison {
    /// Returns whether [`Self::lookup_condition`] can restrict every column of the key.
    pub fn supports_lookup(&self) -> bool {
        let key = self.key_columns();
        !key.is_empty() && self.sides().all(|side| key.iter().all(|n| self.columns(side)[*n].is_searchable()))
    }

    /// Returns a condition for the side `to` that selects at least the rows with the keys of `rows`, which were read
    /// from the side `from`.
    pub fn lookup_condition(&self, from: Side, to: Side, rows: &[&RowValues]) -> String {
        let origins = self.columns(from);
        let columns = self.columns(to);
        let mut key = self.key_columns().to_vec();
        key.retain(|n| columns[*n].constant.is_none() && columns[*n].is_searchable());

        // The values of a key with one column share an IN list. Any other row has a condition of its own.
        let mut literals = BTreeSet::new();
        let mut alternatives = BTreeSet::new();
        for row in rows {
            let search = |n: usize| columns[n].search(&origins[n], row[n].as_deref());
            if let [n] = key[..]
                && let ValueSearch::Literal(literal) = search(n)
            {
                literals.insert(literal);
                continue;
            }
            let terms = key.iter().map(|&n| match search(n) {
                ValueSearch::Literal(literal) => Some(format!("{}={literal}", columns[n].quoted)),
                ValueSearch::Condition(condition) => Some(condition),
                ValueSearch::Absent => None,
            });
            if let Some(terms) = terms.collect::<Option<Vec<_>>>() {
                alternatives.insert(conjunction(&terms));
            }
        }

        if !literals.is_empty() {
            let list = Vec::from_iter(literals).join(",");
            alternatives.insert(format!("{} IN ({list})", columns[key[0]].quoted));
        }
        if alternatives.is_empty() {
            "FALSE".to_owned()
        } else {
            format!("({})", Vec::from_iter(alternatives).join(" OR "))
        }
    }
}

pub(super) fn conjunction(terms: &[String]) -> String {
    if terms.is_empty() { "TRUE".to_owned() } else { terms.join(" AND ") }
}

impl SelectedColumn {
    /// Returns whether [`Self::search`] finds all values that are equal to a value from another server.
    fn is_searchable(&self) -> bool {
        use CanonicalForm::{Bytes, Decimal, Temporal, Unfilled, Unpadded};
        match self.form {
            Decimal => is_exact_number(self.kind()),
            form => matches!(form, Bytes | Unfilled | Unpadded | Temporal) && !self.kind().is_float(),
        }
    }

    /// Returns how to find a value that was selected from `origin`.
    pub(super) fn search(&self, origin: &Self, value: Option<&[u8]>) -> ValueSearch {
        let Some(text) = value else { return ValueSearch::Condition(format!("{} IS NULL", self.quoted)) };
        let mut bytes = if origin.is_searchable() { origin.form.to_bytes(text) } else { text.to_vec() };

        match self.kind() {
            kind if is_exact_number(kind) => {
                let is_number = bytes.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.'))
                    && parse_double(&bytes).is_some();
                if is_number {
                    ValueSearch::Literal(String::from_utf8_lossy(&bytes).into_owned())
                } else {
                    ValueSearch::Absent
                }
            }
            // MySQL 8 rejects a comparison with text that is not a date, so a literal is used only if the value comes
            // from a temporal column.
            kind if is_temporal(kind) && is_temporal(origin.kind()) => {
                ValueSearch::Literal(string_literal("", text))
            }
            kind if kind.is_binary() => {
                if self.form == CanonicalForm::Unpadded {
                    bytes.resize(self.definition.ty.length.unwrap_or(1) as usize, 0);
                }
                ValueSearch::Literal(hex_literal(&bytes))
            }
            TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6 if bytes.is_ascii() => {
                ValueSearch::Literal(string_literal("_utf8mb4", &bytes))
            }
            // An index does not find the error value of an ENUM by its text, so an empty text is left to the byte
            // comparison of the last arm.
            TypeKind::Enum if !bytes.trim_ascii().is_empty() => self.search_text(&bytes),
            kind if kind.is_text() => self.search_text(&bytes),
            _ => ValueSearch::Condition(self.bytes_condition(&bytes)),
        }
    }

    /// Returns how to find text. The server rejects a literal that it cannot convert to the column's character set.
    fn search_text(&self, text: &[u8]) -> ValueSearch {
        let scan = || ValueSearch::Condition(self.bytes_condition(text));
        if !self.converts && !matches!(stored_charset(&self.definition), "utf8mb4" | "ascii") {
            let introducer = format!("_{}", stored_charset(&self.definition));
            let warns = WARNING_INTRODUCERS.contains(&introducer.as_str());
            return ValueSearch::Literal(string_literal(if warns { "_binary" } else { &introducer }, text));
        }

        let Ok(characters) = std::str::from_utf8(text) else { return scan() };
        let literal = string_literal("_utf8mb4", text);
        match self.definition.charset.as_deref().unwrap_or("utf8mb4") {
            "utf8mb3" | "ucs2" if characters.chars().any(|c| c.len_utf16() > 1) => ValueSearch::Absent,
            charset if charset.starts_with("utf8") || is_wide_charset(charset) => {
                ValueSearch::Literal(literal)
            }
            "ascii" | "latin1" if text.is_ascii() => ValueSearch::Literal(literal),
            // A question mark may have replaced a code that has no Unicode character, so the text cannot be converted
            // back.
            charset if charset != "latin1" && characters.contains('?') => scan(),
            charset if !self.on_tidb && REVERSIBLE_CHARSETS.contains(&charset) => {
                let collate = collate_clause(&self.definition);
                ValueSearch::Literal(format!("CONVERT({literal} USING {charset}){collate}"))
            }
            _ if text.iter().all(u8::is_ascii_alphanumeric) => ValueSearch::Literal(literal),
            _ => scan(),
        }
    }

    /// Returns a condition that the column still has exactly the value that was selected from it, for a session whose
    /// UTC offset is `offset` minutes.
    pub(super) fn exact_condition(&self, value: Option<&[u8]>, offset: i16) -> String {
        let Some(text) = value else { return format!("{} IS NULL", self.quoted) };
        let literal = match self.kind() {
            kind if is_exact_number(kind) => CanonicalForm::Decimal.to_bytes(text),
            kind if is_temporal(kind) => {
                let mut literal = string_literal("", text).into_bytes();
                if kind == TypeKind::Timestamp {
                    shift_timestamp_literal(&mut literal, 0, offset);
                }
                literal
            }
            // The text of a DOUBLE(M,D) is rounded, so it may not equal the stored number.
            TypeKind::Double if self.definition.ty.decimals.is_some() => return self.bytes_condition(text),
            kind if kind.is_float() => {
                let exponent = if text.contains(&b'e') { "" } else { "e0" };
                return format!("{}={}{exponent}", self.expression, String::from_utf8_lossy(text));
            }
            TypeKind::Uuid | TypeKind::Inet4 | TypeKind::Inet6 => {
                string_literal("_utf8mb4", text).into_bytes()
            }
            TypeKind::Vector if self.on_tidb => string_literal("_utf8mb4", text).into_bytes(),
            _ => return self.bytes_condition(text),
        };
        format!("{}={}", self.quoted, String::from_utf8_lossy(&literal))
    }

    /// Returns a condition that compares the selected value with `bytes` exactly, or with their digest if they are
    /// long.
    fn bytes_condition(&self, bytes: &[u8]) -> String {
        if bytes.len() > MAX_LITERAL_BYTES {
            return format!(
                "SHA2({},256)='{}'",
                self.binary_expression(),
                hex_digits(&Sha256::digest(bytes))
            );
        }
        format!("{}={}", self.binary_expression(), string_literal("_binary", bytes))
    }
}
