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
        let (node, ty) = self.bind_node(tree)?;
        let ty = match (&ty, &tree.kind) {
            (OperandType::Int { .. } | OperandType::Decimal { .. } | OperandType::Double, _) => ty,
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
        Ok((node, ty))
    }

    /// Binds a binary arithmetic operation and determines the type in which the source computes it.
    pub(super) fn bind_arithmetic(
        &self,
        tree: &SyntaxNode,
        operator: ArithmeticOp,
        left: &SyntaxNode,
        right: &SyntaxNode,
    ) -> BindResult {
        let (left, left_type) = self.bind_number(left)?;
        let (right, right_type) = self.bind_number(right)?;

        let (form, ty) = match (&left_type, &right_type) {
            (OperandType::Int { unsigned: first, .. }, OperandType::Int { unsigned: second, .. }) => {
                let unsigned = *first || (*second && operator != ArithmeticOp::Remainder);
                (NumericType::Int { unsigned }, OperandType::Int { unsigned, digits: 20 })
            }
            _ if operator == ArithmeticOp::Divide => {
                return Self::fail(tree, "DIV supports integers only".to_owned());
            }
            (OperandType::Double, _) | (_, OperandType::Double) => (NumericType::Double, OperandType::Double),
            _ => decimal_arithmetic(operator, &left_type, &right_type)
                .or_else(|what| Self::fail(tree, what))?,
        };
        self.call_node(tree, Operation::Arithmetic(operator, form), vec![left, right], ty)
    }

    /// Binds `-x` as `0 - x`, except that an integer result is always signed.
    pub(super) fn bind_negation(&self, tree: &SyntaxNode, operand: &SyntaxNode) -> BindResult {
        let (node, ty) = self.bind_number(operand)?;
        let (form, ty) = match ty {
            OperandType::Int { .. } => {
                (NumericType::Int { unsigned: false }, OperandType::Int { unsigned: false, digits: 20 })
            }
            other => (numeric_type(&other), other),
        };
        let zero = Node::Literal(Scalar::Int(0));
        self.call_node(tree, Operation::Arithmetic(ArithmeticOp::Subtract, form), vec![zero, node], ty)
    }

    /// Binds the argument of FLOOR, CEIL or ROUND, and rejects a type with too many digits.
    pub(super) fn bind_rounding_operand(&self, tree: &SyntaxNode) -> BindResult {
        let (node, ty) = self.bind_number(tree)?;
        let (whole, scale) = digit_counts(&ty);
        if whole + scale > MAX_EXACT_DIGITS {
            return Self::fail(
                tree,
                format!("a number of more than {MAX_EXACT_DIGITS} digits is not supported here"),
            );
        }
        Ok((node, ty))
    }
}

/// Returns how an operation on two exact numbers is computed as a DECIMAL, and the type of its result. Fails if the
/// result may have too many digits.
fn decimal_arithmetic(
    operator: ArithmeticOp,
    left: &OperandType,
    right: &OperandType,
) -> Result<(NumericType, OperandType), String> {
    let (left_whole, left_scale) = digit_counts(left);
    let (right_whole, right_scale) = digit_counts(right);
    let is_product = operator == ArithmeticOp::Multiply;
    let whole = if is_product { left_whole + right_whole } else { left_whole.max(right_whole) + 1 };
    let scale = if is_product { left_scale + right_scale } else { left_scale.max(right_scale) };

    if whole + scale > MAX_EXACT_DIGITS || scale > MAX_SCALE {
        let what = format!("the result may have {} digits, including {scale} decimal places", whole + scale);
        return Err(format!(
            "{what}; at most {MAX_EXACT_DIGITS} digits and {MAX_SCALE} decimal places are supported"
        ));
    }

    let scales = if is_product { [left_scale, right_scale] } else { [scale; 2] };
    Ok((
        NumericType::Decimal { scales: scales.map(|scale| scale as usize) },
        OperandType::Decimal { whole, scale },
    ))
}

/// Returns the number of digits of a type before and after the decimal point.
fn digit_counts(ty: &OperandType) -> (u32, u32) {
    match ty {
        OperandType::Int { digits, .. } => (*digits, 0),
        OperandType::Decimal { whole, scale } => (*whole, *scale),
        _ => (0, 0),
    }
}

/// Returns the numeric type in which the servers compute with an operand of this type.
pub(super) fn numeric_type(ty: &OperandType) -> NumericType {
    match ty {
        OperandType::Int { unsigned, .. } => NumericType::Int { unsigned: *unsigned },
        OperandType::Decimal { scale, .. } => NumericType::Decimal { scales: [*scale as usize; 2] },
        _ => NumericType::Double,
    }
}
