//! Evaluates `LIKE` character by character, as both server families do: 'ß' does not match 'ss', and trailing
//! spaces are significant.

use crate::collation::CharEncoding;

use super::text::{Collation, UNCERTAIN_EQUALITY};

const MAX_PATTERN_CHARS: usize = 1000;

#[derive(Debug, Clone, PartialEq, Eq)]
enum PatternItem {
    /// `%`
    Any,
    /// `_`
    One,
    /// The bytes of one character, as the column stores it.
    Char(Vec<u8>),
}

/// A pattern for strings of one column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LikePattern {
    items: Vec<PatternItem>,
    collation: Collation,
    encoding: CharEncoding,
}

impl LikePattern {
    /// Compiles a LIKE pattern for a column with this collation. The column's character set must be able to
    /// encode `text`.
    pub(super) fn new(text: &str, escape: char, collation: Collation) -> Result<Self, String> {
        let encoding = match collation.encoding() {
            Some(encoding @ (CharEncoding::Utf8 | CharEncoding::Latin1 | CharEncoding::Bytes)) => encoding,
            _ => return Err("LIKE is not supported for the column's character set".to_owned()),
        };
        if text.chars().count() > MAX_PATTERN_CHARS {
            return Err(format!("a pattern of more than {MAX_PATTERN_CHARS} characters is not supported"));
        }

        let mut items = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            let c = match c {
                c if c == escape => match chars.next() {
                    Some(next) => next,
                    None => {
                        return Err(
                            "the escape character at the end of a pattern is not supported".to_owned()
                        );
                    }
                },
                '%' => {
                    items.push(PatternItem::Any);
                    continue;
                }
                '_' => {
                    items.push(PatternItem::One);
                    continue;
                }
                c => c,
            };
            let bytes = collation.encode(c.encode_utf8(&mut [0; 4]));
            let bytes = bytes.ok_or_else(|| format!("the column's character set cannot represent `{c}`"))?;
            match encoding {
                // In a binary string, every byte is a character.
                CharEncoding::Bytes => items.extend(bytes.into_iter().map(|b| PatternItem::Char(vec![b]))),
                _ => items.push(PatternItem::Char(bytes)),
            }
        }
        Ok(Self { items, collation, encoding })
    }

    /// Returns whether a string matches the pattern.
    ///
    /// If the equality of some characters is unknown, the match is tried with all of them equal and with none
    /// equal, and fails if the results differ. That suffices because an additional equality never prevents a
    /// match.
    pub(super) fn matches(&self, bytes: &[u8]) -> Result<bool, &'static str> {
        let text: Vec<&[u8]> = match self.encoding {
            CharEncoding::Utf8 => {
                let text = std::str::from_utf8(bytes)
                    .map_err(|_| "the value is not valid in the column's character set")?;
                text.char_indices().map(|(at, c)| &bytes[at..at + c.len_utf8()]).collect()
            }
            _ => bytes.chunks(1).collect(),
        };

        let uncertainty = std::cell::Cell::new(None);
        let equal = |a: &[u8], b: &[u8], assume_equal: bool| match self.collation.equal_character(a, b) {
            Ok(equal) => equal,
            Err(reason) => {
                uncertainty.set(Some(reason));
                assume_equal
            }
        };

        if !self.matches_with(&text, &mut |a, b| equal(a, b, true)) {
            return Ok(false);
        }
        if uncertainty.get().is_none() || self.matches_with(&text, &mut |a, b| equal(a, b, false)) {
            return Ok(true);
        }
        Err(uncertainty.get().unwrap_or(UNCERTAIN_EQUALITY))
    }

    /// Matches the characters in `text` against the pattern, comparing them with `equal`. The part between
    /// two `%` is matched at its earliest position, which leaves the most text for the rest.
    fn matches_with(&self, text: &[&[u8]], equal: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> bool {
        let mut at = 0;
        let mut item = 0;
        // The index of the last `%`, and the end of the text that it has consumed.
        let mut last_wildcard: Option<(usize, usize)> = None;

        while at < text.len() {
            let is_match = match self.items.get(item) {
                Some(PatternItem::Any) => {
                    last_wildcard = Some((item, at));
                    item += 1;
                    continue;
                }
                Some(PatternItem::One) => true,
                Some(PatternItem::Char(bytes)) => equal(text[at], bytes),
                None => false,
            };
            if is_match {
                at += 1;
                item += 1;
                continue;
            }

            // Let the last `%` consume one more character, and try again after it.
            let Some((wildcard, consumed)) = &mut last_wildcard else { return false };
            *consumed += 1;
            at = *consumed;
            item = *wildcard + 1;
        }

        self.items.iter().skip(item).all(|i| *i == PatternItem::Any)
    }
}
