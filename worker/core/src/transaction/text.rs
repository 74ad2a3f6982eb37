//! Decodes the text of QUERY events, which is in the character set of the client that sent it.
use std::{borrow::Cow, collections::BTreeMap};

use dm_binlog::{QueryEvent, StatusVars};
use dm_schema::{
    DefaultCollations, SqlMode,
    charset::default_collation,
    lex::{TokenKind, tokenize_or_empty},
    repair_show_create,
};
use encoding_rs::Encoding;

/// Returns the text of a QUERY event, and `true` if decoding failed and the non-ASCII bytes were replaced.
pub(crate) fn decode_query<'a>(query: &'a QueryEvent<'_>) -> (Cow<'a, str>, bool) {
    match printed_definition(&query.query) {
        Some(sql) => (sql, false),
        None => decode(&query.query, text_collation(query)),
    }
}

/// Returns the text of a definition that the server has printed, or `None` for any other statement. The server prints
/// the defaults and members of binary columns as raw bytes, which become hexadecimal literals here.
fn printed_definition(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let text = String::from_utf8_lossy(bytes);
    printed_options(&text)?;
    if matches!(text, Cow::Borrowed(_)) {
        return Some(text);
    }

    // Bytes that are not UTF-8 anywhere else show that a client has sent the text in its own character set.
    let is_binary =
        |line: &str| [" binary(", " varbinary(", " CHARACTER SET binary"].iter().any(|ty| line.contains(ty));
    let is_printed = text.lines().filter(|line| line.contains(char::REPLACEMENT_CHARACTER)).all(is_binary);
    let repaired = repair_show_create(bytes);
    (is_printed && !repaired.contains(char::REPLACEMENT_CHARACTER)).then_some(repaired)
}

/// Returns the collation of an event's text, or `None` for UTF-8. A server writes its own statements in UTF-8, but labels
/// them with the client's character set.
pub(crate) fn text_collation(query: &QueryEvent<'_>) -> Option<u16> {
    let is_savepoint =
        [&b"SAVEPOINT "[..], b"ROLLBACK TO "].iter().any(|start| query.query.starts_with(start));
    let is_written_by_server = is_savepoint || printed_definition(&query.query).is_some();
    if is_written_by_server { None } else { query.vars.charset_client }
}

/// Returns the table options if this is the definition that a server logs for `CREATE TABLE ... SELECT`, or for `LIKE` a
/// temporary table.
pub(crate) fn printed_options(sql: &str) -> Option<&str> {
    if !sql.starts_with("CREATE ") {
        return None;
    }
    let (head, columns) = sql.split_once(" (\n  ")?;
    let (_, options) = columns.rsplit_once("\n)")?;

    // A client can send the output of SHOW CREATE TABLE, which always has both ENGINE and DEFAULT CHARSET. The server
    // logs only the options that the statement had. A text with both options therefore counts as the client's, unless
    // it ends in START TRANSACTION.
    let may_be_dump = options.contains(" ENGINE=") && options.contains(" DEFAULT CHARSET=");
    let is_quoted = head.ends_with(['`', '"']) && columns.starts_with(['`', '"']);
    let is_printed = is_quoted && (!may_be_dump || options.ends_with(" START TRANSACTION"));
    is_printed.then_some(options)
}

/// Decodes `bytes` in the character set of `collation` (UTF-8 if `None`). The flag is as in [`decode_query`].
fn decode(bytes: &[u8], collation: Option<u16>) -> (Cow<'_, str>, bool) {
    if bytes.is_ascii() {
        return (String::from_utf8_lossy(bytes), false);
    }

    let encoding = match collation {
        None => Some(encoding_rs::UTF_8),
        Some(number) => charset_of_collation(number).and_then(encoding_of),
    };
    match encoding.and_then(|e| e.decode_without_bom_handling_and_without_replacement(bytes)) {
        Some(text) => (text, false),
        None => {
            let ascii =
                bytes.iter().map(|b| if b.is_ascii() { char::from(*b) } else { char::REPLACEMENT_CHARACTER });
            (Cow::Owned(ascii.collect()), true)
        }
    }
}

/// Restores the original bytes of strings such as `_latin1'é'` and `N'é'` in a decoded statement. The server does not
/// convert them, so the target would take their UTF-8 bytes for other characters.
pub(crate) fn introduced_strings_as_hex(sql: String, mode: SqlMode, client_collation: Option<u16>) -> String {
    let encoding = client_collation.and_then(charset_of_collation).and_then(encoding_of);
    let Some(encoding) = encoding else { return sql };
    if encoding == encoding_rs::UTF_8 || sql.is_ascii() {
        return sql;
    }

    // The literals are replaced from the end, so that the offsets of the earlier ones stay valid.
    let mut out = sql.clone();
    for pair in tokenize_or_empty(&sql, mode).windows(2).rev() {
        let [previous, literal] = pair else { continue };
        let Some(value) = literal.string_value().filter(|value| !value.is_ascii()) else { continue };
        let introducer = match previous.kind {
            TokenKind::Introducer => "",
            _ if literal.text.starts_with(['N', 'n']) => " _utf8",
            _ => continue,
        };

        let (bytes, ..) = encoding.encode(&value);
        let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
        out.replace_range(literal.start..literal.end, &format!("{introducer} X'{}'", hex.concat()));
    }
    out
}

/// Returns the encoding of a client character set. The other character sets either cannot be used by clients,
/// or have no reliable mapping.
pub fn encoding_of(charset: &str) -> Option<&'static Encoding> {
    Some(match charset {
        "utf8mb4" | "utf8mb3" => encoding_rs::UTF_8,
        // MySQL's latin1 is Windows-1252, with the five undefined bytes as control characters.
        "latin1" => encoding_rs::WINDOWS_1252,
        "latin2" => encoding_rs::ISO_8859_2,
        "latin7" => encoding_rs::ISO_8859_13,
        "greek" => encoding_rs::ISO_8859_7,
        "hebrew" => encoding_rs::ISO_8859_8,
        "cp1250" => encoding_rs::WINDOWS_1250,
        "cp1251" => encoding_rs::WINDOWS_1251,
        "cp1256" => encoding_rs::WINDOWS_1256,
        "cp1257" => encoding_rs::WINDOWS_1257,
        "cp866" => encoding_rs::IBM866,
        "koi8r" => encoding_rs::KOI8_R,
        "koi8u" => encoding_rs::KOI8_U,
        "tis620" => encoding_rs::WINDOWS_874,
        "gb2312" | "gbk" => encoding_rs::GBK,
        "gb18030" => encoding_rs::GB18030,
        "big5" => encoding_rs::BIG5,
        "sjis" | "cp932" => encoding_rs::SHIFT_JIS,
        "ujis" | "eucjpms" => encoding_rs::EUC_JP,
        "euckr" => encoding_rs::EUC_KR,
        _ => return None,
    })
}

/// Returns the character set of a collation id, or `None` for an unknown id. MySQL and MariaDB agree on these
/// ids.
pub fn charset_of_collation(collation: u16) -> Option<&'static str> {
    Some(match collation {
        5 | 8 | 15 | 31 | 47 | 48 | 49 | 94 => "latin1",
        33 | 76 | 83 | 192..=215 | 223 => "utf8mb3",
        45 | 46 | 224..=247 | 255..=323 => "utf8mb4",
        11 | 65 => "ascii",
        63 => "binary",
        2 | 9 | 21 | 27 | 77 => "latin2",
        30 | 78 => "latin5",
        20 | 41 | 42 | 79 => "latin7",
        25 | 70 => "greek",
        16 | 71 => "hebrew",
        26 | 34 | 44 | 66 | 99 => "cp1250",
        14 | 23 | 50 | 51 | 52 => "cp1251",
        57 | 67 => "cp1256",
        29 | 58 | 59 => "cp1257",
        36 | 68 => "cp866",
        7 | 74 => "koi8r",
        22 | 75 => "koi8u",
        18 | 89 => "tis620",
        1 | 84 => "big5",
        13 | 88 => "sjis",
        95 | 96 => "cp932",
        12 | 91 => "ujis",
        97 | 98 => "eucjpms",
        19 | 85 => "euckr",
        24 | 86 => "gb2312",
        28 | 87 => "gbk",
        248..=250 => "gb18030",
        35 | 90 | 128..=151 | 159 => "ucs2",
        54 | 55 | 101..=124 => "utf16",
        60 | 61 | 160..=183 => "utf32",
        // MariaDB's NO PAD collations.
        1025..=1300 => return charset_of_collation(collation - 1024),
        // MariaDB's uca1400 collations have 256 ids for each character set.
        2048..=2303 => "utf8mb3",
        2304..=2559 => "utf8mb4",
        _ => return None,
    })
}

/// Truncates a statement for use in a message.
pub fn abbreviate_sql(sql: &str) -> String {
    const MAX_CHARS: usize = 400;
    match sql.char_indices().nth(MAX_CHARS) {
        Some((at, _)) => format!("{}...", &sql[..at]),
        None => sql.to_owned(),
    }
}

/// The collation names of a server, by id.
pub(super) type Collations = BTreeMap<u16, String>;

/// Returns the collations that the source used where a statement names none. A server that does not log its
/// utf8mb4 default has only one.
pub(crate) fn implicit_collations<'c>(vars: &StatusVars<'_>, known: &'c Collations) -> DefaultCollations<'c> {
    let name = |number: u16| known.get(&number).map(String::as_str).or_else(|| common_collation_name(number));
    DefaultCollations {
        utf8mb4: vars.default_collation_for_utf8mb4.map_or(default_collation("utf8mb4"), name),
        database: vars.collation_server.and_then(name),
    }
}

/// Returns the name of a collation id, for the collations that are common server defaults.
fn common_collation_name(number: u16) -> Option<&'static str> {
    Some(match number {
        8 => "latin1_swedish_ci",
        45 => "utf8mb4_general_ci",
        46 => "utf8mb4_bin",
        224 => "utf8mb4_unicode_ci",
        255 => "utf8mb4_0900_ai_ci",
        2304 => "utf8mb4_uca1400_ai_ci",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The target may have other defaults.
    #[test]
    fn implicit_collations_are_made_explicit() {
        let vars = StatusVars {
            default_collation_for_utf8mb4: Some(255),
            collation_server: Some(2336),
            ..StatusVars::default()
        };
        let known = Collations::from([(2336, "utf8mb4_uca1400_swedish_ai_ci".to_owned())]);
        for (sql, collation) in [
            ("CREATE DATABASE d", "utf8mb4_uca1400_swedish_ai_ci"),
            ("CREATE TABLE t (a TEXT) CHARSET=utf8mb4", "utf8mb4_0900_ai_ci"),
        ] {
            let written =
                implicit_collations(&vars, &known).make_explicit(sql, dm_schema::SqlMode::default());
            assert_eq!(written, format!("{sql} COLLATE {collation}"));
        }
    }

    #[test]
    fn text_is_decoded_in_the_client_charset_or_marked_garbled() {
        assert_eq!(decode(b"caf\xE9 \x80", Some(8)).0, "caf\u{e9} \u{20AC}");
        assert_eq!(decode("caf\u{e9}".as_bytes(), Some(45)), (Cow::Borrowed("caf\u{e9}"), false));
        assert!(!decode("caf\u{e9}".as_bytes(), None).1);
        // The bytes are also valid UTF-8, and mean something else there.
        assert_eq!(decode(b"x \xC1\xAA\xCD\xA8", Some(28)), ("x \u{8054}\u{901A}".into(), false));
        // The second byte of a character may be a backslash or a backtick.
        assert_eq!(decode(b"\x95\x5C", Some(13)).0, "\u{8868}");
        assert_eq!(decode(b"\x81\x60", Some(28)).0, "\u{4E63}");
        // ARMSCII-8 is not supported.
        assert_eq!(decode(b"x \xB2", Some(32)), ("x \u{FFFD}".into(), true));
        assert!(decode(b"caf\xE9", Some(45)).1);
        assert!(!decode(b"plain", Some(28)).1);
    }
}
