//! The syntax tree of an expression, with unresolved column names.
use super::function::Function;
use super::now::Now;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ComparisonOp {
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
pub(super) enum LogicalOp {
    And,
    Or,
    Xor,
}

/// The value for which `IS` tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IsTest {
    Null,
    True,
    False,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ArithmeticOp {
    Add,
    Subtract,
    Multiply,
    /// Integer division with `DIV`.
    Divide,
    Remainder,
}

/// A subexpression and its byte range in the text.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct SyntaxNode {
    pub kind: SyntaxKind,
    pub start: usize,
    pub end: usize,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum SyntaxKind {
    Column(String),
    /// A numeric literal as written, including its sign.
    Number(String),
    Text(String),
    /// A hexadecimal or bit-value literal as written.
    Binary(String),
    Null,
    Bool(bool),
    Arithmetic(ArithmeticOp, Box<SyntaxNode>, Box<SyntaxNode>),
    Minus(Box<SyntaxNode>),
    Call(Function, Vec<SyntaxNode>),
    Now(Now),
    Compare(ComparisonOp, Box<SyntaxNode>, Box<SyntaxNode>),
    Logic(LogicalOp, Box<SyntaxNode>, Box<SyntaxNode>),
    Not(Box<SyntaxNode>),
    Is {
        what: IsTest,
        not: bool,
        of: Box<SyntaxNode>,
    },
    In {
        not: bool,
        of: Box<SyntaxNode>,
        list: Vec<SyntaxNode>,
    },
    /// `LIKE` with a literal pattern.
    Like {
        not: bool,
        of: Box<SyntaxNode>,
        pattern: String,
        escape: char,
    },
    Between {
        not: bool,
        of: Box<SyntaxNode>,
        low: Box<SyntaxNode>,
        high: Box<SyntaxNode>,
    },
}
