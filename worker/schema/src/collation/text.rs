//! Splits stored strings into characters and folds them.

use super::Fold;

/// How a character set encodes characters as bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CharEncoding {
    /// utf8mb4, utf8mb3 and ascii.
    Utf8,
    /// latin1, which the servers implement as cp1252.
    Latin1,
    /// gbk, with one or two bytes per character.
    Gbk,
    /// Binary strings, in which every byte is one character.
    Bytes,
}

/// The bytes are invalid in their character set, so their characters cannot be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidText;

/// The code points of the latin1 bytes 0x80 to 0x9F.
const CP1252: [u16; 32] = [
    0x20ac, 0x81, 0x201a, 0x192, 0x201e, 0x2026, 0x2020, 0x2021, 0x2c6, 0x2030, 0x160, 0x2039, 0x152, 0x8d,
    0x17d, 0x8f, 0x90, 0x2018, 0x2019, 0x201c, 0x201d, 0x2022, 0x2013, 0x2014, 0x2dc, 0x2122, 0x161, 0x203a,
    0x153, 0x9d, 0x17e, 0x178,
];

impl CharEncoding {
    /// Returns the encoding for a normalised character set name, or `None` if it is not supported.
    pub fn for_charset(charset: &str) -> Option<Self> {
        Some(match charset {
            "utf8mb4" | "utf8mb3" | "ascii" => CharEncoding::Utf8,
            "latin1" => CharEncoding::Latin1,
            "gbk" => CharEncoding::Gbk,
            "binary" => CharEncoding::Bytes,
            _ => return None,
        })
    }

    /// Encodes `text`. Returns `None` if a character is not in the character set or cannot be converted.
    pub fn encode(self, text: &str) -> Option<Vec<u8>> {
        match self {
            CharEncoding::Utf8 | CharEncoding::Bytes => Some(text.as_bytes().to_vec()),
            CharEncoding::Latin1 => text.chars().map(encode_latin1).collect(),
            CharEncoding::Gbk => text.is_ascii().then(|| text.as_bytes().to_vec()),
        }
    }

    /// Returns the bytes of the first `count` characters.
    pub fn char_prefix(self, bytes: &[u8], count: usize) -> Result<&[u8], InvalidText> {
        // No character is shorter than a byte, so a string of at most `count` bytes is its own prefix.
        if bytes.len() <= count {
            return Ok(bytes);
        }
        let end = match self {
            CharEncoding::Latin1 | CharEncoding::Bytes => count,
            CharEncoding::Utf8 => {
                let text = std::str::from_utf8(bytes).map_err(|_| InvalidText)?;
                text.char_indices().nth(count).map_or(bytes.len(), |(at, _)| at)
            }
            CharEncoding::Gbk => {
                let mut at = 0;
                for _ in 0..count {
                    at += if bytes.get(at).is_some_and(|b| !b.is_ascii()) { 2 } else { 1 };
                }
                at.min(bytes.len())
            }
        };
        bytes.get(..end).ok_or(InvalidText)
    }
}

/// Returns the byte that encodes a character in latin1.
pub(crate) fn encode_latin1(c: char) -> Option<u8> {
    let code = u32::from(c);
    let is_own_code = code < 0x80 || (0xa0..0x100).contains(&code);
    if is_own_code {
        return u8::try_from(code).ok();
    }
    let (_, byte) = CP1252.iter().zip(0x80_u8..).find(|(own, _)| u32::from(**own) == code)?;
    Some(byte)
}

impl Fold {
    /// Appends the folded form of a string to `folded`. Invalid bytes are dropped, which is safe because the
    /// servers treat them as equal only to the same bytes.
    pub fn push_folded(self, encoding: CharEncoding, bytes: &[u8], folded: &mut Vec<u8>) {
        match encoding {
            CharEncoding::Utf8 if bytes.is_ascii() => {
                for byte in bytes {
                    self.push_char(char::from(*byte), folded);
                }
            }
            CharEncoding::Utf8 => {
                for chunk in bytes.utf8_chunks() {
                    for c in chunk.valid().chars() {
                        self.push_char(c, folded);
                    }
                }
            }
            CharEncoding::Latin1 | CharEncoding::Bytes => {
                for byte in bytes {
                    let code = match byte {
                        0x80..=0x9f => CP1252[usize::from(byte - 0x80)],
                        _ => u16::from(*byte),
                    };
                    if let Some(c) = char::from_u32(u32::from(code)) {
                        self.push_char(c, folded);
                    }
                }
            }
            CharEncoding::Gbk => {
                let mut rest = bytes;
                while let Some((first, after)) = rest.split_first() {
                    if first.is_ascii() {
                        self.push_char(char::from(*first), folded);
                        rest = after;
                    } else {
                        let (character, after) = rest.split_at(rest.len().min(2));
                        folded.extend_from_slice(character);
                        rest = after;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fold(fold: Fold, encoding: CharEncoding, bytes: &[u8]) -> Vec<u8> {
        let mut folded = Vec::new();
        fold.push_folded(encoding, bytes, &mut folded);
        folded
    }

    #[test]
    fn equal_strings_have_the_same_folded_form() {
        let unicode = |text: &str| fold(Fold::Uca900, CharEncoding::Utf8, text.as_bytes());
        assert_eq!(unicode("Straße "), unicode("STRASSE"));
        assert_eq!(unicode("\u{ad}á-b_١"), b"ab1");
        assert_ne!(unicode("中文"), unicode("中国"));
        assert_eq!(unicode("㍿"), unicode("株式会社"));
        let general = |text: &str| fold(Fold::General, CharEncoding::Utf8, text.as_bytes());
        assert_eq!(general("Straße"), general("strase"));
        assert_eq!(fold(Fold::Swedish, CharEncoding::Latin1, b"\xfc\xe4"), b"y");
        assert_eq!(fold(Fold::Gbk, CharEncoding::Gbk, b"~A\xb0\x61a"), b"ya\xb0\x61a");
        assert_eq!(fold(Fold::General, CharEncoding::Utf8, b"a\xffb\xf0"), b"ab");
    }

    #[test]
    fn characters_are_counted() {
        assert_eq!(CharEncoding::Utf8.char_prefix("äöü".as_bytes(), 2), Ok("äö".as_bytes()));
        assert_eq!(CharEncoding::Gbk.char_prefix(b"a\xb0\x61bc", 2), Ok(&b"a\xb0\x61"[..]));
        assert_eq!(CharEncoding::Gbk.char_prefix(b"aaa\xb0", 4), Ok(&b"aaa\xb0"[..]));
        assert_eq!(CharEncoding::Latin1.char_prefix(b"\xe4\xf6", 1), Ok(&b"\xe4"[..]));
        assert_eq!(CharEncoding::Utf8.char_prefix(b"\xffab", 2), Err(InvalidText));
    }
}
