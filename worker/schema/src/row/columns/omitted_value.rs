//! Values for columns that the image of an INSERT omits. With `binlog_row_image=MINIMAL`, only the columns
//! named in the statement are logged. The others got the source's defaults, which may differ from the
//! target's.

use crate::{
    charset::{is_wide_charset, normalise_charset},
    lex::{Token, TokenKind, tokenize},
    model::{Column, TableModel, TypeKind},
    quote::push_quoted_bytes,
    row::values::byte_literal::{introducer, push_binary_literal, push_utf8_literal},
    sql_mode::SqlMode,
};

/// The value to write for a column that a row image omits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OmittedValue {
    /// No value is written, because the target computes it.
    Generated,
    Null,
    /// The source's default, a literal.
    Default(Vec<u8>),
    /// The value is not known.
    Unknown,
}

impl OmittedValue {
    /// Determines the value that the source stored in a column that an INSERT omitted.
    pub(crate) fn for_column(source: &Column, target: &Column) -> Self {
        if target.is_generated() {
            return OmittedValue::Generated;
        }
        if source.is_generated() || source.auto_increment {
            return OmittedValue::Unknown;
        }

        let text = match source.default.as_deref().map(str::trim) {
            None if source.nullable => return OmittedValue::Null,
            // Only a server without strict mode fills in a NOT NULL column that has no default, and the definition
            // does not contain that value.
            None => return OmittedValue::Unknown,
            Some(text) => text,
        };
        if text.eq_ignore_ascii_case("NULL") {
            return OmittedValue::Null;
        }

        // A TIMESTAMP default is printed in the time zone of the session that read the definition, so its UTC value
        // is unknown. The zero date is the same in every time zone.
        let depends_on_zone =
            source.ty.kind == TypeKind::Timestamp && !text.trim_matches('\'').starts_with("0000-00-00");
        if depends_on_zone {
            return OmittedValue::Unknown;
        }
        portable_default_literal(source, text).map_or(OmittedValue::Unknown, OmittedValue::Default)
    }

    /// Turns a default in another character set into `Unknown` if the target accepts only UTF-8.
    pub(crate) fn for_target(self, target: &TableModel) -> Self {
        let is_foreign = |text: &[u8]| {
            text.starts_with(b"_") && !text.starts_with(b"_utf8mb4") && !text.starts_with(b"_binary")
        };
        match self {
            OmittedValue::Default(text) if target.utf8_only && is_foreign(&text) => OmittedValue::Unknown,
            other => other,
        }
    }
}

/// Converts a DEFAULT to a literal that means the same in every session and character set. Returns `None` if
/// it is not a constant with a certain value.
pub(super) fn portable_default_literal(column: &Column, text: &str) -> Option<Vec<u8>> {
    let tokens = tokenize(text, SqlMode::default()).ok()?;
    let (charset, tokens) = match tokens.as_slice() {
        [first, rest @ ..] if first.kind == TokenKind::Introducer => {
            (first.text.strip_prefix('_').map(normalise_charset), rest)
        }
        all => (None, all),
    };
    let value = DefaultLiteral::parse(tokens)?;

    let mut out = Vec::new();
    let kind = column.ty.kind;
    match value {
        DefaultLiteral::Number if kind == TypeKind::Binary => {
            push_binary_literal(&mut out, text.as_bytes(), padded_length(column))
        }
        DefaultLiteral::Number => out.extend_from_slice(text.as_bytes()),
        DefaultLiteral::Text(value) if kind.is_binary() => {
            // The bytes of non-ASCII characters depend on an unknown character set, and MariaDB prints them as
            // question marks, so such a default is not certain.
            if !value.is_ascii() || value.contains('?') {
                return None;
            }
            push_binary_literal(&mut out, value.as_bytes(), padded_length(column));
        }
        DefaultLiteral::Text(value) => {
            let wide = column.charset.as_deref().is_some_and(is_wide_charset);
            if value.is_ascii() && !wide {
                push_quoted_bytes(&mut out, value.as_bytes());
            } else {
                push_utf8_literal(&mut out, value.as_bytes());
            }
        }
        DefaultLiteral::Bytes(bytes) if kind.is_binary() => {
            push_binary_literal(&mut out, &bytes, padded_length(column))
        }
        DefaultLiteral::Bytes(bytes) if kind.has_charset() => {
            out.extend_from_slice(introducer(charset.as_deref().or(column.charset.as_deref())?).as_bytes());
            push_quoted_bytes(&mut out, &bytes);
        }
        // In other columns, the literal is a number.
        DefaultLiteral::Bytes(_) => out.extend_from_slice(text.as_bytes()),
    }
    Some(out)
}

/// A parsed DEFAULT literal.
enum DefaultLiteral {
    Text(String),
    Bytes(Vec<u8>),
    Number,
}

impl DefaultLiteral {
    /// Parses the tokens that follow the introducer, if there is one.
    fn parse(tokens: &[Token<'_>]) -> Option<Self> {
        let is_string = tokens.iter().all(|token| matches!(token.kind, TokenKind::Str { .. }));
        let is_sign = |token: &Token<'_>| token.is_punct('-') || token.is_punct('+');
        match tokens {
            [] => None,
            _ if is_string => Some(Self::Text(tokens.iter().filter_map(Token::string_value).collect())),
            [word] if word.is_word("TRUE") || word.is_word("FALSE") => Some(Self::Number),
            [literal] if matches!(literal.kind, TokenKind::Hex | TokenKind::Bit) => {
                Some(Self::Bytes(decode_binary_literal(literal)?))
            }
            [number] if number.kind == TokenKind::Number => Some(Self::Number),
            [sign, number] if is_sign(sign) && number.kind == TokenKind::Number => Some(Self::Number),
            _ => None,
        }
    }
}

/// Returns the length to which a BINARY column pads its values, and 0 for other types.
fn padded_length(column: &Column) -> usize {
    if column.ty.kind == TypeKind::Binary { column.ty.length.unwrap_or(1) as usize } else { 0 }
}

/// Decodes `x'..'`, `0x..`, `b'..'` or `0b..` to bytes, padding with leading zeros.
fn decode_binary_literal(token: &Token<'_>) -> Option<Vec<u8>> {
    let digits = token.text.get(2..)?.trim_end_matches('\'');
    let (size, radix) = if token.kind == TokenKind::Hex { (2, 16) } else { (8, 2) };
    let missing = (size - digits.len() % size) % size;
    let digits = format!("{}{digits}", "0".repeat(missing));
    (0..digits.len() / size)
        .map(|i| u8::from_str_radix(digits.get(i * size..(i + 1) * size)?, radix).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{TableDefaults, TableModel};
    use crate::sql_mode::SqlMode;

    fn omitted_values(columns: &str) -> Vec<String> {
        let sql = format!("CREATE TABLE t ({columns}) CHARSET utf8mb4");
        let model =
            TableModel::parse_create(&sql, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        let text = |c: &Column| match OmittedValue::for_column(c, c) {
            OmittedValue::Default(text) => String::from_utf8_lossy(&text).into_owned(),
            OmittedValue::Null => "null".to_owned(),
            OmittedValue::Generated => "-".to_owned(),
            OmittedValue::Unknown => "?".to_owned(),
        };
        model.columns.iter().map(text).collect()
    }

    #[test]
    fn only_a_default_that_is_the_same_everywhere_is_written() {
        let columns = "a INT DEFAULT 7, b INT NOT NULL DEFAULT '-5', c VARCHAR(9) DEFAULT 'it', d INT, \
            e INT NOT NULL, f DATETIME DEFAULT CURRENT_TIMESTAMP, g VARCHAR(9) DEFAULT 'ä', h BIT(3) DEFAULT b'101', \
            i TIMESTAMP NOT NULL DEFAULT '2020-01-01 00:00:00', j INT DEFAULT (1+1), k INT DEFAULT NULL, \
            l DECIMAL(5,2) DEFAULT -1.50, m TIMESTAMP NOT NULL DEFAULT '0000-00-00 00:00:00', n VARCHAR(9) DEFAULT 'it''s', \
            o VARCHAR(9) CHARACTER SET ucs2 DEFAULT 'x', p INT AS (a + 1), q INT DEFAULT 1 + 1, r CHAR(9) DEFAULT UUID(), s BOOL DEFAULT TRUE";
        let wanted = [
            "7",
            "'-5'",
            "'it'",
            "null",
            "?",
            "?",
            "_utf8mb4'ä'",
            "b'101'",
            "?",
            "?",
            "null",
            "-1.50",
            "'0000-00-00 00:00:00'",
            "'it\\'s'",
            "_utf8mb4'x'",
            "-",
            "?",
            "?",
            "TRUE",
        ];
        assert_eq!(omitted_values(columns), wanted);
    }

    #[test]
    fn hex_and_bit_defaults_are_bytes_in_strings_and_numbers_elsewhere() {
        let columns = "a BINARY(3) DEFAULT 0x41, b BINARY(3) DEFAULT 'A\\0\\0', c BINARY(2) DEFAULT b'1000001', d VARBINARY(3) DEFAULT x'4100', \
            e BINARY(2) DEFAULT 5, f VARBINARY(3) DEFAULT '?', g CHAR(3) DEFAULT 0x41, h VARCHAR(3) CHARACTER SET latin1 DEFAULT 0xE9, \
            i VARCHAR(3) DEFAULT _latin1 0x41, j VARCHAR(3) DEFAULT _latin1'abc', k INT DEFAULT 0x41, l BIT(8) DEFAULT 0b101, \
            m VARCHAR(3) DEFAULT N'abc', n VARBINARY(3) DEFAULT 0x123, o BINARY(3) DEFAULT 0xFF0000, p VARCHAR(9) DEFAULT 'a' 'b'";
        let wanted = [
            "_binary'A\\0\\0'",
            "_binary'A\\0\\0'",
            "_binary'A\\0'",
            "_binary'A\\0'",
            "_binary'5\\0'",
            "?",
            "_utf8mb4'A'",
            "_latin1'\u{fffd}'",
            "_latin1'A'",
            "'abc'",
            "0x41",
            "0b101",
            "'abc'",
            "_binary'\u{1}#'",
            "_binary'\u{fffd}\\0\\0'",
            "'ab'",
        ];
        assert_eq!(omitted_values(columns), wanted);
    }
}
