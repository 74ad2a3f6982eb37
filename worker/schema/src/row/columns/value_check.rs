//! Checks each value that is written to a target column which is narrower than the source column. This names
//! the column in errors, and catches values that the server would silently truncate or round.

use std::borrow::Cow;

use dm_binlog::Value;

use super::{
    capacity::{binary_capacity, is_charset_subset, text_fits},
    fit::{ColumnFit, decimal_digits, integer_bounds},
    members::target_member_positions,
    shown_value::{show_text, show_value},
};
use crate::{
    charset::{is_wide_charset, max_char_bytes, normalise_charset},
    collation::encode_latin1,
    model::{Column, ColumnType, TypeKind},
    row::{
        error::{Misfit, MisfitKind, MisfitReason},
        values::{
            digits::{split_at_byte, trim_trailing_zeros},
            literal::is_printed_address,
        },
    },
    transcode::Transcoder,
};

/// The position of a member that the target column lacks. It matches no target row.
pub(crate) const NO_MEMBER: u16 = u16::MAX;
/// The number of significant decimal digits that a DOUBLE always preserves.
const DOUBLE_DIGITS: usize = 15;

/// The constraints that a value must meet to fit a narrower target column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ValueCheck {
    not_null: bool,
    rule: ValueRule,
    /// The source's definition, by which a rejected value is shown.
    source: Column,
    /// The template for errors, to which a rejected value adds its reason.
    pub misfit: Misfit,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ValueRule {
    /// Accepts any value, because only nullability differs or the target itself rejects values that do not
    /// fit.
    Any,
    Integer {
        min: i128,
        max: i128,
    },
    Decimal {
        integer_digits: usize,
        fraction: usize,
        unsigned: bool,
    },
    Float {
        single: bool,
        unsigned: bool,
    },
    Bits(u32),
    /// Limits the fractional digits. A DATE target also requires the time to be midnight.
    Time {
        fraction: usize,
        date: bool,
    },
    Text(TextRule),
    /// Accepts the text that MariaDB prints for a UUID, an INET4 or an INET6. It would respell or reject any other.
    Address(TypeKind),
    Bytes {
        max_length: u32,
        exact: bool,
    },
    /// The indexes, starting at 1, of the ENUM members that the target lacks.
    MissingEnumMembers(Vec<u64>),
    /// The bits of the SET members that the target lacks.
    MissingSetMembers(u64),
}

/// The constraints of a text column.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TextRule {
    to: ColumnType,
    from_charset: String,
    charset: String,
    /// Whether the target is a CHAR column that would remove trailing spaces.
    trims_spaces: bool,
    /// Whether the character set of the source's bytes is uncertain.
    charset_uncertain: bool,
}

impl ValueCheck {
    /// Creates the check for columns that [`ColumnFit::between`] has rejected. Returns `None` if not even
    /// individual values can be verified.
    pub(crate) fn for_columns(source: &Column, target: &Column, misfit: Misfit) -> Option<(ColumnFit, Self)> {
        if target.is_generated() {
            return None;
        }

        // NULL has its own check, so the rule is chosen as if both columns agreed on it.
        let not_null = source.nullable && !target.nullable;
        let source = Column { nullable: target.nullable, ..source.clone() };
        let (fit, rule) = match ColumnFit::between(&source, target) {
            Ok(fit) => (fit, ValueRule::Any),
            Err(_) => choose_rule(&source, target)?,
        };
        Some((fit, Self { not_null, rule, source, misfit }))
    }

    /// Makes this check reject all non-ASCII text if the target's character set lacks characters of the
    /// source's. Returns whether the restriction applies. It is needed if the source does not log character
    /// sets, because a row's may then differ from the definition's.
    pub(crate) fn distrust_charset(&mut self) -> bool {
        let ValueRule::Text(rule) = &mut self.rule else { return false };
        rule.charset_uncertain = !is_charset_subset(&rule.from_charset, &rule.charset);
        rule.charset_uncertain
    }

    /// Returns the mismatch if a binlog value does not fit the target column.
    pub(crate) fn value_misfit(&self, value: &Value<'_>) -> Option<Misfit> {
        let text = match value {
            Value::Null => return self.text_misfit(None),
            Value::Bytes(bytes) => Cow::Borrowed(*bytes),
            // An undecodable value fails later, when it is written.
            Value::CompressedBytes(bytes) => Cow::Owned(dm_binlog::inflate_column(bytes).ok()?),
            Value::Float(x) => Cow::Owned(format!("{}", f64::from(*x)).into_bytes()),
            value => {
                let mut text = Vec::new();
                value.write_text(&mut text).ok()?;
                Cow::Owned(text)
            }
        };
        self.text_misfit(Some(&text))
    }

    /// Returns the mismatch if a value that SELECT returned does not fit the target column.
    pub(crate) fn text_misfit(&self, text: Option<&[u8]>) -> Option<Misfit> {
        let reason = match text {
            None => self.not_null.then(|| MisfitReason::data_type("a value is NULL")),
            Some(text) => self.rule.violation(text),
        }?;
        let value = text.map(|text| self.show(text));
        Some(Misfit { kind: reason.kind, reason: reason.text, value, ..self.misfit.clone() })
    }

    /// Formats a rejected value, and names a missing character, which may lie beyond the part that is shown.
    fn show(&self, text: &[u8]) -> String {
        let mut shown = show_value(&self.source, text);
        if let ValueRule::Text(rule) = &self.rule
            && rule.from_charset.starts_with("utf8")
            && let Ok(text) = std::str::from_utf8(text)
            && let Some(character) = missing_character(text, &rule.charset)
        {
            let literal = show_text(character.to_string().as_bytes(), "utf8mb4");
            shown += &format!(" has the character {literal} (U+{:04X})", u32::from(character));
        }
        shown
    }
}

/// Chooses the rule for values of `source` in the narrower `target`. Returns `None` if the conversion is
/// unsupported.
fn choose_rule(source: &Column, target: &Column) -> Option<(ColumnFit, ValueRule)> {
    use TypeKind::*;
    let from = &source.ty;
    let to = &target.ty;
    let is_narrow_text = from.kind.is_text() && !source.charset.as_deref().is_some_and(is_wide_charset);

    let rule = match (from.kind, to.kind) {
        (Enum, Enum) | (Set, Set) => return Some(member_rule(from, to)),
        (a, b) if b.is_integer() && (a.is_integer() || matches!(a, Decimal | Year) || is_narrow_text) => {
            let (min, max) = integer_bounds(to);
            ValueRule::Integer { min, max }
        }
        (a, Decimal) if a.is_integer() || a == Decimal || is_narrow_text => {
            let (whole, fraction) = decimal_digits(to);
            ValueRule::Decimal {
                integer_digits: whole as usize,
                fraction: fraction as usize,
                unsigned: to.unsigned,
            }
        }
        // FLOAT(M,D) rounds its values, so only a target without a length is supported.
        (a, b) if b.is_float() && to.length.is_none() && (a.is_integer() || a.is_float()) => {
            ValueRule::Float { single: b == Float, unsigned: to.unsigned }
        }
        (Decimal, Double) if to.length.is_none() => ValueRule::Float { single: false, unsigned: to.unsigned },
        (Bit, Bit) => ValueRule::Bits(to.length.unwrap_or(1)),
        (Time, Time) | (DateTime, DateTime) | (Timestamp, Timestamp) => {
            ValueRule::Time { fraction: to.length.unwrap_or(0) as usize, date: false }
        }
        (DateTime, Date) => ValueRule::Time { fraction: 0, date: true },
        (a, b) if b.is_text() && (a.is_text() || a == Json || has_portable_text(a)) => {
            let charset = normalise_charset(target.charset.as_deref().unwrap_or("utf8mb4"));
            if is_wide_charset(&charset) && !a.is_text() {
                return None;
            }
            let from_charset = if a.is_text() {
                normalise_charset(source.charset.as_deref().unwrap_or(&charset))
            } else {
                "utf8mb4".to_owned()
            };
            ValueRule::Text(TextRule {
                to: to.clone(),
                from_charset,
                charset,
                trims_spaces: to.kind == Char && from.kind != Char,
                charset_uncertain: false,
            })
        }
        (a, b) if b.is_binary() && a.is_binary() => {
            // BINARY(n) is logged without trailing zero bytes, and is padded to its own length, so no value keeps its
            // bytes in a BINARY column of another length.
            if b == Binary && a == Binary {
                return None;
            }
            ValueRule::Bytes { max_length: binary_capacity(to), exact: b == Binary }
        }
        (a, Json) if a.is_text() => ValueRule::Any,
        (_, Uuid | Inet4 | Inet6) if is_narrow_text => ValueRule::Address(to.kind),
        _ => return None,
    };
    Some((ColumnFit::Wider, rule))
}

/// Returns whether every server converts values of this type to the same text.
pub(crate) fn has_portable_text(kind: TypeKind) -> bool {
    use TypeKind::*;
    kind.is_integer() || matches!(kind, Decimal | Year | Date | Time | DateTime)
}

/// Returns the member mapping of an ENUM or SET, and a rule that rejects the members that the target lacks.
fn member_rule(from: &ColumnType, to: &ColumnType) -> (ColumnFit, ValueRule) {
    let map: Vec<u16> =
        target_member_positions(from, to).into_iter().map(|n| n.unwrap_or(NO_MEMBER)).collect();
    let missing = map.iter().zip(0_u32..).filter(|(to, _)| **to == NO_MEMBER).map(|(_, n)| n);
    let rule = match from.kind {
        TypeKind::Set => {
            ValueRule::MissingSetMembers(missing.fold(0, |bits, n| bits | 1_u64.checked_shl(n).unwrap_or(0)))
        }
        _ => ValueRule::MissingEnumMembers(missing.map(|n| u64::from(n) + 1).collect()),
    };
    (ColumnFit::Members(map), rule)
}

fn missing_member_reason() -> MisfitReason {
    MisfitReason::data_type("a value uses a member that the target column lacks")
}

impl ValueRule {
    /// Returns why a value violates this rule, or `None` if it fits.
    fn violation(&self, text: &[u8]) -> Option<MisfitReason> {
        match self {
            ValueRule::Any => None,
            ValueRule::Integer { min, max } => match parse_integer(text) {
                Some(n) if n >= *min && n <= *max => None,
                Some(_) => Some(MisfitReason::data_type(format!("a value is not between {min} and {max}"))),
                None => Some(MisfitReason::data_type("a value is not an integer")),
            },
            ValueRule::Decimal { integer_digits, fraction, unsigned } => {
                let reason = match DecimalText::parse(text) {
                    None => "a value is not a number".to_owned(),
                    Some(number) if number.negative && *unsigned => "a value is negative".to_owned(),
                    Some(number) if number.integer.len() > *integer_digits => {
                        format!("a value has more than {integer_digits} digits before the decimal point")
                    }
                    Some(number) if number.fraction.len() > *fraction => {
                        format!("a value has more than {fraction} digits after the decimal point")
                    }
                    Some(_) => return None,
                };
                Some(MisfitReason::data_type(reason))
            }
            ValueRule::Float { single, unsigned } => {
                let inexact = || Some(MisfitReason::data_type("a value would be rounded"));
                let Some(x) = std::str::from_utf8(text).ok().and_then(|t| t.parse::<f64>().ok()) else {
                    return inexact();
                };
                if x.is_sign_negative() && *unsigned {
                    return Some(MisfitReason::data_type("a value is negative"));
                }

                // The text of an integer or decimal contains all its digits, so the digits show whether a DOUBLE
                // holds the value exactly. A FLOAT is also tested by converting the value.
                let is_exact = match DecimalText::parse(text) {
                    Some(n) if n.fraction.is_empty() => {
                        parse_integer(text).is_some_and(|n| n.unsigned_abs() <= 1 << 53)
                    }
                    Some(n) => *single || n.integer.len() + n.fraction.len() <= DOUBLE_DIGITS,
                    None => true,
                };
                if !is_exact || (*single && f64::from(x as f32) != x) { inexact() } else { None }
            }
            ValueRule::Bits(bits) => {
                let n: u64 = std::str::from_utf8(text).ok()?.parse().ok()?;
                (*bits < 64 && n >> bits > 0)
                    .then(|| MisfitReason::data_type(format!("a value has more than {bits} bits")))
            }
            ValueRule::Time { fraction, date } => {
                let (moment, part) = split_at_byte(text, b'.');
                let part = trim_trailing_zeros(part);
                if *date && (!part.is_empty() || !moment.ends_with(b" 00:00:00")) {
                    return Some(MisfitReason::data_type("a value has a time part"));
                }
                (part.len() > *fraction).then(|| {
                    MisfitReason::data_type(format!(
                        "a value has more than {fraction} digits of fractional seconds"
                    ))
                })
            }
            ValueRule::Text(rule) => rule.violation(text),
            ValueRule::Address(kind) => (!is_printed_address(*kind, text)).then(|| {
                MisfitReason::data_type("a value is not in the form in which MariaDB prints this type")
            }),
            ValueRule::Bytes { max_length, exact } => {
                let fits = if *exact {
                    text.len() == *max_length as usize
                } else {
                    text.len() <= *max_length as usize
                };
                let relation = if *exact { "not exactly" } else { "longer than" };
                (!fits).then(|| MisfitReason::data_type(format!("a value is {relation} {max_length} bytes")))
            }
            ValueRule::MissingEnumMembers(missing) => {
                let n: u64 = std::str::from_utf8(text).ok()?.parse().ok()?;
                missing.contains(&n).then(missing_member_reason)
            }
            ValueRule::MissingSetMembers(missing) => {
                let mask: u64 = std::str::from_utf8(text).ok()?.parse().ok()?;
                (mask & missing != 0).then(missing_member_reason)
            }
        }
    }
}

impl TextRule {
    fn violation(&self, text: &[u8]) -> Option<MisfitReason> {
        let Self { to, from_charset, charset, trims_spaces, charset_uncertain } = self;
        if *trims_spaces && text.ends_with(b" ") {
            return Some(MisfitReason::data_type("a value has a trailing space, which CHAR removes"));
        }

        let has_all_characters =
            || is_charset_subset(from_charset, charset) || fits_charset(text, from_charset, charset);
        let is_representable = text.is_ascii() || (!*charset_uncertain && has_all_characters());
        if !is_representable {
            return Some(MisfitReason::new(
                MisfitKind::Charset,
                format!("character set {charset} does not have all characters of a value"),
            ));
        }

        // If the characters or bytes cannot be counted here, the target rejects a value that is too long.
        let characters = count_characters(text, from_charset)?;
        let stays_utf8 = from_charset.starts_with("utf8") && charset.starts_with("utf8");
        let bytes = if from_charset == charset || stays_utf8 || text.is_ascii() {
            text.len() as u64
        } else if max_char_bytes(charset) == 1 {
            characters
        } else {
            0
        };
        (!text_fits(to, characters, bytes)).then(|| MisfitReason::data_type("a value is too long"))
    }
}

/// A decimal number in canonical form, with no plus sign or leading zeros.
struct DecimalText<'t> {
    negative: bool,
    integer: &'t [u8],
    /// The fractional digits, without trailing zeros.
    fraction: &'t [u8],
}

impl<'t> DecimalText<'t> {
    fn parse(text: &'t [u8]) -> Option<Self> {
        let magnitude = text.strip_prefix(b"-");
        let (integer, fraction) = split_at_byte(magnitude.unwrap_or(text), b'.');
        let is_digits = !integer.is_empty() && integer.iter().chain(fraction).all(u8::is_ascii_digit);
        let has_leading_zero = integer.len() > 1 && integer.first() == Some(&b'0');
        if !is_digits || has_leading_zero {
            return None;
        }

        let integer = if integer == b"0" { &[][..] } else { integer };
        Some(Self { negative: magnitude.is_some(), integer, fraction: trim_trailing_zeros(fraction) })
    }
}

/// Parses a canonical decimal number whose fraction is zero.
fn parse_integer(text: &[u8]) -> Option<i128> {
    let number = DecimalText::parse(text).filter(|n| n.fraction.is_empty())?;
    let digits = if number.integer.is_empty() { "0" } else { std::str::from_utf8(number.integer).ok()? };
    let n: i128 = digits.parse().ok()?;
    Some(if number.negative { -n } else { n })
}

/// Counts the characters of a string. Returns `None` for multi-byte character sets other than UTF-8.
fn count_characters(text: &[u8], charset: &str) -> Option<u64> {
    match charset {
        "utf8mb4" | "utf8mb3" => Some(text.iter().filter(|b| **b & 0xC0 != 0x80).count() as u64),
        other => (max_char_bytes(other) == 1).then_some(text.len() as u64),
    }
}

/// Returns whether the character set `to` has all characters of a non-ASCII `text` in `from`. Returns `true`
/// for conversions that are not implemented here, which the target checks itself.
fn fits_charset(text: &[u8], from: &str, to: &str) -> bool {
    if !from.starts_with("utf8") {
        return to != "ascii";
    }
    std::str::from_utf8(text).is_ok_and(|text| missing_character(text, to).is_none())
}

/// Returns the first character of `text` that `charset` is known to lack.
fn missing_character(text: &str, charset: &str) -> Option<char> {
    let mut characters = text.chars();
    match charset {
        "ascii" => characters.find(|c| !c.is_ascii()),
        "utf8mb3" | "ucs2" => characters.find(|c| c.len_utf16() > 1),
        "latin1" => characters.find(|c| encode_latin1(*c).is_none()),
        other => Transcoder::for_charset(other).missing_character(text),
    }
}

#[cfg(test)]
mod tests;
