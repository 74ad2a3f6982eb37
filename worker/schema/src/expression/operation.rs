//! The operations to which functions and operators are bound.
use std::cmp::Ordering;

use crate::collation::CharEncoding;

use super::arithmetic::{NumericType, Rounding};
use super::function::TemporalPart;
use super::operand::ComparisonType;
use super::tree::ArithmeticOp;

/// An operation on the values of a call's arguments.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Operation {
    Arithmetic(ArithmeticOp, NumericType),
    Absolute(NumericType),
    Rounded(Rounding),
    ByteLength,
    CharLength(CharEncoding),
    Case {
        upper: bool,
        encoding: CharEncoding,
    },
    Trim {
        left: bool,
        right: bool,
    },
    /// At most `length` characters from the zero-based position `from`, which counts from the end if
    /// negative.
    Substring {
        encoding: CharEncoding,
        from: i64,
        length: Option<i64>,
    },
    /// The last `length` characters.
    Right {
        encoding: CharEncoding,
        length: i64,
    },
    Concat,
    If,
    /// The first argument that is not NULL.
    Coalesce,
    NullIf(ComparisonType),
    IsNull,
    /// LEAST or GREATEST, depending on the ordering.
    Extreme(Ordering, ComparisonType),
    Part(TemporalPart),
    Date,
}
