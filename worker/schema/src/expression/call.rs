//! Evaluates functions and arithmetic for one row.
use crate::collation::CharEncoding;
use crate::row::RowImage;

use super::arithmetic::{Rounding, absolute, compute, round_exact};
use super::error::EvaluationError;
use super::node::Call;
use super::operation::Operation;
use super::scalar::{Scalar, TYPE_MISMATCH};
use super::temporal::{extract_part, truncate_to_date};

const INVALID_TEXT: &str = "the value is not valid in the column's character set";
const UNKNOWN_CASE_MAPPING: &str =
    "the value contains a letter whose case conversion on the source is not known exactly";
const ZERO_DATE: &str = "the result of DATE() for a zero day or month depends on the source's sql_mode";

impl Call {
    pub(super) fn evaluate<'v>(&'v self, row: RowImage<'_, 'v>) -> Result<Scalar<'v>, EvaluationError> {
        let inexact = |why| EvaluationError { part: self.part.clone(), why };
        match (&self.operation, self.arguments.as_slice()) {
            // Like the servers, evaluate only the arguments that are needed.
            (Operation::If, [test, yes, no]) => {
                let chosen = if test.evaluate_condition(row)? == Some(true) { yes } else { no };
                chosen.evaluate(row)
            }
            (Operation::Coalesce, list) => {
                for item in list {
                    let value = item.evaluate(row)?;
                    if value != Scalar::Null {
                        return Ok(value);
                    }
                }
                Ok(Scalar::Null)
            }
            (Operation::IsNull, [of]) => Ok(Scalar::Int((of.evaluate(row)? == Scalar::Null).into())),
            (Operation::NullIf(comparison), [a, b]) => {
                let a = a.evaluate(row)?;
                let b = b.evaluate(row)?;
                let equal =
                    a != Scalar::Null && b != Scalar::Null && a.equal(&b, *comparison).map_err(inexact)?;
                Ok(if equal { Scalar::Null } else { a })
            }
            (operation, list) => {
                let mut values = Vec::with_capacity(list.len());
                for item in list {
                    match item.evaluate(row)? {
                        Scalar::Null => return Ok(Scalar::Null),
                        value => values.push(value),
                    }
                }
                apply_operation(operation, values).map_err(inexact)
            }
        }
    }
}

/// Applies a function or operator to arguments that are all non-NULL.
fn apply_operation<'v>(
    operation: &Operation,
    mut values: Vec<Scalar<'v>>,
) -> Result<Scalar<'v>, &'static str> {
    let bytes = |value: &Scalar<'v>| match value {
        Scalar::Bytes(bytes) => Ok(bytes.clone()),
        _ => Err(TYPE_MISMATCH),
    };
    let packed = |value: &Scalar<'v>| match value {
        Scalar::Packed(n) => Ok(*n),
        _ => Err(TYPE_MISMATCH),
    };

    match (operation, values.as_slice()) {
        (Operation::Arithmetic(operator, form), [a, b]) => compute(*operator, *form, a, b),
        (Operation::Absolute(form), [argument]) => absolute(*form, argument),
        (Operation::Rounded(rounding), [Scalar::Double(x)]) => match rounding {
            Rounding::Down => Ok(Scalar::Double(x.floor())),
            Rounding::Up => Ok(Scalar::Double(x.ceil())),
            Rounding::Nearest(_) => Err(TYPE_MISMATCH),
        },
        (Operation::Rounded(rounding), [argument]) => round_exact(*rounding, argument),
        (Operation::ByteLength, [argument]) => length_to_scalar(bytes(argument)?.len()),
        (Operation::CharLength(encoding), [argument]) => {
            length_to_scalar(char_boundaries(*encoding, &bytes(argument)?)?.len() - 1)
        }
        (Operation::Case { upper, encoding }, [argument]) => {
            Ok(Scalar::Bytes(convert_case(*upper, *encoding, &bytes(argument)?)?.into()))
        }
        (Operation::Trim { left, right }, [argument]) => {
            let bytes = bytes(argument)?;
            let mut kept: &[u8] = &bytes;
            while *left && let [b' ', rest @ ..] = kept {
                kept = rest;
            }
            while *right && let [rest @ .., b' '] = kept {
                kept = rest;
            }
            Ok(Scalar::Bytes(kept.to_vec().into()))
        }
        (Operation::Substring { encoding, from, length }, [argument]) => {
            let bytes = bytes(argument)?;
            let ends = char_boundaries(*encoding, &bytes)?;
            let count = i64::try_from(ends.len() - 1).map_err(|_| TYPE_MISMATCH)?;
            let from = if *from < 0 { count + from } else { *from };
            let to = length.map_or(count, |length| from.saturating_add(length.max(0)).min(count));
            substring(&bytes, &ends, from, to)
        }
        (Operation::Right { encoding, length }, [argument]) => {
            let bytes = bytes(argument)?;
            let ends = char_boundaries(*encoding, &bytes)?;
            let count = i64::try_from(ends.len() - 1).map_err(|_| TYPE_MISMATCH)?;
            let from = (count - (*length).max(0)).max(0);
            substring(&bytes, &ends, from, count)
        }
        (Operation::Concat, list) => {
            let parts = list.iter().map(bytes).collect::<Result<Vec<_>, _>>()?;
            Ok(Scalar::Bytes(parts.concat().into()))
        }
        (Operation::Extreme(side, comparison), list) => {
            let mut best = 0;
            for index in 1..list.len() {
                if list[index].order(&list[best], *comparison)? == *side {
                    best = index;
                }
            }
            Ok(values.swap_remove(best))
        }
        (Operation::Part(which), [argument]) => {
            Ok(Scalar::Int(extract_part(packed(argument)?, *which).into()))
        }
        (Operation::Date, [argument]) => {
            truncate_to_date(packed(argument)?).map(Scalar::Packed).ok_or(ZERO_DATE)
        }
        _ => Err(TYPE_MISMATCH),
    }
}

fn length_to_scalar(n: usize) -> Result<Scalar<'static>, &'static str> {
    i128::try_from(n).map(Scalar::Int).map_err(|_| TYPE_MISMATCH)
}

/// Returns the byte offset of every character, followed by the length of the string.
fn char_boundaries(encoding: CharEncoding, bytes: &[u8]) -> Result<Vec<usize>, &'static str> {
    let mut ends: Vec<usize> = match encoding {
        CharEncoding::Utf8 => {
            let text = std::str::from_utf8(bytes).map_err(|_| INVALID_TEXT)?;
            text.char_indices().map(|(at, _)| at).collect()
        }
        _ => (0..bytes.len()).collect(),
    };
    ends.push(bytes.len());
    Ok(ends)
}

/// Returns the characters `from..to` of a string with the character boundaries `ends`. The result is empty if
/// the range is out of bounds.
fn substring(bytes: &[u8], ends: &[usize], from: i64, to: i64) -> Result<Scalar<'static>, &'static str> {
    let at = |n: i64| usize::try_from(n).ok().and_then(|n| ends.get(n)).copied();
    match (at(from), at(to)) {
        (Some(from), Some(to)) if from < to => Ok(Scalar::Bytes(bytes[from..to].to_vec().into())),
        _ => Ok(Scalar::Bytes(Vec::new().into())),
    }
}

/// Converts a string to upper or lower case. Fails for cased letters outside ASCII and Latin-1, for which the
/// servers' tables differ.
fn convert_case(upper: bool, encoding: CharEncoding, bytes: &[u8]) -> Result<Vec<u8>, &'static str> {
    if bytes.is_ascii() {
        return Ok(if upper { bytes.to_ascii_uppercase() } else { bytes.to_ascii_lowercase() });
    }
    if encoding != CharEncoding::Utf8 {
        return Err(UNKNOWN_CASE_MAPPING);
    }
    let text = std::str::from_utf8(bytes).map_err(|_| INVALID_TEXT)?;

    let mut converted = String::with_capacity(text.len());
    for c in text.chars() {
        let is_caseless = c.to_lowercase().eq(std::iter::once(c)) && c.to_uppercase().eq(std::iter::once(c));
        let is_known = c.is_ascii() || matches!(c, 'À'..='Ö' | 'Ø'..='Þ' | 'à'..='ö' | 'ø'..='þ');
        if is_caseless {
            converted.push(c);
        } else if !is_known {
            return Err(UNKNOWN_CASE_MAPPING);
        } else if upper {
            converted.extend(c.to_uppercase());
        } else {
            converted.extend(c.to_lowercase());
        }
    }
    Ok(converted.into_bytes())
}
