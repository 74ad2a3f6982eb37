//! The syntax tree of an expression, with unresolved column names.
use super::function::Function;
use super::now::Now;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    Equal,
    NotEqual,
    Less,
    LessEqual,
    Greater,
    GreaterEqual,
    /// `<=>`
    NullSafe,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Logic {
    And,
    Or,
    Xor,
}

/// The value for which `IS` tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Is {
    Null,
    True,
    False,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    /// Integer division with `DIV`.
    Divide,
    Remainder,
}

/// A subexpression and its byte range in the text.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Tree {
    pub kind: Kind,
    pub start: usize,
    pub end: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Kind {
    Column(String),
    /// A numeric literal as written, including its sign.
    Number(String),
    Text(String),
    Null,
    Bool(bool),
    Arithmetic(Arithmetic, Box<Tree>, Box<Tree>),
    Minus(Box<Tree>),
    Call(Function, Vec<Tree>),
    Now(Now),
    Compare(Op, Box<Tree>, Box<Tree>),
    Logic(Logic, Box<Tree>, Box<Tree>),
    Not(Box<Tree>),
    Is {
        what: Is,
        not: bool,
        of: Box<Tree>,
    },
    In {
        not: bool,
        of: Box<Tree>,
        list: Vec<Tree>,
    },
    /// `LIKE` with a literal pattern.
    Like {
        not: bool,
        of: Box<Tree>,
        pattern: String,
        escape: char,
    },
    Between {
        not: bool,
        of: Box<Tree>,
        low: Box<Tree>,
        high: Box<Tree>,
    },
}
