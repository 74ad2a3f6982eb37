//! Compares the text that the source and the target return for one column.

use super::digits::decode_vector;
use super::json_numbers::parse_for_comparison;
use crate::model::TypeKind;

/// The placeholder for a JSON document that is too long to read. It is not valid JSON, and matches any
/// document.
pub(super) const LONG_JSON_PLACEHOLDER: &str = "(long)";

/// How the source and target values of a column are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueComparison {
    /// Byte for byte.
    Bytes,
    /// As exact decimal numbers.
    Digits,
    /// As DOUBLE.
    Float,
    /// As temporal values, ignoring trailing zeros in the fraction.
    Time,
    /// As sets of members.
    Members,
    /// As parsed JSON documents.
    Json,
    /// As vector elements, which the target may return as text.
    Vector,
}

impl ValueComparison {
    pub fn for_types(source: TypeKind, target: TypeKind) -> Self {
        use TypeKind as T;
        let either = |wanted: fn(T) -> bool| wanted(source) || wanted(target);
        if either(|kind| kind == T::Json) {
            Self::Json
        } else if either(|kind| kind == T::Vector) {
            Self::Vector
        } else if either(T::is_float) {
            Self::Float
        } else if either(|kind| kind.is_integer() || matches!(kind, T::Decimal | T::Bit | T::Year)) {
            Self::Digits
        } else if either(|kind| matches!(kind, T::Date | T::Time | T::DateTime | T::Timestamp)) {
            Self::Time
        } else if either(|kind| kind == T::Set) {
            Self::Members
        } else {
            Self::Bytes
        }
    }

    /// Returns whether the source text `a` and the target text `b` represent the same value. A JSON document
    /// that was too long to read counts as equal to any other.
    pub fn are_equal(self, a: &[u8], b: &[u8]) -> bool {
        if a == b {
            return true;
        }
        match self {
            Self::Bytes => false,
            Self::Vector => serde_json::from_slice::<Vec<f32>>(b).is_ok_and(|b| b == decode_vector(a)),
            Self::Digits => normalise_decimal(a) == normalise_decimal(b),
            Self::Float => match (parse_double(a), parse_double(b)) {
                (Some(a), Some(b)) => a == b,
                _ => false,
            },
            Self::Time => normalise_temporal(a) == normalise_temporal(b),
            Self::Members => {
                let members = |text: &[u8]| {
                    let mut members: Vec<Vec<u8>> = text.split(|b| *b == b',').map(<[u8]>::to_vec).collect();
                    members.sort();
                    members
                };
                members(a) == members(b)
            }
            Self::Json if [a, b].contains(&LONG_JSON_PLACEHOLDER.as_bytes()) => true,
            Self::Json => parse_for_comparison(a).is_some_and(|a| Some(a) == parse_for_comparison(b)),
        }
    }
}

pub(super) fn parse_double(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// Returns whether a decimal number is negative, and its integer and fractional digits without insignificant
/// zeros.
pub(super) fn normalise_decimal(text: &[u8]) -> (bool, &[u8], &[u8]) {
    let (negative, text) = text.strip_prefix(b"-").map_or((false, text), |rest| (true, rest));
    let point = text.iter().position(|b| *b == b'.').unwrap_or(text.len());
    let (whole, fraction) = (&text[..point], text.get(point + 1..).unwrap_or_default());
    let whole = &whole[whole.iter().position(|b| *b != b'0').unwrap_or(whole.len())..];
    let fraction = &fraction[..fraction.iter().rposition(|b| *b != b'0').map_or(0, |n| n + 1)];
    (negative && !(whole.is_empty() && fraction.is_empty()), whole, fraction)
}

/// Removes trailing zeros from the fraction of a temporal value, and the time from a DATETIME at midnight.
pub(super) fn normalise_temporal(text: &[u8]) -> &[u8] {
    let mut text = text;
    if text.contains(&b'.') {
        text = &text[..text.iter().rposition(|b| *b != b'0').map_or(0, |n| n + 1)];
        text = text.strip_suffix(b".").unwrap_or(text);
    }
    // A DATE may be stored in a DATETIME column.
    text.strip_suffix(b" 00:00:00").unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::ValueComparison::{self, *};

    #[test]
    fn different_spellings_of_a_value_are_equal() {
        let cases: [(ValueComparison, &str, &str); 13] = [
            (Json, "[1e15, -0.0, 1.5e-7]", "[1000000000000000, 0, 0.00000015]"),
            (Digits, "00042", "42"),
            (Digits, "1.50", "1.5000"),
            (Digits, "7", "7.00"),
            (Digits, "-0", "0"),
            (Float, "1e15", "1000000000000000"),
            (Float, "0.1", "1e-1"),
            (Time, "2020-01-01", "2020-01-01 00:00:00"),
            (Time, "10:00:00.120", "10:00:00.12"),
            (Time, "10:00:00", "10:00:00.000000"),
            (Members, "a,b", "b,a"),
            (Json, r#"{"a": 1.10, "b": [1, null]}"#, r#"{"b":[1.0,null],"a":1.1}"#),
            (Bytes, "x", "x"),
        ];
        for (comparison, a, b) in cases {
            assert!(comparison.are_equal(a.as_bytes(), b.as_bytes()), "{comparison:?} {a} {b}");
        }
    }

    #[test]
    fn different_values_are_not_equal() {
        let cases: [(ValueComparison, &str, &str); 14] = [
            (Json, "[25.529404008730594]", "[25.52940400873059]"),
            (Json, "[9007199254740993]", "[9007199254740992]"),
            (Json, "[1]", r#"["n1e0"]"#),
            (Digits, "42", "420"),
            (Digits, "1.5", "1.05"),
            (Digits, "-1", "1"),
            (Float, "0.1", "0.10000000000000002"),
            (Time, "2020-01-01 00:00:00", "2020-01-01 00:00:01"),
            (Time, "10:00:00", "10:00:00.1"),
            (Time, "10:00:10", "10:00:1"),
            (Members, "a,b", "a"),
            (Json, r#"{"a": 1}"#, r#"{"a": "1"}"#),
            (Json, r#"{"a": 1}"#, r#"{"a": 1, "b": null}"#),
            (Bytes, "x", "X"),
        ];
        for (comparison, a, b) in cases {
            assert!(!comparison.are_equal(a.as_bytes(), b.as_bytes()), "{comparison:?} {a} {b}");
        }
    }
}
