//! Checks whether a target column can hold every value of a source column.

use super::capacity::{charset_holds, text_fits};
use super::error::{MisfitKind, MisfitReason};
use super::members::positions;
use crate::charset::char_bytes;
use crate::model::{Column, ColumnType, TypeKind};

/// How a target column holds all values of a source column. Columns are compared before the first row is
/// written, because a truncated or altered value would go unnoticed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fit {
    /// The definitions are equivalent, so values are written unchanged.
    Same,
    /// The target's definition differs but holds every value.
    Wider,
    /// The ENUM or SET members differ: the source's member `n` is the target's member `map[n]`, counting from
    /// 0.
    Members(Vec<u16>),
}

impl Fit {
    /// Returns how `target` holds every possible value of `source`, or the reason why it cannot.
    pub fn of(source: &Column, target: &Column) -> Result<Fit, MisfitReason> {
        if target.is_generated() {
            // A generated column is never written, so the value of an ordinary source column would be lost.
            return if source.is_generated() {
                Ok(Fit::Same)
            } else {
                Err(MisfitReason::new(
                    MisfitKind::Generated,
                    "the column is generated on the target but not on the source",
                ))
            };
        }
        if source.nullable && !target.nullable {
            return Err(MisfitReason::data_type("the target column is NOT NULL"));
        }
        let (from, to) = (&source.ty, &target.ty);
        match (from.kind, to.kind) {
            (TypeKind::Enum, TypeKind::Enum) | (TypeKind::Set, TypeKind::Set) => members(from, to),
            (a, b) if a.is_text() && b.is_text() => text(source, target),
            (a, b) if a == b => same_kind(from, to),
            (a, b) if a.is_integer() && b.is_integer() => range(from, to),
            (a, TypeKind::Decimal) if a.is_integer() => integer_as_decimal(from, to),
            (a, b) if a.is_integer() && b.is_text() => integer_as_text(from, to),
            (a, b) if a.is_integer() && b.is_float() => integer_as_float(from, to),
            (TypeKind::Float, TypeKind::Double) => floats(from, to),
            (TypeKind::Date, TypeKind::DateTime) => Ok(Fit::Wider),
            (a, b) if a.is_binary() && b.is_binary() => binary(from, to),
            // MariaDB shows JSON as LONGTEXT.
            (TypeKind::LongText, TypeKind::Json) => Ok(Fit::Wider),
            (TypeKind::Json, TypeKind::LongText) => held_charset(Some("utf8mb4"), target).map(|_| Fit::Wider),
            (TypeKind::Uuid, b) if b.is_text() && text_fits(to, 36, 36) => Ok(Fit::Wider),
            (TypeKind::Inet4, b) if b.is_text() && text_fits(to, 15, 15) => Ok(Fit::Wider),
            (TypeKind::Inet6, b) if b.is_text() && text_fits(to, 39, 39) => Ok(Fit::Wider),
            (a, b) => Err(MisfitReason::data_type(format!(
                "{} cannot be converted to {} without loss",
                word(a),
                word(b)
            ))),
        }
    }
}

/// Checks that a size is at least as large on the target as on the source. `unit` names it in the error.
fn at_least(unit: &str, from: u32, to: u32) -> Result<Fit, MisfitReason> {
    match to.cmp(&from) {
        std::cmp::Ordering::Equal => Ok(Fit::Same),
        std::cmp::Ordering::Greater => Ok(Fit::Wider),
        std::cmp::Ordering::Less => Err(MisfitReason::data_type(format!(
            "the source column allows {from} {unit}, but the target column only {to}"
        ))),
    }
}

/// Checks the parameters of two types of the same kind.
fn same_kind(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    use TypeKind::*;
    match from.kind {
        TinyInt | SmallInt | MediumInt | Int | BigInt => range(from, to),
        Decimal => decimals(from, to),
        Float | Double => floats(from, to),
        Bit => at_least("bits", from.length.unwrap_or(1), to.length.unwrap_or(1)),
        Time | DateTime | Timestamp => {
            at_least("digits of fractional seconds", from.length.unwrap_or(0), to.length.unwrap_or(0))
        }
        Vector => at_least("dimensions", from.length.unwrap_or(2048), to.length.unwrap_or(2048)),
        Binary | VarBinary | TinyBlob | Blob | MediumBlob | LongBlob => binary(from, to),
        _ => Ok(Fit::Same),
    }
}

/// Returns the minimum and maximum value of an integer type.
pub(super) fn bounds(ty: &ColumnType) -> (i128, i128) {
    let bits = match ty.kind {
        TypeKind::TinyInt => 8,
        TypeKind::SmallInt => 16,
        TypeKind::MediumInt => 24,
        TypeKind::Int => 32,
        _ => 64,
    };
    if ty.unsigned { (0, (1 << bits) - 1) } else { (-(1 << (bits - 1)), (1 << (bits - 1)) - 1) }
}

/// Checks that the range of the integer type `to` includes that of `from`.
fn range(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    let (a, b) = (bounds(from), bounds(to));
    if a == b {
        return Ok(Fit::Same);
    }
    if b.0 <= a.0 && a.1 <= b.1 {
        return Ok(Fit::Wider);
    }
    Err(MisfitReason::data_type(format!(
        "the range is {} to {} on the source, but {} to {} on the target",
        a.0, a.1, b.0, b.1
    )))
}

/// Returns the number of digits of a DECIMAL before and after the decimal point.
pub(super) fn digits(ty: &ColumnType) -> (u32, u32) {
    let scale = ty.decimals.unwrap_or(0);
    (ty.length.filter(|n| *n > 0).unwrap_or(10).saturating_sub(scale), scale)
}

/// Checks that the DECIMAL `to` has the sign and the digits that `from` needs.
fn decimals(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    if to.unsigned && !from.unsigned {
        return Err(MisfitReason::data_type("the target column is UNSIGNED"));
    }
    // Servers drop fractional digits without a warning.
    let before = at_least("digits before the decimal point", digits(from).0, digits(to).0)?;
    let after = at_least("digits after the decimal point", digits(from).1, digits(to).1)?;
    Ok(if (before, after) == (Fit::Same, Fit::Same) { Fit::Same } else { Fit::Wider })
}

fn integer_as_decimal(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    let (min, max) = bounds(from);
    if to.unsigned && min < 0 {
        return Err(MisfitReason::data_type("the target column is UNSIGNED"));
    }
    let needed = u32::try_from(max.to_string().len()).unwrap_or(u32::MAX);
    at_least("digits before the decimal point", needed, digits(to).0).map(|_| Fit::Wider)
}

fn integer_as_text(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    let (min, max) = bounds(from);
    let longest = min.to_string().len().max(max.to_string().len()) as u64;
    if text_fits(to, longest, longest * 4) {
        Ok(Fit::Wider)
    } else {
        Err(MisfitReason::data_type("the target column is shorter"))
    }
}

fn integer_as_float(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    let exact: i128 = if to.kind == TypeKind::Float { 1 << 24 } else { 1 << 53 };
    let (min, max) = bounds(from);
    if to.length.is_some() || to.unsigned && min < 0 || max > exact {
        return Err(MisfitReason::data_type("the target column cannot represent every integer exactly"));
    }
    Ok(Fit::Wider)
}

/// Checks that the floating-point type `to` does not lose the sign or round the values of `from`.
fn floats(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    if to.unsigned && !from.unsigned {
        return Err(MisfitReason::data_type("the target column is UNSIGNED"));
    }
    // FLOAT(M,D) rounds to D digits.
    if to.length.is_some() && (to.length, to.decimals) != (from.length, from.decimals) {
        return Err(MisfitReason::data_type(
            "the target column rounds values to a fixed number of decimal places",
        ));
    }
    let same = from.kind == to.kind && (to.length, to.decimals) == (from.length, from.decimals);
    Ok(if same { Fit::Same } else { Fit::Wider })
}

/// Checks that the binary string type `to` neither truncates nor pads the values of `from`.
fn binary(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    use TypeKind::*;
    let size = |ty: &ColumnType| match ty.kind {
        Binary | VarBinary => ty.length.unwrap_or(1),
        TinyBlob => 255,
        Blob => 65_535,
        MediumBlob => 16_777_215,
        _ => u32::MAX,
    };
    if to.kind == Binary && (from.kind != Binary || size(from) != size(to)) {
        return Err(MisfitReason::data_type("BINARY of a different length pads values with zero bytes"));
    }
    let fit = at_least("bytes", size(from), size(to))?;
    Ok(if from.kind == to.kind { fit } else { Fit::Wider })
}

/// Checks that a target text column keeps the characters, length and trailing spaces of the source's values.
fn text(source: &Column, target: &Column) -> Result<Fit, MisfitReason> {
    let (from, to) = (&source.ty, &target.ty);
    if to.kind == TypeKind::Char && from.kind != TypeKind::Char {
        return Err(MisfitReason::data_type("CHAR removes trailing spaces"));
    }
    let converted = held_charset(source.charset.as_deref(), target)?;
    let same_charset = converted == Fit::Same;
    let fits = match from.kind {
        TypeKind::Char | TypeKind::VarChar => {
            let characters = u64::from(from.length.unwrap_or(1));
            let bytes = char_bytes(target.charset.as_deref().unwrap_or("utf8mb4"));
            text_fits(to, characters, characters * bytes)
        }
        // A value may need more bytes in another character set, in which case strict mode rejects it.
        _ => text_size(to.kind) >= text_size(from.kind),
    };
    if !fits {
        return Err(MisfitReason::data_type("the target column is shorter"));
    }
    let same = same_charset && from.kind == to.kind && from.length == to.length;
    Ok(if same { Fit::Same } else { Fit::Wider })
}

/// Ranks the TEXT types by size. Other types have rank 0.
fn text_size(kind: TypeKind) -> u8 {
    match kind {
        TypeKind::TinyText => 1,
        TypeKind::Text => 2,
        TypeKind::MediumText => 3,
        TypeKind::LongText | TypeKind::Xml => 4,
        _ => 0,
    }
}

/// Checks that the character set of `target` has every character of `from`.
fn held_charset(from: Option<&str>, target: &Column) -> Result<Fit, MisfitReason> {
    // An unspecified character set is inherited, and both tables were created from the same definition.
    let (Some(from), Some(to)) = (from, target.charset.as_deref()) else { return Ok(Fit::Same) };
    if charset_holds(from, to) {
        return Ok(if from == to { Fit::Same } else { Fit::Wider });
    }
    Err(MisfitReason::new(
        MisfitKind::Charset,
        format!("character set {to} does not have all characters of {from}"),
    ))
}

/// Maps the source's ENUM or SET members to the target's. Fails even if a missing member is unused, because
/// the next row may use it.
fn members(from: &ColumnType, to: &ColumnType) -> Result<Fit, MisfitReason> {
    let mut map = Vec::with_capacity(from.labels.len());
    for (label, position) in from.labels.iter().zip(positions(from, to)) {
        let label = label.trim_end_matches(' ');
        map.push(position.ok_or_else(|| {
            MisfitReason::data_type(format!("the target column lacks the member '{label}'"))
        })?);
    }
    if map.iter().enumerate().any(|(n, to)| usize::from(*to) != n) {
        return Ok(Fit::Members(map));
    }
    Ok(if from.labels.len() == to.labels.len() { Fit::Same } else { Fit::Wider })
}

/// Returns the upper-case name of a type for messages.
fn word(kind: TypeKind) -> String {
    format!("{kind:?}").to_uppercase()
}

/// Formats the type, character set and nullability of a column for messages.
pub(super) fn describe(column: &Column) -> String {
    let ty = &column.ty;
    let mut out = word(ty.kind);
    match (ty.length, ty.decimals) {
        (Some(n), Some(d)) => out.push_str(&format!("({n},{d})")),
        (Some(n), None) => out.push_str(&format!("({n})")),
        _ => {}
    }
    if ty.unsigned {
        out.push_str(" UNSIGNED");
    }
    if let Some(charset) = column.charset.as_ref().filter(|_| ty.kind.has_charset()) {
        out.push_str(&format!(" CHARACTER SET {charset}"));
    }
    if !column.nullable {
        out.push_str(" NOT NULL");
    }
    out
}

#[cfg(test)]
mod tests;
