//! Repairs `SHOW CREATE TABLE` output that would not recreate the same table.

use std::borrow::Cow;

use crate::lex::tokenize;
use crate::sql_mode::SqlMode;

/// Turns the result of `SHOW CREATE TABLE` into a statement that creates the same table: literals that are
/// not UTF-8 become hexadecimal, and a nullable AUTO_INCREMENT column gets an explicit NULL.
pub fn repair_show_create<T: AsRef<[u8]> + ?Sized>(create: &T) -> Cow<'_, str> {
    match std::str::from_utf8(create.as_ref()) {
        Ok(create) => with_nullable_auto_increment(create),
        Err(_) => Cow::Owned(with_nullable_auto_increment(&with_hex_literals(create.as_ref())).into_owned()),
    }
}

/// Rewrites string literals that are not UTF-8 as `X'..'`. MySQL 5.7 and MariaDB print binary strings as raw
/// bytes.
fn with_hex_literals(mut rest: &[u8]) -> String {
    let mut out = String::with_capacity(rest.len());
    while let Some(start) = rest.iter().position(|byte| matches!(byte, b'\'' | b'`')) {
        out.push_str(&String::from_utf8_lossy(&rest[..start]));
        let (value, length) = unquote(&rest[start..]);
        let quoted = &rest[start..start + length];

        // A COMMENT has to be a quoted string, so it is never rewritten in hexadecimal.
        let is_value = rest[start] == b'\'' && !out.trim_end_matches([' ', '=']).ends_with("COMMENT");
        if is_value && std::str::from_utf8(quoted).is_err() {
            // The space separates the literal from an introducer.
            out.push_str(if out.ends_with([' ', '(', ',']) { "X'" } else { " X'" });
            out.extend(value.iter().map(|byte| format!("{byte:02X}")));
            out.push('\'');
        } else {
            out.push_str(&String::from_utf8_lossy(quoted));
        }
        rest = &rest[start + length..];
    }
    out.push_str(&String::from_utf8_lossy(rest));
    out
}

/// Returns the value of the string or identifier at the start of `text`, and its length with the quotes.
fn unquote(text: &[u8]) -> (Vec<u8>, usize) {
    let quote = text[0];
    let mut value = Vec::new();
    let mut at = 1;
    loop {
        let (byte, length) = match text[at..] {
            [] => return (value, at),
            [b'\\', escaped, ..] if quote == b'\'' => match escaped {
                b'0' => (0, 2),
                b'n' => (b'\n', 2),
                b'r' => (b'\r', 2),
                b'Z' => (0x1a, 2),
                other => (other, 2),
            },
            [first, second, ..] if first == quote && second == quote => (quote, 2),
            [byte, ..] if byte == quote => return (value, at + 1),
            [byte, ..] => (byte, 1),
        };
        value.push(byte);
        at += length;
    }
}

/// Adds NULL to a nullable AUTO_INCREMENT column. Servers omit the keyword when printing, but treat the
/// column as NOT NULL without it.
fn with_nullable_auto_increment(create: &str) -> Cow<'_, str> {
    const COUNTER: &str = "AUTO_INCREMENT";
    let mut occurrences = create.match_indices(COUNTER);
    let is_unambiguous = |(at, _): (usize, &str)| {
        create[..at].ends_with("NOT NULL ") || create[at + COUNTER.len()..].starts_with('=')
    };
    if occurrences.all(is_unambiguous) {
        return Cow::Borrowed(create);
    }

    let Ok(tokens) = tokenize(create, SqlMode::default()) else { return Cow::Borrowed(create) };
    let mut out = create.to_owned();
    for (at, token) in tokens.iter().enumerate().rev().filter(|(_, t)| t.is_word(COUNTER)) {
        let is_option = tokens.get(at + 1).is_some_and(|t| t.is_punct('='));
        if !is_option && !tokens[..at].last().is_some_and(|t| t.is_word("NULL")) {
            out.insert_str(token.end, " NULL");
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::repair_show_create;

    #[test]
    fn strings_that_are_not_utf8_become_hexadecimal() {
        assert_eq!(
            repair_show_create(
                b"(`it's` binary(4) DEFAULT '\xFF''\\0\\\\' COMMENT 'a', `b` char(1) AS (_latin1'\xE9'))"
                    .as_slice()
            ),
            "(`it's` binary(4) DEFAULT X'FF27005C' COMMENT 'a', `b` char(1) AS (_latin1 X'E9'))"
        );
    }

    #[test]
    fn only_a_nullable_auto_increment_column_gets_null() {
        for same in [
            "CREATE TABLE `t` (\n  `a` int NOT NULL AUTO_INCREMENT,\n  KEY `a` (`a`)\n) ENGINE=InnoDB AUTO_INCREMENT=5",
            "CREATE TABLE `t` (\n  `a` int DEFAULT NULL COMMENT 'AUTO_INCREMENT'\n)",
            "CREATE TABLE `t` (\n  `AUTO_INCREMENT` int DEFAULT NULL\n)",
        ] {
            assert_eq!(repair_show_create(same), same);
        }
        assert_eq!(
            repair_show_create(
                "CREATE TABLE `t` (\n  `a` bigint unsigned AUTO_INCREMENT,\n  UNIQUE KEY `a` (`a`)\n) AUTO_INCREMENT=5"
            ),
            "CREATE TABLE `t` (\n  `a` bigint unsigned AUTO_INCREMENT NULL,\n  UNIQUE KEY `a` (`a`)\n) AUTO_INCREMENT=5"
        );
    }
}
