//! What a function or an operator does with the values of its arguments.
use std::cmp::Ordering;

use crate::collation::Coding;

use super::arithmetic::{Form, Rounding};
use super::function::Part;
use super::operand::How;
use super::tree::Arithmetic;

/// What is done with the arguments.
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
    /// Of a string: so many characters are left out (from the end, if negative), and at most so many taken.
    Slice {
        coding: Coding,
        from: i64,
        length: Option<i64>,
    },
    /// The last characters.
    Last {
        coding: Coding,
        length: i64,
    },
    Concat,
    If,
    /// The first that is not NULL.
    First,
    NullIf(How),
    IsNull,
    /// The one that is before (or behind) all others.
    Extreme(Ordering, How),
    Part(Part),
    Date,
}
