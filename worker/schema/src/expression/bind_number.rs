//! Binds arithmetic expressions.
use super::arithmetic::NumericType;
use super::bind::{BindResult, Binder};
use super::node::Node;
use super::operand::OperandType;
use super::operation::Operation;
use super::scalar::Scalar;
use super::tree::{ArithmeticOp, SyntaxKind, SyntaxNode};

/// The maximum precision of exact arithmetic.
const MAX_EXACT_DIGITS: u32 = 38;
/// The maximum scale of a DECIMAL.
pub(super) const MAX_SCALE: u32 = 30;
/// The servers may treat a longer integer literal as unsigned or as DECIMAL.
pub(super) const MAX_INTEGER_LITERAL_DIGITS: usize = 18;

impl Binder<'_> {
    /// Binds an arithmetic operand. The resulting type is `Int`, `Decimal` or `Double`.
    pub(super) fn bind_number(&self, tree: &SyntaxNode) -> BindResult {
        let (node, sort) = self.bind_node(tree)?;
        let sort = match (&sort, &tree.kind) {
            (OperandType::Int { .. } | OperandType::Decimal { .. } | OperandType::Double, _) => sort,
            (OperandType::Number(_), SyntaxKind::Bool(_)) => OperandType::Int { unsigned: false, digits: 1 },
            (OperandType::Number(_), SyntaxKind::Number(text)) => {
                let digits = text.trim_start_matches('-');
                match digits.split_once('.') {
                    Some((whole, scale)) => {
                        OperandType::Decimal { whole: whole.len() as u32, scale: scale.len() as u32 }
                    }
                    None if digits.len() <= MAX_INTEGER_LITERAL_DIGITS => {
                        OperandType::Int { unsigned: false, digits: digits.len() as u32 }
                    }
                    None => {
                        return Self::fail(
                            tree,
                            "the integer literal has too many digits to be used in arithmetic".to_owned(),
                        );
                    }
                }
            }
            _ => {
                let what = format!(
                    "arithmetic on `{}` is not supported: it is not numeric, or its exact type on the \
                     source is unknown",
                    self.source_text(tree)
                );
                return Self::fail(tree, what);
            }
        };
        Ok((node, sort))
    }

    /// Binds a binary arithmetic operation and determines the type in which the source computes it.
    pub(super) fn bind_arithmetic(
        &self,
        tree: &SyntaxNode,
        what: ArithmeticOp,
        left: &SyntaxNode,
        right: &SyntaxNode,
    ) -> BindResult {
        let ((a, one), (b, two)) = (self.bind_number(left)?, self.bind_number(right)?);
        let (form, sort) = match (&one, &two) {
            (OperandType::Int { unsigned: first, .. }, OperandType::Int { unsigned: second, .. }) => {
                let unsigned = *first || *second && what != ArithmeticOp::Remainder;
                (NumericType::Int { unsigned }, OperandType::Int { unsigned, digits: 20 })
            }
            (_, _) if what == ArithmeticOp::Divide => {
                return Self::fail(tree, "DIV supports integers only".to_owned());
            }
            (OperandType::Double, _) | (_, OperandType::Double) => (NumericType::Double, OperandType::Double),
            _ => {
                let ((whole, scale), (other_whole, other_scale)) = (digit_counts(&one), digit_counts(&two));
                let both = scale.max(other_scale);
                let (whole, scale, scales) = match what {
                    ArithmeticOp::Multiply => {
                        (whole + other_whole, scale + other_scale, [scale, other_scale])
                    }
                    _ => (whole.max(other_whole) + 1, both, [both; 2]),
                };
                if whole + scale > MAX_EXACT_DIGITS || scale > MAX_SCALE {
                    let what = format!(
                        "the result may have {} digits, including {scale} decimal places",
                        whole + scale
                    );
                    return Self::fail(
                        tree,
                        format!(
                            "{what}; at most {MAX_EXACT_DIGITS} digits and {MAX_SCALE} decimal places are supported"
                        ),
                    );
                }
                (
                    NumericType::Decimal { scales: scales.map(|s| s as usize) },
                    OperandType::Decimal { whole, scale },
                )
            }
        };
        self.call_node(tree, Operation::Arithmetic(what, form), vec![a, b], sort)
    }

    /// Binds `-x` as `0 - x`, except that an integer result is always signed.
    pub(super) fn bind_negation(&self, tree: &SyntaxNode, operand: &SyntaxNode) -> BindResult {
        let (node, sort) = self.bind_number(operand)?;
        let (form, sort) = match sort {
            OperandType::Int { .. } => {
                (NumericType::Int { unsigned: false }, OperandType::Int { unsigned: false, digits: 20 })
            }
            other => (numeric_type(&other), other),
        };
        let zero = Node::Literal(Scalar::Int(0));
        self.call_node(tree, Operation::Arithmetic(ArithmeticOp::Subtract, form), vec![zero, node], sort)
    }

    /// Binds the argument of FLOOR, CEIL or ROUND, and rejects a type with too many digits.
    pub(super) fn bind_rounding_operand(&self, tree: &SyntaxNode) -> BindResult {
        let (node, sort) = self.bind_number(tree)?;
        let (whole, scale) = digit_counts(&sort);
        if whole + scale > MAX_EXACT_DIGITS {
            return Self::fail(
                tree,
                format!("a number of more than {MAX_EXACT_DIGITS} digits is not supported here"),
            );
        }
        Ok((node, sort))
    }
}

/// Returns the number of digits of a type before and after the decimal point.
fn digit_counts(sort: &OperandType) -> (u32, u32) {
    match sort {
        OperandType::Int { digits, .. } => (*digits, 0),
        OperandType::Decimal { whole, scale } => (*whole, *scale),
        _ => (0, 0),
    }
}

/// Returns the numeric type in which the servers compute with an operand of this type.
pub(super) fn numeric_type(sort: &OperandType) -> NumericType {
    match sort {
        OperandType::Int { unsigned, .. } => NumericType::Int { unsigned: *unsigned },
        OperandType::Decimal { scale, .. } => NumericType::Decimal { scales: [*scale as usize; 2] },
        _ => NumericType::Double,
    }
}
