//! The types of operands, and the rules for comparing them.
use crate::model::{Column, TypeKind};

use super::number::ExactNumber;
use super::temporal::{parse_datetime_literal, parse_time_literal};
use super::text::Collation;

/// Numbers with at most this many digits compare the same after conversion to DOUBLE.
const MAX_DOUBLE_DIGITS: usize = 15;

/// The type of an operand.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum OperandType {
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
    /// A TIMESTAMP in UTC, with this many fractional digits.
    Timestamp(u32),
    /// MariaDB's UUID, INET4 or INET6.
    Address(TypeKind),
    Now,
    Year,
    /// A string literal, which is converted to the type of the other operand.
    Literal(String),
    /// A number literal.
    Number(ExactNumber),
    Null,
}

/// How two operands are compared.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum ComparisonType {
    /// One operand is always NULL.
    Null,
    Exact,
    /// The source compares the operands as DOUBLE. They are compared exactly, which is equivalent up to 15
    /// digits.
    ExactAsDouble,
    Double,
    /// Like `Double`, but operands with less than this distance are equal.
    Within(f64),
    /// Byte strings whose order depends on the server's version.
    Unordered,
    Text(Collation),
    /// Both operands are packed dates or times.
    Packed,
}

impl OperandType {
    /// Returns the operand type of a column, or the reason why the column cannot be used.
    pub(super) fn for_column(column: &Column) -> Result<Self, String> {
        use TypeKind::*;
        let refuse = || Err(format!("column {} of type {:?} is not supported", column.name, column.ty.kind));
        Ok(match column.ty.kind {
            TinyInt => OperandType::Int { unsigned: column.ty.unsigned, digits: 3 },
            SmallInt => OperandType::Int { unsigned: column.ty.unsigned, digits: 5 },
            MediumInt => OperandType::Int { unsigned: column.ty.unsigned, digits: 8 },
            Int => OperandType::Int { unsigned: column.ty.unsigned, digits: 10 },
            BigInt => OperandType::Int { unsigned: column.ty.unsigned, digits: 20 },
            Decimal if !column.ty.unsigned => {
                let digits = column.ty.length.unwrap_or(10);
                let scale = column.ty.decimals.unwrap_or(0);
                OperandType::Decimal { whole: digits.saturating_sub(scale), scale }
            }
            Bit | Decimal => OperandType::Exact,
            // The servers compare FLOAT(M,D) and DOUBLE(M,D) with a tolerance, which is known only for a literal.
            // `bind_compared` handles that case, and every other use is rejected.
            Float | Double if column.ty.decimals.is_some() => return refuse(),
            Float | Double => OperandType::Double,
            Char | VarChar | TinyText | Text | MediumText | LongText => {
                let collation =
                    Collation::for_column(column).map_err(|e| format!("column {}: {e}", column.name))?;
                OperandType::Text { collation }
            }
            Uuid | Inet4 | Inet6 => OperandType::Address(column.ty.kind),
            Enum | Set => {
                let collation =
                    Collation::for_column(column).map_err(|e| format!("column {}: {e}", column.name))?;
                OperandType::Text { collation: collation.for_enum_labels() }
            }
            Binary => OperandType::Bytes(column.ty.length.unwrap_or(1) as usize),
            VarBinary | TinyBlob | Blob | MediumBlob | LongBlob => OperandType::Bytes(0),
            Date => OperandType::Date,
            DateTime => OperandType::DateTime(column.ty.length.unwrap_or(0)),
            Time => OperandType::Time(column.ty.length.unwrap_or(0)),
            Year => OperandType::Year,
            Timestamp => OperandType::Timestamp(column.ty.length.unwrap_or(0)),
            _ => return refuse(),
        })
    }

    pub(super) fn is_number(&self) -> bool {
        self.is_exact() || *self == OperandType::Double
    }

    pub(super) fn is_exact(&self) -> bool {
        matches!(
            self,
            OperandType::Exact
                | OperandType::Int { .. }
                | OperandType::Decimal { .. }
                | OperandType::Number(_)
        )
    }
}

/// A string literal after conversion to the type of the other operand.
pub(super) enum ConvertedLiteral {
    Exact(ExactNumber),
    Bytes(Vec<u8>),
    Packed(i64),
}

/// Converts a string literal for comparison with an operand of type `ty`, and returns how the two are
/// compared.
pub(super) fn convert_literal(
    ty: &OperandType,
    text: &str,
) -> Result<(ComparisonType, ConvertedLiteral), String> {
    let invalid = |form: &str| Err(format!("`{text}` is not {form}"));
    match ty {
        OperandType::Exact | OperandType::Int { .. } | OperandType::Decimal { .. } | OperandType::Double => {
            match ExactNumber::parse(text.as_bytes()).filter(|n| n.digits() <= MAX_DOUBLE_DIGITS) {
                Some(n) if *ty == OperandType::Double => {
                    Ok((ComparisonType::Double, ConvertedLiteral::Exact(n)))
                }
                Some(n) => Ok((ComparisonType::ExactAsDouble, ConvertedLiteral::Exact(n))),
                None => invalid("a number with at most 15 digits"),
            }
        }
        OperandType::Text { collation } => match collation.encode(text) {
            Some(bytes) => Ok((ComparisonType::Text(*collation), ConvertedLiteral::Bytes(bytes))),
            None => Err(format!("cannot convert `{text}` to the column's character set")),
        },
        OperandType::Bytes(_) => {
            Ok((ComparisonType::Text(Collation::BINARY), ConvertedLiteral::Bytes(text.as_bytes().to_vec())))
        }
        OperandType::Date => {
            match parse_datetime_literal(text.strip_suffix(" 00:00:00").unwrap_or(text), None) {
                Some(n) => Ok((ComparisonType::Packed, ConvertedLiteral::Packed(n))),
                None => invalid("a valid date in the format YYYY-MM-DD"),
            }
        }
        OperandType::DateTime(digits) | OperandType::Timestamp(digits) => {
            match parse_datetime_literal(text, Some(*digits)) {
                Some(n) => Ok((ComparisonType::Packed, ConvertedLiteral::Packed(n))),
                None => invalid(
                    "a valid DATETIME in the format YYYY-MM-DD [hh:mm:ss], with at most the column's fractional \
             digits",
                ),
            }
        }
        OperandType::Time(digits) => match parse_time_literal(text, *digits) {
            Some(n) => Ok((ComparisonType::Packed, ConvertedLiteral::Packed(n))),
            None => {
                invalid("a valid TIME in the format hh:mm:ss, with at most the column's fractional digits")
            }
        },
        OperandType::Address(kind) => match parse_address(*kind, text) {
            Some(bytes) if *kind == TypeKind::Uuid => {
                Ok((ComparisonType::Unordered, ConvertedLiteral::Bytes(bytes)))
            }
            Some(bytes) => Ok((ComparisonType::Text(Collation::BINARY), ConvertedLiteral::Bytes(bytes))),
            None => invalid(&format!("a valid {}", kind.name())),
        },
        OperandType::Year => match text.parse::<i128>() {
            Ok(year @ 1901..=2155) => {
                Ok((ComparisonType::Exact, ConvertedLiteral::Exact(ExactNumber::from_integer(year))))
            }
            _ => invalid("a year from 1901 to 2155"),
        },
        OperandType::Literal(_) | OperandType::Number(_) | OperandType::Now | OperandType::Null => {
            Err("a string literal can only be compared with a column".to_owned())
        }
    }
}

/// Returns the bytes of an IP address, or the text of a UUID in lower case.
fn parse_address(kind: TypeKind, text: &str) -> Option<Vec<u8>> {
    match kind {
        TypeKind::Inet4 => Some(text.parse::<std::net::Ipv4Addr>().ok()?.octets().to_vec()),
        TypeKind::Inet6 => Some(text.parse::<std::net::Ipv6Addr>().ok()?.octets().to_vec()),
        _ => {
            let is_valid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
                && text.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
            is_valid.then(|| text.to_ascii_lowercase().into_bytes())
        }
    }
}

/// Returns how two operands are compared if neither is a string literal. Fails if they need an implicit
/// conversion.
pub(super) fn comparison_type(a: &OperandType, b: &OperandType) -> Result<ComparisonType, String> {
    use OperandType::*;
    match (a, b) {
        (Null, _) | (_, Null) => Ok(ComparisonType::Null),
        (Double, other) | (other, Double) if other.is_number() => Ok(ComparisonType::Double),
        (a, b) if a.is_number() && b.is_number() => Ok(ComparisonType::Exact),
        (Year, Number(n)) | (Number(n), Year) => {
            let is_valid_year = (1901..=2155).any(|year| ExactNumber::from_integer(year) == *n);
            let reason = "a YEAR can only be compared with a year from 1901 to 2155";
            if is_valid_year { Ok(ComparisonType::Exact) } else { Err(reason.to_owned()) }
        }
        (Text { collation: one }, Text { collation: two }) if one == two => Ok(ComparisonType::Text(*one)),
        (Bytes(_), Bytes(_)) => Ok(ComparisonType::Text(Collation::BINARY)),
        (Date | DateTime(_), Date | DateTime(_))
        | (Time(_), Time(_))
        | (Timestamp(_), Timestamp(_))
        | (Date | DateTime(_) | Timestamp(_), Now)
        | (Now, Date | DateTime(_) | Timestamp(_)) => Ok(ComparisonType::Packed),
        _ => Err("the operands have types or collations that cannot be compared without a conversion, which is not \
         supported".to_owned()),
    }
}

/// Returns whether a number keeps all its digits when converted to DOUBLE.
pub(super) fn fits_double(n: &ExactNumber) -> bool {
    n.digits() <= MAX_DOUBLE_DIGITS
}
