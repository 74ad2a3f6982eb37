//! Tells latin1 text from UTF-8 that an application has stored in a latin1 column.
//!
//! A conversion garbles such UTF-8, and a comparison that converts in the same way would call the result equal. Only
//! the user knows what a column holds, so this module finds the values that contradict the user's choice, or need one.

use super::{omitted_value::portable_default_literal, shown_value::show_text, value_rules::TextReading};
use crate::{
    collation::CharEncoding,
    model::Column,
    row::error::{Misfit, MisfitKind, MisfitReason},
};

/// The readings that the bytes of a latin1 value allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Latin1Class {
    /// Both readings give the same text.
    Ascii,
    /// The bytes are not UTF-8.
    Latin1,
    /// The bytes are UTF-8 with a character outside ASCII, which latin1 text rarely is by chance.
    Utf8,
    /// The bytes are such UTF-8, except that they end within a character. The server has truncated them, because it
    /// counts each byte as a character.
    TruncatedUtf8,
}

impl Latin1Class {
    /// Returns whether a conversion would probably garble the value.
    pub fn looks_like_utf8(self) -> bool {
        matches!(self, Self::Utf8 | Self::TruncatedUtf8)
    }
}

/// Classifies the stored bytes of a latin1 value.
pub fn classify_latin1(stored: &[u8]) -> Latin1Class {
    if stored.is_ascii() {
        return Latin1Class::Ascii;
    }

    match std::str::from_utf8(stored) {
        Ok(_) => Latin1Class::Utf8,
        // The latin1 text "café" also ends within a character, so a complete character must precede it.
        Err(error) if error.error_len().is_none() && !stored[..error.valid_up_to()].is_ascii() => {
            Latin1Class::TruncatedUtf8
        }
        Err(_) => Latin1Class::Latin1,
    }
}

/// Classifies a latin1 value that a server has converted to UTF-8.
pub(crate) fn classify_converted(text: &str) -> Latin1Class {
    if text.is_ascii() {
        return Latin1Class::Ascii;
    }
    CharEncoding::Latin1.encode(text).map_or(Latin1Class::Latin1, |stored| classify_latin1(&stored))
}

/// Shows the part of a latin1 value that decides its class, under each reading that is possible.
pub fn show_latin1_readings(stored: &[u8]) -> String {
    const CONTEXT_BYTES: usize = 16;

    let class = classify_latin1(stored);
    let valid_bytes = std::str::from_utf8(stored).map_or_else(|error| error.valid_up_to(), str::len);
    let decisive = match class {
        Latin1Class::Latin1 => valid_bytes,
        _ => stored.iter().position(|byte| !byte.is_ascii()).unwrap_or(0),
    };
    let start = decisive.saturating_sub(CONTEXT_BYTES);
    let ellipsis = if start > 0 { "..." } else { "" };

    let as_latin1 = format!("{ellipsis}{} as latin1", show_text(&stored[start..], "latin1"));
    if !class.looks_like_utf8() {
        return as_latin1;
    }
    let as_utf8 = show_text(&stored[start..valid_bytes], "utf8mb4");
    let remark = if class == Latin1Class::TruncatedUtf8 { " before an incomplete character" } else { "" };
    format!("{ellipsis}{as_utf8} as UTF-8{remark}, or {as_latin1}")
}

impl TextReading {
    /// Returns whether a value of this class must not be written.
    pub fn rejects(self, class: Latin1Class) -> bool {
        match self {
            Self::Convert => false,
            Self::Undecided => class.looks_like_utf8(),
            Self::KeepBytes => matches!(class, Latin1Class::Latin1 | Latin1Class::TruncatedUtf8),
        }
    }

    /// Returns why no row of a latin1 column can be written under this reading. Members and defaults belong to the
    /// definition, which is always converted.
    pub fn definition_problem(self, column: &Column) -> Option<MisfitReason> {
        let labels = &column.ty.labels;
        let is_suspect = |text: &String| classify_converted(text).looks_like_utf8();
        let text = match self {
            Self::Undecided if labels.iter().any(is_suspect) => {
                "a member looks like UTF-8, which the conversion would garble"
            }
            Self::Undecided if column.default.as_ref().is_some_and(is_suspect) => {
                "the default looks like UTF-8, which the conversion would garble"
            }
            Self::KeepBytes if labels.iter().any(|label| !label.is_ascii()) => {
                "a member is not ASCII, and members cannot be taken as UTF-8"
            }
            Self::KeepBytes if self.garbles_default(column) => {
                "the default is not ASCII, and a default cannot be taken as UTF-8"
            }
            _ => return None,
        };
        Some(MisfitReason::new(MisfitKind::Latin1Definition, text))
    }

    /// Returns whether the default of a latin1 column, which is always converted, would differ from the same value in
    /// a row.
    pub fn garbles_default(self, column: &Column) -> bool {
        if self != Self::KeepBytes {
            return false;
        }
        // A hexadecimal default is ASCII in the definition, but not in the literal that replaces it.
        let literal = column.default.as_deref().and_then(|text| portable_default_literal(column, text));
        literal.is_some_and(|bytes| !bytes.is_ascii())
            || column.default.as_deref().is_some_and(|text| !text.is_ascii())
    }
}

/// The check of each value of a latin1 column whose reading rejects some values.
#[derive(Debug)]
pub(crate) struct Latin1Check {
    reading: TextReading,
    /// The template for errors, to which a rejected value adds itself.
    misfit: Misfit,
}

impl Latin1Check {
    /// Returns `None` if `reading` accepts every value. `misfit` creates an error for the column.
    pub(crate) fn new(reading: TextReading, misfit: impl Fn(MisfitKind, String) -> Misfit) -> Option<Self> {
        let (kind, reason) = match reading {
            TextReading::Convert => return None,
            TextReading::Undecided => {
                (MisfitKind::SuspectLatin1, "a value looks like UTF-8, which the conversion would garble")
            }
            TextReading::KeepBytes => {
                (MisfitKind::NotUtf8, "the column is taken as UTF-8, but a value is not valid UTF-8")
            }
        };
        Some(Self { reading, misfit: misfit(kind, reason.to_owned()) })
    }

    /// Returns the mismatch if the reading rejects these bytes.
    pub(crate) fn misfit(&self, stored: &[u8]) -> Option<Misfit> {
        if !self.reading.rejects(classify_latin1(stored)) {
            return None;
        }
        Some(Misfit { value: Some(show_latin1_readings(stored)), ..self.misfit.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Transcoder;

    #[test]
    fn a_value_has_the_same_class_before_and_after_its_conversion() {
        // The second byte of `Á` is one of the five that Windows-1252 leaves undefined.
        for (stored, class) in [
            (b"plain".as_slice(), Latin1Class::Ascii),
            (b"caf\xe9", Latin1Class::Latin1),
            (b"caf\xc3\xa9 caf\xe9 noir", Latin1Class::Latin1),
            (b"caf\xc3\xa9 caf\xc3", Latin1Class::TruncatedUtf8),
            ("café Á € 😀".as_bytes(), Latin1Class::Utf8),
        ] {
            let converted = Transcoder::for_charset("latin1").to_utf8(stored).unwrap();
            assert_eq!(classify_latin1(stored), class);
            assert_eq!(classify_converted(std::str::from_utf8(&converted).unwrap()), class);
        }
    }

    #[test]
    fn a_long_value_is_shown_from_its_decisive_character() {
        assert_eq!(show_latin1_readings("café".as_bytes()), "'café' as UTF-8, or 'cafÃ©' as latin1");
        assert_eq!(
            show_latin1_readings(b"\xc3\xa9\xc3"),
            "'é' as UTF-8 before an incomplete character, or 'Ã©Ã' as latin1"
        );
        let long = [b"x".repeat(500), b"\xe9".to_vec()].concat();
        assert_eq!(show_latin1_readings(&long), "...'xxxxxxxxxxxxxxxxé' as latin1");
    }
}
