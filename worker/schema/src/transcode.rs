//! Converts stored text to UTF-8, for targets that do not convert character sets.
use std::borrow::Cow;

use encoding_rs::Encoding;

use crate::charset::normalise_charset;

/// Decodes one character set exactly as the servers do. `tests/schema/oracle` compares every character.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transcoder {
    /// The text is already UTF-8.
    Utf8,
    /// Decodes with a table of the Encoding Standard.
    Table(&'static Encoding),
    /// Decodes by the Encoding Standard, except for the characters that MySQL maps differently.
    Gb18030,
    /// Decodes four bytes per character.
    Utf32,
    /// Accepts only ASCII, because the servers' mapping differs from the standard's.
    AsciiOnly,
    /// Accepts nothing, because even the ASCII range differs.
    Unknown,
}

impl Transcoder {
    /// Returns the transcoder for a MySQL character set. For a character set without an exact mapping, such
    /// as big5 or sjis, the transcoder rejects all non-ASCII text, and for swe7 all text.
    pub fn for_charset(charset: &str) -> Self {
        Self::Table(match normalise_charset(charset).as_str() {
            "utf8mb4" | "utf8mb3" => return Self::Utf8,
            "utf32" => return Self::Utf32,
            "gb18030" => return Self::Gb18030,
            "swe7" => return Self::Unknown,
            "ucs2" | "utf16" => encoding_rs::UTF_16BE,
            "utf16le" => encoding_rs::UTF_16LE,
            "latin1" => encoding_rs::WINDOWS_1252,
            "latin2" => encoding_rs::ISO_8859_2,
            "latin7" => encoding_rs::ISO_8859_13,
            "cp1250" => encoding_rs::WINDOWS_1250,
            "cp1251" => encoding_rs::WINDOWS_1251,
            "cp1256" => encoding_rs::WINDOWS_1256,
            "cp1257" => encoding_rs::WINDOWS_1257,
            "koi8r" => encoding_rs::KOI8_R,
            "macroman" => encoding_rs::MACINTOSH,
            "gbk" => encoding_rs::GBK,
            "cp932" => encoding_rs::SHIFT_JIS,
            "euckr" => encoding_rs::EUC_KR,
            _ => return Self::AsciiOnly,
        })
    }

    /// Returns the first character of `text` that the character set lacks. Only single-byte tables are consulted,
    /// because the standard's encoders for the others omit codes that the servers have.
    pub(crate) fn missing_character(self, text: &str) -> Option<char> {
        let Self::Table(table) = self else { return None };
        let is_unmappable = |text: &str| table.encode(text).2;
        if !table.is_single_byte() || !is_unmappable(text) {
            return None;
        }
        text.chars().find(|c| is_unmappable(c.encode_utf8(&mut [0; 4])))
    }

    /// Converts stored bytes to UTF-8. Returns `None` if they are invalid or no exact mapping is known, which
    /// for some character sets applies to all non-ASCII text. UTF-8 input is returned without validation.
    pub fn to_utf8(self, stored: &[u8]) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Utf8 => Some(stored.into()),
            Self::Table(table) => {
                Some(match table.decode_without_bom_handling_and_without_replacement(stored)? {
                    Cow::Borrowed(text) => text.as_bytes().into(),
                    Cow::Owned(text) => text.into_bytes().into(),
                })
            }
            Self::Gb18030 => {
                let text =
                    encoding_rs::GB18030.decode_without_bom_handling_and_without_replacement(stored)?;
                // The 2022 edition of GB 18030 moved these characters out of the Private Use Area, and MySQL maps them
                // differently, so text that contains one is rejected.
                let has_moved =
                    text.contains(|c| matches!(c, '\u{9FB4}'..='\u{9FBB}' | '\u{FE10}'..='\u{FE19}'));
                let is_reversible = encoding_rs::GB18030.encode(&text).0 == stored;
                (is_reversible && !has_moved).then(|| text.into_owned().into_bytes().into())
            }
            Self::Utf32 => {
                let characters =
                    stored.chunks(4).map(|bytes| char::from_u32(u32::from_be_bytes(bytes.try_into().ok()?)));
                Some(characters.collect::<Option<String>>()?.into_bytes().into())
            }
            Self::AsciiOnly => stored.is_ascii().then(|| stored.into()),
            Self::Unknown => None,
        }
    }
}
