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

impl SyntaxNode {
    /// Returns the name of the column if this node is one.
    pub(super) fn column_name(&self) -> Option<&str> {
        match &self.kind {
            SyntaxKind::Column(name) => Some(name),
            _ => None,
        }
    }

    /// Returns this node and all its descendants, each before its operands.
    pub(super) fn nodes(&self) -> Vec<&Self> {
        self.descend(|_| true)
    }

    /// Returns the operands of the outermost AND, OR, XOR and NOT operators.
    pub(super) fn predicates(&self) -> Vec<&Self> {
        let is_logical = |node: &Self| matches!(node.kind, SyntaxKind::Logic(..) | SyntaxKind::Not(_));
        let mut nodes = self.descend(is_logical);
        nodes.retain(|node| !is_logical(node));
        nodes
    }

    /// Returns this node, and the operands of every returned node that `enters` accepts.
    fn descend(&self, enters: impl Fn(&Self) -> bool) -> Vec<&Self> {
        let mut found = Vec::new();
        let mut pending = vec![self];
        while let Some(node) = pending.pop() {
            found.push(node);
            if enters(node) {
                pending.extend(node.operands().into_iter().rev());
            }
        }
        found
    }

    fn operands(&self) -> Vec<&Self> {
        match &self.kind {
            SyntaxKind::Column(_)
            | SyntaxKind::Number(_)
            | SyntaxKind::Text(_)
            | SyntaxKind::Binary(_)
            | SyntaxKind::Null
            | SyntaxKind::Bool(_)
            | SyntaxKind::Now(_) => Vec::new(),
            SyntaxKind::Minus(of)
            | SyntaxKind::Not(of)
            | SyntaxKind::Is { of, .. }
            | SyntaxKind::Like { of, .. } => vec![&**of],
            SyntaxKind::Arithmetic(_, left, right)
            | SyntaxKind::Compare(_, left, right)
            | SyntaxKind::Logic(_, left, right) => vec![&**left, &**right],
            SyntaxKind::Call(_, arguments) => arguments.iter().collect(),
            SyntaxKind::In { of, list, .. } => std::iter::once(&**of).chain(list).collect(),
            SyntaxKind::Between { of, low, high, .. } => vec![&**of, &**low, &**high],
        }
    }
}
