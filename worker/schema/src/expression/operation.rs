//! The operations to which functions and operators are bound.
use std::cmp::Ordering;

use crate::collation::Coding;

use super::arithmetic::{Form, Rounding};
use super::function::Part;
use super::operand::How;
use super::tree::Arithmetic;

/// An operation on the values of a call's arguments.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Operation {
    Arithmetic(Arithmetic, Form),
    Absolute(Form),
    Rounded(Rounding),
    Bytes,
    Characters(Coding),
    Case {
        upper: bool,
        coding: Coding,
    },
    Trim {
        left: bool,
        right: bool,
    },
    /// At most `length` characters from the zero-based position `from`, which counts from the end if
    /// negative.
    Slice {
        coding: Coding,
        from: i64,
        length: Option<i64>,
    },
    /// The last `length` characters.
    Last {
        coding: Coding,
        length: i64,
    },
    Concat,
    If,
    /// The first argument that is not NULL.
    First,
    NullIf(How),
    IsNull,
    /// LEAST or GREATEST, depending on the ordering.
    Extreme(Ordering, How),
    Part(Part),
    Date,
}
