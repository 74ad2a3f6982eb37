//! The types of operands, and the rules for comparing them.
use crate::model::{Column, TypeKind};

use super::number::Exact;
use super::temporal::{moment_literal, time_literal};
use super::text::Collation;

/// Numbers with at most this many digits compare the same after conversion to DOUBLE.
const SHORT: usize = 15;

/// The type of an operand.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Sort {
    /// An exact number that cannot be used in arithmetic, because the type of the result on the source is
    /// unknown.
    Exact,
    /// An integer of at most `digits` digits, or a truth value.
    Int {
        unsigned: bool,
        digits: u32,
    },
    /// A DECIMAL with its number of digits before and after the decimal point.
    Decimal {
        whole: u32,
        scale: u32,
    },
    /// FLOAT and DOUBLE.
    Double,
    Text {
        collation: Collation,
    },
    /// BINARY, VARBINARY or BLOB. A BINARY value is padded with zero bytes to this length.
    Bytes(usize),
    Date,
    /// A DATETIME with this many fractional digits.
    DateTime(u32),
    Time(u32),
    /// A TIMESTAMP column, by name. It can only be compared with NOW(), because a literal would depend on the
    /// session time zone.
    Timestamp(String),
    Now,
    Year,
    /// A string literal, which is converted to the type of the other operand.
    Literal(String),
    /// A number literal.
    Number(Exact),
    Null,
}

/// How two operands are compared.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum How {
    /// One operand is always NULL.
    Null,
    Exact,
    /// The source compares the operands as DOUBLE. They are compared exactly, which is equivalent up to 15
    /// digits.
    Short,
    Double,
    Text(Collation),
    /// Both operands are packed dates or times.
    Packed,
}

impl Sort {
    /// Returns the operand type of a column, or the reason why the column cannot be used.
    pub fn of(column: &Column) -> Result<Self, String> {
        use TypeKind::*;
        let refuse = || Err(format!("column {} of type {:?} is not supported", column.name, column.ty.kind));
        Ok(match column.ty.kind {
            TinyInt => Sort::Int { unsigned: column.ty.unsigned, digits: 3 },
            SmallInt => Sort::Int { unsigned: column.ty.unsigned, digits: 5 },
            MediumInt => Sort::Int { unsigned: column.ty.unsigned, digits: 8 },
            Int => Sort::Int { unsigned: column.ty.unsigned, digits: 10 },
            BigInt => Sort::Int { unsigned: column.ty.unsigned, digits: 20 },
            Decimal if !column.ty.unsigned => {
                let (digits, scale) = (column.ty.length.unwrap_or(10), column.ty.decimals.unwrap_or(0));
                Sort::Decimal { whole: digits.saturating_sub(scale), scale }
            }
            Bit | Decimal => Sort::Exact,
            // The servers compare FLOAT(M,D) and DOUBLE(M,D) with a tolerance.
            Float | Double if column.ty.decimals.is_some() => return refuse(),
            Float | Double => Sort::Double,
            Char | VarChar | TinyText | Text | MediumText | LongText => {
                let collation = Collation::of(column).map_err(|e| format!("column {}: {e}", column.name))?;
                Sort::Text { collation }
            }
            Enum => {
                let collation = Collation::of(column).map_err(|e| format!("column {}: {e}", column.name))?;
                Sort::Text { collation: collation.of_members() }
            }
            Binary => Sort::Bytes(column.ty.length.unwrap_or(1) as usize),
            VarBinary | TinyBlob | Blob | MediumBlob | LongBlob => Sort::Bytes(0),
            Date => Sort::Date,
            DateTime => Sort::DateTime(column.ty.length.unwrap_or(0)),
            Time => Sort::Time(column.ty.length.unwrap_or(0)),
            Year => Sort::Year,
            Timestamp => Sort::Timestamp(column.name.clone()),
            _ => return refuse(),
        })
    }

    pub fn is_number(&self) -> bool {
        self.is_exact() || *self == Sort::Double
    }

    pub fn is_exact(&self) -> bool {
        matches!(self, Sort::Exact | Sort::Int { .. } | Sort::Decimal { .. } | Sort::Number(_))
    }
}

/// A string literal after conversion to the type of the other operand.
pub(super) enum Taken {
    Exact(Exact),
    Bytes(Vec<u8>),
    Packed(i64),
}

/// Converts a string literal for comparison with an operand of type `sort`, and returns how the two are
/// compared.
pub(super) fn literal(sort: &Sort, text: &str) -> Result<(How, Taken), String> {
    let invalid = |form: &str| Err(format!("`{text}` is not {form}"));
    match sort {
        Sort::Exact | Sort::Int { .. } | Sort::Decimal { .. } | Sort::Double => {
            match Exact::parse(text.as_bytes()).filter(|n| n.digits() <= SHORT) {
                Some(n) => {
                    Ok((if *sort == Sort::Double { How::Double } else { How::Short }, Taken::Exact(n)))
                }
                None => invalid("a number with at most 15 digits"),
            }
        }
        Sort::Text { collation } => match collation.encoded(text) {
            Some(bytes) => Ok((How::Text(*collation), Taken::Bytes(bytes))),
            None => Err(format!("cannot convert `{text}` to the column's character set")),
        },
        Sort::Bytes(_) => Ok((How::Text(Collation::BINARY), Taken::Bytes(text.as_bytes().to_vec()))),
        Sort::Date => match moment_literal(text, None) {
            Some(n) => Ok((How::Packed, Taken::Packed(n))),
            None => invalid("a valid date in the format YYYY-MM-DD"),
        },
        Sort::DateTime(digits) => match moment_literal(text, Some(*digits)) {
            Some(n) => Ok((How::Packed, Taken::Packed(n))),
            None => invalid(
                "a valid DATETIME in the format YYYY-MM-DD [hh:mm:ss], with at most the column's fractional \
             digits",
            ),
        },
        Sort::Time(digits) => match time_literal(text, *digits) {
            Some(n) => Ok((How::Packed, Taken::Packed(n))),
            None => {
                invalid("a valid TIME in the format hh:mm:ss, with at most the column's fractional digits")
            }
        },
        Sort::Timestamp(name) => Err(format!("the TIMESTAMP column {name} can only be compared with NOW()")),
        Sort::Year => Err("compare a YEAR with a number, such as 2024".to_owned()),
        Sort::Literal(_) | Sort::Number(_) | Sort::Now | Sort::Null => {
            Err("a string literal can only be compared with a column".to_owned())
        }
    }
}

/// Returns how two operands are compared if neither is a string literal. Fails if they need an implicit
/// conversion.
pub(super) fn pair(a: &Sort, b: &Sort) -> Result<How, String> {
    match (a, b) {
        (Sort::Null, _) | (_, Sort::Null) => Ok(How::Null),
        (Sort::Double, other) | (other, Sort::Double) if other.is_number() => Ok(How::Double),
        (a, b) if a.is_number() && b.is_number() => Ok(How::Exact),
        (Sort::Year, Sort::Number(n)) | (Sort::Number(n), Sort::Year) => {
            let is_valid_year = (1901..=2155).any(|year| Exact::of(year) == *n);
            let reason = "a YEAR can only be compared with a year from 1901 to 2155";
            if is_valid_year { Ok(How::Exact) } else { Err(reason.to_owned()) }
        }
        (Sort::Text { collation: one, .. }, Sort::Text { collation: two, .. }) if one == two => {
            Ok(How::Text(*one))
        }
        (Sort::Bytes(_), Sort::Bytes(_)) => Ok(How::Text(Collation::BINARY)),
        (Sort::Date | Sort::DateTime(_), Sort::Date | Sort::DateTime(_)) => Ok(How::Packed),
        (Sort::Time(_), Sort::Time(_)) => Ok(How::Packed),
        (Sort::Date | Sort::DateTime(_) | Sort::Timestamp(_), Sort::Now)
        | (Sort::Now, Sort::Date | Sort::DateTime(_) | Sort::Timestamp(_)) => Ok(How::Packed),
        _ => Err("the operands have types or collations that cannot be compared without a conversion, which is not \
         supported".to_owned()),
    }
}

/// Returns whether a number keeps all its digits when converted to DOUBLE.
pub(super) fn is_short(n: &Exact) -> bool {
    n.digits() <= SHORT
}
