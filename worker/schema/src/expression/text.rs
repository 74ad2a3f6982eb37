//! Compares strings under a collation, in the cases where the source's result is certain.
use std::cmp::Ordering;

use crate::charset::equality_is_bytes;
use crate::collation::{Coding, Fold};
use crate::model::Column;

/// How the source compares a column's strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Collation {
    rule: Rule,
    /// Whether trailing spaces are ignored (PAD SPACE).
    pads: bool,
    coding: Option<Coding>,
    /// Whether the `_bin` collation of the character set sorts non-ASCII characters by their bytes.
    ordered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    Bytes,
    /// Strings with different folded forms are different. Printable ASCII characters equal only themselves
    /// and their other case.
    Fold(Fold, CaseOf),
    /// The collation is unknown, so only identical strings are known to be equal.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CaseOf {
    Counts,
    Ignored,
}

pub(super) const ORDER: &str = "the order of these strings under the column's collation is not known exactly; use = or <>, or compare \
 numbers, dates or a column with a _bin collation";
pub(super) const EQUALITY: &str = "whether these strings are equal under the column's collation is not known exactly; compare numbers or a column with \
     a _bin collation";

/// Neither the tracked definition nor the source's current definition specifies a collation.
pub(super) const UNKNOWN: &str =
    "the column's collation is not known for this row; compare numbers or dates, or remove the filter";

impl Collation {
    /// The collation of binary strings.
    pub const BINARY: Self =
        Self { rule: Rule::Bytes, pads: false, coding: Some(Coding::Bytes), ordered: true };

    /// Returns the comparison rules of a character column. Fails if its collation is not supported.
    pub fn of(column: &Column) -> Result<Self, String> {
        let charset = column.charset.as_deref();
        let coding = charset.and_then(Coding::of);
        let ordered = matches!(charset, Some("utf8mb4" | "utf8mb3" | "ascii" | "latin1"));
        let (rule, pads) = match (charset, column.collation.as_deref()) {
            (_, None) | (None, _) => (Rule::Unknown, false),
            (Some(charset), Some(collation)) => {
                let rule = match Fold::of(collation) {
                    _ if equality_is_bytes(charset, collation) => Rule::Bytes,
                    Some(fold) if fold != Fold::Gbk => {
                        let case = if collation.ends_with("_cs") { CaseOf::Counts } else { CaseOf::Ignored };
                        Rule::Fold(fold, case)
                    }
                    _ => return Err(format!("strings with collation {collation} are not supported")),
                };
                (rule, !collation.contains("0900") && !collation.contains("nopad"))
            }
        };
        Ok(Self { rule, pads, coding, ordered })
    }

    /// Adapts the rules to ENUM labels, which the table model stores as UTF-8.
    pub fn of_members(mut self) -> Self {
        self.ordered &= self.coding == Some(Coding::Utf8);
        self.coding = Some(Coding::Utf8);
        self
    }

    /// Encodes a literal in the column's character set, or returns `None` if it cannot be converted.
    pub fn encoded(&self, text: &str) -> Option<Vec<u8>> {
        match self.coding {
            Some(coding) => coding.encode(text),
            None => text.is_ascii().then(|| text.as_bytes().to_vec()),
        }
    }

    /// Returns whether two strings are equal under the collation. Fails if the result is not certain.
    pub fn equal(&self, a: &[u8], b: &[u8]) -> Result<bool, &'static str> {
        let (a, b) = (self.trimmed(a), self.trimmed(b));
        if a == b {
            return Ok(true);
        }
        match self.rule {
            Rule::Bytes => Ok(false),
            Rule::Fold(_, case) if printable(a) && printable(b) => {
                Ok(case == CaseOf::Ignored && a.eq_ignore_ascii_case(b))
            }
            Rule::Fold(fold, _) => {
                let coding = self.coding.ok_or(EQUALITY)?;
                let form = |bytes: &[u8]| {
                    let mut kept = Vec::with_capacity(bytes.len());
                    fold.push(coding, bytes, &mut kept);
                    kept
                };
                if form(a) == form(b) { Err(EQUALITY) } else { Ok(false) }
            }
            Rule::Unknown => Err(UNKNOWN),
        }
    }

    /// Returns the encoding of the column's character set, if it is supported.
    pub fn coding(&self) -> Option<Coding> {
        self.coding
    }

    /// Returns whether LIKE treats two characters as equal. Spaces are significant.
    pub fn equal_character(&self, a: &[u8], b: &[u8]) -> Result<bool, &'static str> {
        if a == b && self.rule != Rule::Unknown {
            return Ok(true);
        }
        match self.rule {
            // The weights that LIKE compares under a `_cs` collation are not known.
            Rule::Fold(_, CaseOf::Counts) if a.eq_ignore_ascii_case(b) => Err(EQUALITY),
            _ => Self { pads: false, ..*self }.equal(a, b),
        }
    }

    /// Orders two strings under the collation. Fails if the result is not certain.
    pub fn order(&self, a: &[u8], b: &[u8]) -> Result<Ordering, &'static str> {
        let (a, b) = (self.trimmed(a), self.trimmed(b));
        match self.rule {
            _ if a == b => Ok(Ordering::Equal),
            Rule::Bytes if !(self.ordered || a.is_ascii() && b.is_ascii()) => Err(ORDER),
            Rule::Bytes if self.pads => Ok(padded(a, b)),
            Rule::Bytes => Ok(a.cmp(b)),
            // Every supported collation sorts the space before digits, and digits before letters.
            Rule::Fold(_, case) if plain(a) && plain(b) => {
                let order = a.to_ascii_lowercase().cmp(&b.to_ascii_lowercase());
                if order == Ordering::Equal && case == CaseOf::Counts { Err(ORDER) } else { Ok(order) }
            }
            Rule::Fold(..) => Err(ORDER),
            Rule::Unknown => Err(UNKNOWN),
        }
    }

    fn trimmed<'b>(&self, mut bytes: &'b [u8]) -> &'b [u8] {
        while let (true, Some((b' ', rest))) = (self.pads, bytes.split_last()) {
            bytes = rest;
        }
        bytes
    }
}

/// Compares two byte strings as if the shorter were padded with spaces.
fn padded(a: &[u8], b: &[u8]) -> Ordering {
    let length = a.len().max(b.len());
    let at = |bytes: &[u8], i: usize| bytes.get(i).copied().unwrap_or(b' ');
    (0..length).map(|i| at(a, i).cmp(&at(b, i))).find(|o| *o != Ordering::Equal).unwrap_or(Ordering::Equal)
}

fn printable(bytes: &[u8]) -> bool {
    bytes.iter().all(|b| (b' '..=b'~').contains(b))
}

fn plain(bytes: &[u8]) -> bool {
    bytes.iter().all(|b| b.is_ascii_alphanumeric() || *b == b' ')
}
