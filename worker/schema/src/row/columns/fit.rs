//! Checks whether a target column can hold every value of a source column.

use super::{
    capacity::{binary_capacity, is_charset_subset, text_fits},
    members::target_member_positions,
};
use crate::{
    charset::max_char_bytes,
    model::{Column, ColumnType, TypeKind},
    row::error::{MisfitKind, MisfitReason},
};

/// How a target column holds all values of a source column. Columns are compared before the first row is
/// written, because a truncated or altered value would go unnoticed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ColumnFit {
    /// The definitions are equivalent, so values are written unchanged.
    Same,
    /// The target's definition differs but holds every value.
    Wider,
    /// The ENUM or SET members differ: the source's member `n` is the target's member `map[n]`, counting from
    /// 0.
    Members(Vec<u16>),
}

impl ColumnFit {
    /// Returns how `target` holds every possible value of `source`, or the reason why it cannot.
    pub fn between(source: &Column, target: &Column) -> Result<ColumnFit, MisfitReason> {
        if target.is_generated() {
            // A generated column is never written, so the value of an ordinary source column would be lost.
            return if source.is_generated() {
                Ok(ColumnFit::Same)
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

        let from = &source.ty;
        let to = &target.ty;
        match (from.kind, to.kind) {
            (TypeKind::Enum, TypeKind::Enum) | (TypeKind::Set, TypeKind::Set) => fit_members(from, to),
            (a, b) if a.is_text() && b.is_text() => fit_text(source, target),
            (a, b) if a == b => fit_same_kind(from, to),
            (a, b) if a.is_integer() && b.is_integer() => fit_integers(from, to),
            (a, TypeKind::Decimal) if a.is_integer() => fit_integer_into_decimal(from, to),
            (a, b) if a.is_integer() && b.is_text() => fit_integer_into_text(from, to),
            (a, b) if a.is_integer() && b.is_float() => fit_integer_into_float(from, to),
            (TypeKind::Float, TypeKind::Double) => fit_floats(from, to),
            (TypeKind::Date, TypeKind::DateTime) => Ok(ColumnFit::Wider),
            (a, b) if a.is_binary() && b.is_binary() => fit_binary_strings(from, to),
            // MariaDB shows JSON as LONGTEXT.
            (TypeKind::LongText, TypeKind::Json) => Ok(ColumnFit::Wider),
            (TypeKind::Json, TypeKind::LongText) => {
                fit_charset(Some("utf8mb4"), target).map(|_| ColumnFit::Wider)
            }
            (TypeKind::Uuid, b) if b.is_text() && text_fits(to, 36, 36) => Ok(ColumnFit::Wider),
            (TypeKind::Inet4, b) if b.is_text() && text_fits(to, 15, 15) => Ok(ColumnFit::Wider),
            (TypeKind::Inet6, b) if b.is_text() && text_fits(to, 39, 39) => Ok(ColumnFit::Wider),
            (a, b) => Err(MisfitReason::data_type(format!(
                "{} cannot be converted to {} without loss",
                type_name(a),
                type_name(b)
            ))),
        }
    }
}

/// Checks that a size is at least as large on the target as on the source. `unit` names it in the error.
fn fit_size(unit: &str, from: u32, to: u32) -> Result<ColumnFit, MisfitReason> {
    match to.cmp(&from) {
        std::cmp::Ordering::Equal => Ok(ColumnFit::Same),
        std::cmp::Ordering::Greater => Ok(ColumnFit::Wider),
        std::cmp::Ordering::Less => Err(MisfitReason::data_type(format!(
            "the source column allows {from} {unit}, but the target column only {to}"
        ))),
    }
}

/// Checks the parameters of two types of the same kind.
fn fit_same_kind(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    use TypeKind::*;
    match from.kind {
        TinyInt | SmallInt | MediumInt | Int | BigInt => fit_integers(from, to),
        Decimal => fit_decimals(from, to),
        Float | Double => fit_floats(from, to),
        Bit => fit_size("bits", from.length.unwrap_or(1), to.length.unwrap_or(1)),
        Time | DateTime | Timestamp => {
            fit_size("digits of fractional seconds", from.length.unwrap_or(0), to.length.unwrap_or(0))
        }
        Vector => fit_size("dimensions", from.length.unwrap_or(2048), to.length.unwrap_or(2048)),
        Binary | VarBinary | TinyBlob | Blob | MediumBlob | LongBlob => fit_binary_strings(from, to),
        _ => Ok(ColumnFit::Same),
    }
}

/// Returns the minimum and maximum value of an integer type.
pub(crate) fn integer_bounds(ty: &ColumnType) -> (i128, i128) {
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
fn fit_integers(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    let (source_min, source_max) = integer_bounds(from);
    let (target_min, target_max) = integer_bounds(to);
    if source_min == target_min && source_max == target_max {
        return Ok(ColumnFit::Same);
    }
    if target_min <= source_min && source_max <= target_max {
        return Ok(ColumnFit::Wider);
    }
    Err(MisfitReason::data_type(format!(
        "the range is {} to {} on the source, but {} to {} on the target",
        source_min, source_max, target_min, target_max
    )))
}

/// Returns the number of digits of a DECIMAL before and after the decimal point.
pub(crate) fn decimal_digits(ty: &ColumnType) -> (u32, u32) {
    let scale = ty.decimals.unwrap_or(0);
    let precision = ty.length.filter(|n| *n > 0).unwrap_or(10);
    (precision.saturating_sub(scale), scale)
}

/// Checks that the DECIMAL `to` has the sign and the digits that `from` needs.
fn fit_decimals(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    if to.unsigned && !from.unsigned {
        return Err(MisfitReason::data_type("the target column is UNSIGNED"));
    }

    let (source_whole, source_fraction) = decimal_digits(from);
    let (target_whole, target_fraction) = decimal_digits(to);
    let whole = fit_size("digits before the decimal point", source_whole, target_whole)?;
    // Servers drop fractional digits without a warning, so the target needs at least as many as the source.
    let fraction = fit_size("digits after the decimal point", source_fraction, target_fraction)?;
    let same = whole == ColumnFit::Same && fraction == ColumnFit::Same;
    Ok(if same { ColumnFit::Same } else { ColumnFit::Wider })
}

fn fit_integer_into_decimal(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    let (min, max) = integer_bounds(from);
    if to.unsigned && min < 0 {
        return Err(MisfitReason::data_type("the target column is UNSIGNED"));
    }

    let needed = u32::try_from(max.to_string().len()).unwrap_or(u32::MAX);
    let (available, _) = decimal_digits(to);
    fit_size("digits before the decimal point", needed, available)?;
    Ok(ColumnFit::Wider)
}

fn fit_integer_into_text(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    let (min, max) = integer_bounds(from);
    let longest = min.to_string().len().max(max.to_string().len()) as u64;
    if text_fits(to, longest, longest * 4) {
        Ok(ColumnFit::Wider)
    } else {
        Err(MisfitReason::data_type("the target column is shorter"))
    }
}

fn fit_integer_into_float(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    let max_exact: i128 = if to.kind == TypeKind::Float { 1 << 24 } else { 1 << 53 };
    let (min, max) = integer_bounds(from);
    if to.length.is_some() || (to.unsigned && min < 0) || max > max_exact {
        return Err(MisfitReason::data_type("the target column cannot represent every integer exactly"));
    }
    Ok(ColumnFit::Wider)
}

/// Checks that the floating-point type `to` does not lose the sign or round the values of `from`.
fn fit_floats(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    if to.unsigned && !from.unsigned {
        return Err(MisfitReason::data_type("the target column is UNSIGNED"));
    }

    // FLOAT(M,D) rounds to D digits, so it fits only if the source column has the same M and D.
    let same_digits = to.length == from.length && to.decimals == from.decimals;
    if to.length.is_some() && !same_digits {
        return Err(MisfitReason::data_type(
            "the target column rounds values to a fixed number of decimal places",
        ));
    }
    let same = from.kind == to.kind && same_digits;
    Ok(if same { ColumnFit::Same } else { ColumnFit::Wider })
}

/// Checks that the binary string type `to` neither truncates nor pads the values of `from`.
fn fit_binary_strings(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    let source_size = binary_capacity(from);
    let target_size = binary_capacity(to);
    if to.kind == TypeKind::Binary && (from.kind != TypeKind::Binary || source_size != target_size) {
        return Err(MisfitReason::data_type("BINARY of a different length pads values with zero bytes"));
    }

    let fit = fit_size("bytes", source_size, target_size)?;
    Ok(if from.kind == to.kind { fit } else { ColumnFit::Wider })
}

/// Checks that a target text column keeps the characters, length and trailing spaces of the source's values.
fn fit_text(source: &Column, target: &Column) -> Result<ColumnFit, MisfitReason> {
    let from = &source.ty;
    let to = &target.ty;
    if to.kind == TypeKind::Char && from.kind != TypeKind::Char {
        return Err(MisfitReason::data_type("CHAR removes trailing spaces"));
    }
    let same_charset = fit_charset(source.charset.as_deref(), target)? == ColumnFit::Same;

    let fits = match from.kind {
        TypeKind::Char | TypeKind::VarChar => {
            let characters = u64::from(from.length.unwrap_or(1));
            let bytes = max_char_bytes(target.charset.as_deref().unwrap_or("utf8mb4"));
            text_fits(to, characters, characters * bytes)
        }
        // Only the TEXT sizes are compared. A value may need more bytes in another character set, in which case
        // strict mode rejects it.
        _ => text_size_rank(to.kind) >= text_size_rank(from.kind),
    };
    if !fits {
        return Err(MisfitReason::data_type("the target column is shorter"));
    }

    let same = same_charset && from.kind == to.kind && from.length == to.length;
    Ok(if same { ColumnFit::Same } else { ColumnFit::Wider })
}

/// Ranks the TEXT types by size. Other types have rank 0.
fn text_size_rank(kind: TypeKind) -> u8 {
    match kind {
        TypeKind::TinyText => 1,
        TypeKind::Text => 2,
        TypeKind::MediumText => 3,
        TypeKind::LongText | TypeKind::Xml => 4,
        _ => 0,
    }
}

/// Checks that the character set of `target` has every character of `from`.
fn fit_charset(from: Option<&str>, target: &Column) -> Result<ColumnFit, MisfitReason> {
    // An unspecified character set is inherited, and both tables were created from the same definition, so the two
    // character sets count as equal.
    let (Some(from), Some(to)) = (from, target.charset.as_deref()) else { return Ok(ColumnFit::Same) };
    if is_charset_subset(from, to) {
        return Ok(if from == to { ColumnFit::Same } else { ColumnFit::Wider });
    }
    Err(MisfitReason::new(
        MisfitKind::Charset,
        format!("character set {to} does not have all characters of {from}"),
    ))
}

/// Maps the source's ENUM or SET members to the target's. Fails even if a missing member is unused, because
/// the next row may use it.
fn fit_members(from: &ColumnType, to: &ColumnType) -> Result<ColumnFit, MisfitReason> {
    let mut map = Vec::with_capacity(from.labels.len());
    for (label, position) in from.labels.iter().zip(target_member_positions(from, to)) {
        let label = label.trim_end_matches(' ');
        map.push(position.ok_or_else(|| {
            MisfitReason::data_type(format!("the target column lacks the member '{label}'"))
        })?);
    }

    if map.iter().enumerate().any(|(n, to)| usize::from(*to) != n) {
        return Ok(ColumnFit::Members(map));
    }
    Ok(if from.labels.len() == to.labels.len() { ColumnFit::Same } else { ColumnFit::Wider })
}

/// Returns the upper-case name of a type for messages.
fn type_name(kind: TypeKind) -> String {
    format!("{kind:?}").to_uppercase()
}

/// Formats the type, character set and nullability of a column for messages.
pub(crate) fn describe_column_type(column: &Column) -> String {
    let ty = &column.ty;
    let mut out = type_name(ty.kind);
    match (ty.length, ty.decimals) {
        (Some(n), Some(d)) => out.push_str(&format!("({n},{d})")),
        (Some(n), None) => out.push_str(&format!("({n})")),
        _ => {}
    }
    if ty.unsigned {
        out.push_str(" UNSIGNED");
    }
    if ty.kind.has_charset()
        && let Some(charset) = &column.charset
    {
        out.push_str(&format!(" CHARACTER SET {charset}"));
    }
    if !column.nullable {
        out.push_str(" NOT NULL");
    }
    out
}

#[cfg(test)]
mod tests;
