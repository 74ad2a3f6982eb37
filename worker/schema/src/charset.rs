//! The properties of character sets and collations that comparison and conversion depend on.

/// Returns the canonical name of a character set: lower case, with `utf8` as `utf8mb3`.
pub fn normalise_charset(name: &str) -> String {
    let lower = name.to_ascii_lowercase();
    if lower == "utf8" { "utf8mb3".to_owned() } else { lower }
}

/// Returns the canonical name of a collation: lower case, with `utf8_..` as `utf8mb3_..`.
pub fn normalise_collation(name: &str) -> String {
    let lower = name.to_ascii_lowercase();
    match lower.strip_prefix("utf8_") {
        Some(rest) => format!("utf8mb3_{rest}"),
        None => lower,
    }
}

/// Derives the character set from the name of a collation. Returns `None` for MariaDB's short names
/// (`uca1400_ai_ci`), which apply to any character set.
pub fn charset_of_collation(collation: &str) -> Option<&str> {
    if collation == "binary" {
        return Some("binary");
    }
    let charset = collation.split('_').next()?;
    (!charset.starts_with("uca")).then_some(charset)
}

/// Character sets whose `_bin` collation compares the stored bytes, ignoring trailing spaces (0x20).
const BYTE_ORDERED_CHARSETS: [&str; 29] = [
    "utf8mb4", "utf8mb3", "ascii", "latin1", "latin2", "latin5", "latin7", "cp1250", "cp1251", "cp1256",
    "cp1257", "cp850", "cp852", "cp866", "koi8r", "koi8u", "greek", "hebrew", "macce", "macroman", "keybcs2",
    "armscii8", "geostd8", "gbk", "gb2312", "big5", "euckr", "dec8", "hp8",
];

/// Returns whether `name` is the canonical name of a MySQL or MariaDB character set.
pub(crate) fn is_charset(name: &str) -> bool {
    BYTE_ORDERED_CHARSETS.contains(&name) || max_char_bytes(name) > 1 || matches!(name, "swe7" | "tis620")
}

/// Returns whether values that are equal under the collation have equal bytes once trailing spaces are
/// removed. Under NO PAD the spaces count, but removing them only makes unequal values look equal, which is
/// safe.
pub(crate) fn compares_bytewise(charset: &str, collation: &str) -> bool {
    collation.ends_with("_bin") && BYTE_ORDERED_CHARSETS.contains(&charset)
}

/// Returns the collation that `SHOW CREATE TABLE` implies when it prints only a character set, or `None` for
/// character sets other than UTF-8, latin1, ascii and gbk. Servers with a different default for utf8mb4
/// always print the collation.
pub fn default_collation(charset: &str) -> Option<&'static str> {
    Some(match charset {
        "utf8mb4" => "utf8mb4_general_ci",
        "utf8mb3" => "utf8mb3_general_ci",
        "latin1" => "latin1_swedish_ci",
        "ascii" => "ascii_general_ci",
        "gbk" => "gbk_chinese_ci",
        _ => return None,
    })
}

/// Returns whether the character set needs several bytes even for a space. A session cannot use such a
/// character set.
pub fn is_wide_charset(charset: &str) -> bool {
    matches!(charset, "ucs2" | "utf16" | "utf16le" | "utf32")
}

/// Returns the maximum number of bytes per character, or 1 for an unknown character set.
pub(crate) fn max_char_bytes(charset: &str) -> u64 {
    match charset {
        "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" => 4,
        "utf8mb3" | "utf8" | "ujis" | "eucjpms" => 3,
        "ucs2" | "gbk" | "gb2312" | "big5" | "euckr" | "sjis" | "cp932" => 2,
        _ => 1,
    }
}
