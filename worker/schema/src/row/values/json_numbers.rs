//! Numbers in JSON documents.
//!
//! MySQL's JSON parser does not round correctly: it reads some numbers of 16 or more digits as a neighbouring DOUBLE, and
//! every DECIMAL as a DOUBLE. Its SQL parser is exact. Most such numbers have another spelling that the JSON parser
//! reads exactly. A document with any other is written with `JSON_ARRAY` and `JSON_OBJECT`, which is much slower.

use std::{borrow::Cow, ops::Range};

use dm_binlog::push_json_double;
use serde_json::Value as Json;

use super::byte_literal::push_utf8_literal;
use crate::row::statements::sorted_rows::push_integer;

/// The JSON parser is exact if both the digits and the power of ten are exact as a DOUBLE.
const EXACT_DIGITS: usize = 15;
const EXACT_POWER: u64 = 22;
/// MySQL 5.7 prints the DOUBLE `-0.0` like this, and the JSON parser reads that as the integer 0.
const NEGATIVE_ZERO: &str = "-0";
/// The limits of DECIMAL.
const MAX_DECIMAL_DIGITS: usize = 65;
const MAX_DECIMAL_SCALE: usize = 30;
/// MySQL rejects documents that are nested more deeply.
const MAX_DEPTH: usize = 100;

/// Returns whether MySQL's JSON parser may change a number in this document.
pub(crate) fn needs_expression(document: &[u8]) -> bool {
    json_tokens(document)
        .any(|token| as_number(&document[token]).is_some_and(|number| !is_parsed_exactly(number)))
}

/// Returns a text of the document that the JSON parser reads exactly, or `None` if a number has no such spelling.
pub(crate) fn exact_json_text(document: &[u8]) -> Option<Cow<'_, [u8]>> {
    let mut text = Vec::new();
    let mut copied = 0;
    for token in json_tokens(document) {
        let Some(number) = as_number(&document[token.clone()]).filter(|number| !is_parsed_exactly(number))
        else {
            continue;
        };
        let value = number.parse::<f64>().ok().filter(|value| value.is_finite())?;

        text.reserve(document.len() - copied + 64);
        text.extend_from_slice(&document[copied..token.start]);

        // A number that is not the usual text of its DOUBLE may be a DECIMAL, whose value another spelling would
        // change, so the document has no exact text.
        let start = text.len();
        push_json_double(&mut text, value);
        if text[start..] != *number.as_bytes() {
            return None;
        }
        text.truncate(start);

        let (digits, power) = exact_quotient(value)?;
        push_integer(&mut text, digits.into());
        text.extend_from_slice(b"e-");
        push_integer(&mut text, power.into());
        copied = token.end;
    }

    if copied == 0 {
        return Some(document.into());
    }
    text.extend_from_slice(&document[copied..]);
    Some(text.into())
}

/// Returns an integer and a power of ten whose quotient rounds to `value`. Both are exact as a DOUBLE, so the parser's
/// single division has the same result as a correctly rounding parser.
fn exact_quotient(value: f64) -> Option<(i64, u64)> {
    let mut scale = 1.0;
    for power in 1..=EXACT_POWER {
        scale *= 10.0;
        let product = value * scale;
        // The parser accumulates a longer integer inexactly, so only products in this range are tried.
        if !(1e14..9e18).contains(&product.abs()) {
            continue;
        }
        let digits = product.round();
        if (digits / scale).to_bits() == value.to_bits() {
            return Some((digits as i64, power));
        }
    }
    None
}

/// Returns an SQL expression for a UTF-8 document that [`needs_expression`]. Returns `None` for every other document,
/// and for invalid JSON, which the server rejects.
pub(crate) fn exact_json_expression(document: &[u8]) -> Option<Vec<u8>> {
    if !needs_expression(document) {
        return None;
    }
    // This checks the syntax, on which the builder relies.
    serde_json::from_slice::<Json>(document).ok()?;

    let mut builder = ExpressionBuilder {
        document,
        tokens: json_tokens(document),
        out: Vec::with_capacity(document.len() * 2),
    };
    let first = builder.tokens.next()?;
    let is_scalar = !matches!(document[first.start], b'[' | b'{');
    builder.push_value(first, 0)?;
    Some(if is_scalar {
        [b"JSON_EXTRACT(JSON_ARRAY(", &builder.out[..], b"),_utf8mb4'$[0]')"].concat()
    } else {
        builder.out
    })
}

/// Returns whether the document has a DOUBLE such as `1.0`. MySQL 5.7 prints it as `1`, so a load has stored
/// an integer.
pub(crate) fn has_integral_double(document: &[u8]) -> bool {
    json_tokens(document)
        .any(|token| as_number(&document[token]).is_some_and(|number| number.ends_with(".0")))
}

/// Returns the other texts that a text column can hold for this document of the binlog. A load from MySQL 5.7 has stored
/// `1` for `1.0`, and earlier releases have written `1e-5` for `0.00001`.
pub(crate) fn other_spellings(document: &[u8]) -> Vec<Vec<u8>> {
    let as_mysql_57 = |number: &str| number.strip_suffix(".0").map(str::to_owned);
    let as_earlier_releases = |number: &str| {
        if is_integer(number) {
            return None;
        }
        let value = number.parse::<f64>().ok()?;
        let has_changed = (1e-15..1e-4).contains(&value.abs()) || (1e15..1e16).contains(&value.abs());
        let earlier = format!("{value:?}");
        // Earlier releases have also rounded a tie in the last digit up.
        let is_tie = earlier.len() == number.len() && earlier != number;
        (has_changed || is_tie).then_some(earlier)
    };
    [rewrite_numbers(document, as_mysql_57), rewrite_numbers(document, as_earlier_releases)]
        .into_iter()
        .flatten()
        .collect()
}

/// Rewrites the numbers of a document with `spell`. Returns `None` if no number is replaced.
fn rewrite_numbers(document: &[u8], spell: impl Fn(&str) -> Option<String>) -> Option<Vec<u8>> {
    let mut text = Vec::new();
    let mut copied = 0;
    for token in json_tokens(document) {
        if let Some(number) = as_number(&document[token.clone()]).and_then(&spell) {
            text.extend_from_slice(&document[copied..token.start]);
            text.extend_from_slice(number.as_bytes());
            copied = token.end;
        }
    }
    if copied == 0 {
        return None;
    }
    Some([&text, &document[copied..]].concat())
}

/// Returns whether SQL text is the result of [`exact_json_expression`].
pub(crate) fn is_json_expression(value: &[u8]) -> bool {
    value.starts_with(b"JSON_")
}

/// Escapes U+001F, the one control character that MySQL 5.7.20 prints unescaped, which makes the text invalid JSON.
pub(crate) fn escape_unit_separators(document: &[u8]) -> Cow<'_, [u8]> {
    const UNIT_SEPARATOR: u8 = 0x1f;
    if !document.contains(&UNIT_SEPARATOR) {
        return document.into();
    }
    document.split(|byte| *byte == UNIT_SEPARATOR).collect::<Vec<_>>().join(br"\u001f".as_slice()).into()
}

/// Parses a document for a comparison. Numbers become strings of all their digits, so that none is rounded.
pub(crate) fn parse_for_comparison(document: &[u8]) -> Option<Json> {
    let document = &*escape_unit_separators(document);

    // The prefixes `n` and `s` keep a number apart from a string with the same digits.
    let mut text = Vec::with_capacity(document.len() * 2);
    let mut copied = 0;
    for token in json_tokens(document) {
        text.extend_from_slice(&document[copied..token.start]);
        copied = token.end;
        let token = &document[token];
        match (as_number(token), token.strip_prefix(b"\"")) {
            (Some(number), _) => {
                text.extend_from_slice(b"\"n");
                push_canonical_number(&mut text, number)?;
                text.push(b'"');
            }
            (None, Some(string)) => {
                text.extend_from_slice(b"\"s");
                text.extend_from_slice(string);
            }
            (None, None) => text.extend_from_slice(token),
        }
    }
    serde_json::from_slice(&text).ok()
}

/// Appends a form of a document that is equal for equal documents, provided that they are valid and that their keys are
/// in the same order. Unlike [`parse_for_comparison`], it builds no tree.
pub(crate) fn push_canonical_tokens(out: &mut Vec<u8>, document: &[u8]) -> Option<()> {
    for token in json_tokens(document).map(|token| &document[token]) {
        if let Some(number) = as_number(token) {
            push_canonical_number(out, number)?;
        } else if token.contains(&b'\\') {
            serde_json::to_writer(&mut *out, &serde_json::from_slice::<String>(token).ok()?).ok()?;
        } else {
            out.extend_from_slice(token);
        }
        out.push(b',');
    }
    Some(())
}

/// Appends the significant digits of a number, and its power of ten unless that is 0.
fn push_canonical_number(out: &mut Vec<u8>, number: &str) -> Option<()> {
    if number.bytes().all(|byte| byte.is_ascii_digit()) && number.trim_matches('0').len() == number.len() {
        out.extend_from_slice(number.as_bytes());
        return Some(());
    }

    // A number with an exponent is a DOUBLE, of which several texts may exist, so its shortest text is used.
    let value = if has_exponent(number) {
        Decimal::from_double(number.parse().ok()?)?
    } else {
        Decimal::parse(number)?
    };

    if value.negative {
        out.push(b'-');
    }
    out.extend_from_slice(value.digits.as_bytes());
    if value.power != 0 {
        out.extend_from_slice(format!("e{}", value.power).as_bytes());
    }
    Some(())
}

/// Yields the byte ranges of the strings, numbers, keywords and brackets of a document.
fn json_tokens(document: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let is_separator = |byte: u8| byte.is_ascii_whitespace() || matches!(byte, b',' | b':');
    let is_bracket = |byte: u8| matches!(byte, b'[' | b']' | b'{' | b'}');
    let mut at = 0;
    std::iter::from_fn(move || {
        while is_separator(*document.get(at)?) {
            at += 1;
        }

        let start = at;
        at += 1;
        if document[start] == b'"' {
            while let Some(&byte) = document.get(at) {
                at += if byte == b'\\' { 2 } else { 1 };
                if byte == b'"' {
                    break;
                }
            }
            at = at.min(document.len());
        } else if !is_bracket(document[start]) {
            while document.get(at).is_some_and(|&byte| !is_separator(byte) && !is_bracket(byte)) {
                at += 1;
            }
        }
        Some(start..at)
    })
}

fn as_number(token: &[u8]) -> Option<&str> {
    match token.first()? {
        b'-' | b'0'..=b'9' => std::str::from_utf8(token).ok(),
        _ => None,
    }
}

fn has_exponent(number: &str) -> bool {
    number.contains(['e', 'E'])
}

fn is_integer(number: &str) -> bool {
    number != NEGATIVE_ZERO && (number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok())
}

/// Returns the digits before the point, the digits after it, and the power of ten of the last digit.
fn split_number(number: &str) -> Option<(&str, &str, i64)> {
    let exponent_at = number.bytes().position(|byte| byte.eq_ignore_ascii_case(&b'e'));
    let (mantissa, exponent) = match exponent_at {
        Some(at) => (&number[..at], &number[at + 1..]),
        None => (number, "0"),
    };
    let mantissa = mantissa.trim_start_matches('-');
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let power = i64::from(exponent.parse::<i32>().ok()?) - i64::try_from(fraction.len()).ok()?;
    Some((whole, fraction, power))
}

/// Returns whether MySQL's JSON parser reads the number without a rounding error.
fn is_parsed_exactly(number: &str) -> bool {
    if is_integer(number) {
        return true;
    }

    let Some((whole, fraction, power)) = split_number(number) else { return false };
    let leading_zeros = whole.bytes().chain(fraction.bytes()).take_while(|digit| *digit == b'0').count();
    let digits = whole.len() + fraction.len() - leading_zeros;
    number != NEGATIVE_ZERO && digits <= EXACT_DIGITS && power.unsigned_abs() <= EXACT_POWER
}

/// A number in a form that is equal for equal values.
#[derive(Default, PartialEq)]
struct Decimal {
    negative: bool,
    digits: String,
    power: i64,
}

impl Decimal {
    fn parse(number: &str) -> Option<Self> {
        let (whole, fraction, power) = split_number(number)?;
        let all = format!("{whole}{fraction}");
        let digits = all.trim_matches('0');
        if digits.is_empty() {
            return Some(Self::default());
        }

        let zeros = i64::try_from(all.len() - all.trim_end_matches('0').len()).ok()?;
        Some(Self { negative: number.starts_with('-'), digits: digits.to_owned(), power: power + zeros })
    }

    /// Returns the shortest decimal number that identifies the DOUBLE, as the servers print it.
    fn from_double(value: f64) -> Option<Self> {
        if !value.is_finite() {
            return None;
        }
        let mut text = Vec::new();
        push_json_double(&mut text, value);
        Self::parse(std::str::from_utf8(&text).ok()?)
    }
}

/// Returns the SQL literal of a number: an integer, a DECIMAL if no DOUBLE has these digits, or a DOUBLE.
fn number_literal(number: &str) -> Option<String> {
    if is_integer(number) {
        return Some(number.to_owned());
    }

    let double = number.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let (whole, fraction, _) = split_number(number)?;
    let is_decimal = !has_exponent(number)
        && whole.len() + fraction.len() <= MAX_DECIMAL_DIGITS
        && fraction.len() <= MAX_DECIMAL_SCALE
        && Decimal::parse(number) != Decimal::from_double(double);
    Some(if is_decimal { number.to_owned() } else { format!("{double:e}") })
}

struct ExpressionBuilder<'d, T> {
    document: &'d [u8],
    tokens: T,
    out: Vec<u8>,
}

impl<T: Iterator<Item = Range<usize>>> ExpressionBuilder<'_, T> {
    /// Writes the value that begins with the token `first`. Returns whether the JSON parser would read it exactly.
    fn push_value(&mut self, first: Range<usize>, depth: usize) -> Option<bool> {
        let token = &self.document[first.clone()];
        match token {
            b"[" | b"{" => return self.push_container(first.start, depth + 1),
            [b'"', ..] => {
                push_utf8_literal(&mut self.out, serde_json::from_slice::<String>(token).ok()?.as_bytes())
            }
            b"true" | b"false" | b"null" => self.out.extend_from_slice(token),
            _ => {
                let number = as_number(token)?;
                self.out.extend_from_slice(number_literal(number)?.as_bytes());
                return Some(is_parsed_exactly(number));
            }
        }
        Some(true)
    }

    /// Writes the array or object that starts at byte `start`. Returns whether the JSON parser would read it
    /// exactly, or `None` if it is nested too deeply.
    fn push_container(&mut self, start: usize, depth: usize) -> Option<bool> {
        if depth > MAX_DEPTH {
            return None;
        }

        let written = self.out.len();
        let function: &[u8] = if self.document[start] == b'[' { b"JSON_ARRAY(" } else { b"JSON_OBJECT(" };
        self.out.extend_from_slice(function);

        let mut exact = true;
        let mut is_first = true;
        // Keys and values alternate, as the arguments of JSON_OBJECT do.
        let end = loop {
            let token = self.tokens.next()?;
            if matches!(self.document[token.start], b']' | b'}') {
                break token.end;
            }
            if !is_first {
                self.out.push(b',');
            }
            is_first = false;
            exact &= self.push_value(token, depth)?;
        };

        if exact {
            // The server parses text faster than it evaluates functions, so a container without inexact numbers is
            // written as its text instead.
            self.out.truncate(written);
            self.out.extend_from_slice(b"JSON_EXTRACT(");
            push_utf8_literal(&mut self.out, &self.document[start..end]);
            self.out.extend_from_slice(b",_utf8mb4'$'");
        }
        self.out.push(b')');
        Some(exact)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expression_text(document: &str) -> Option<String> {
        exact_json_expression(document.as_bytes()).map(|sql| String::from_utf8(sql).unwrap())
    }

    #[test]
    fn long_doubles_get_an_exact_spelling() {
        let text = |document: &str| exact_json_text(document.as_bytes()).map(|text| text.to_vec());
        let respelled =
            String::from_utf8(text(r#"["0.12345678901234568", -25.529404008730594]"#).unwrap()).unwrap();
        let number = respelled.strip_prefix(r#"["0.12345678901234568", "#).unwrap().trim_end_matches(']');
        assert!(!number.contains('.') && number.parse() == Ok(-25.529_404_008_730_594), "{number}");
        for needs_expression in ["0.12345678901234567890", "1e300", "-0", "01.2345678901234567"] {
            assert_eq!(text(needs_expression), None, "{needs_expression}");
        }
    }

    #[test]
    fn only_documents_with_long_numbers_become_expressions() {
        for text in [
            r#"{"a": [1.5, -7, 18446744073709551615, 1e22], "25.529404008730594": true}"#,
            "[1e300",
            "1e300 1",
        ] {
            assert_eq!(expression_text(text), None, "{text}");
        }
        assert_eq!(
            expression_text(
                r#"{"a\"": [25.529404008730594, null, 1.5], "b": [1], "c": 0.12345678901234567890}"#
            )
            .unwrap(),
            "JSON_OBJECT(_utf8mb4'a\"',JSON_ARRAY(2.5529404008730594e1,null,1.5e0),\
             _utf8mb4'b',JSON_EXTRACT(_utf8mb4'[1]',_utf8mb4'$'),_utf8mb4'c',0.12345678901234567890)"
        );
        assert_eq!(expression_text("1e300").unwrap(), "JSON_EXTRACT(JSON_ARRAY(1e300),_utf8mb4'$[0]')");
        assert_eq!(expression_text(&format!("{}1e300{}", "[".repeat(10_000), "]".repeat(10_000))), None);
    }
}
