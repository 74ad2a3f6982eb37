//! Binds arithmetic expressions.
use super::arithmetic::Form;
use super::bind::{Binder, Bound};
use super::node::Node;
use super::operand::Sort;
use super::operation::Operation;
use super::scalar::Scalar;
use super::tree::{Arithmetic, Kind, Tree};

/// The maximum precision of exact arithmetic.
const MOST_DIGITS: u32 = 38;
/// The maximum scale of a DECIMAL.
pub(super) const MOST_SCALE: u32 = 30;
/// The servers may treat a longer integer literal as unsigned or as DECIMAL.
pub(super) const LONGEST_INT: usize = 18;

impl Binder<'_> {
    /// Binds an arithmetic operand. The resulting type is `Int`, `Decimal` or `Double`.
    pub(super) fn number(&self, tree: &Tree) -> Bound {
        let (node, sort) = self.node(tree)?;
        let sort = match (&sort, &tree.kind) {
            (Sort::Int { .. } | Sort::Decimal { .. } | Sort::Double, _) => sort,
            (Sort::Number(_), Kind::Bool(_)) => Sort::Int { unsigned: false, digits: 1 },
            (Sort::Number(_), Kind::Number(text)) => {
                let digits = text.trim_start_matches('-');
                match digits.split_once('.') {
                    Some((whole, scale)) => {
                        Sort::Decimal { whole: whole.len() as u32, scale: scale.len() as u32 }
                    }
                    None if digits.len() <= LONGEST_INT => {
                        Sort::Int { unsigned: false, digits: digits.len() as u32 }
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
                    self.part(tree)
                );
                return Self::fail(tree, what);
            }
        };
        Ok((node, sort))
    }

    /// Binds a binary arithmetic operation and determines the type in which the source computes it.
    pub(super) fn arithmetic(&self, tree: &Tree, what: Arithmetic, left: &Tree, right: &Tree) -> Bound {
        let ((a, one), (b, two)) = (self.number(left)?, self.number(right)?);
        let (form, sort) = match (&one, &two) {
            (Sort::Int { unsigned: first, .. }, Sort::Int { unsigned: second, .. }) => {
                let unsigned = *first || *second && what != Arithmetic::Remainder;
                (Form::Int { unsigned }, Sort::Int { unsigned, digits: 20 })
            }
            (_, _) if what == Arithmetic::Divide => {
                return Self::fail(tree, "DIV supports integers only".to_owned());
            }
            (Sort::Double, _) | (_, Sort::Double) => (Form::Double, Sort::Double),
            _ => {
                let ((whole, scale), (other_whole, other_scale)) = (widths(&one), widths(&two));
                let both = scale.max(other_scale);
                let (whole, scale, scales) = match what {
                    Arithmetic::Multiply => (whole + other_whole, scale + other_scale, [scale, other_scale]),
                    _ => (whole.max(other_whole) + 1, both, [both; 2]),
                };
                if whole + scale > MOST_DIGITS || scale > MOST_SCALE {
                    let what = format!(
                        "the result may have {} digits, including {scale} decimal places",
                        whole + scale
                    );
                    return Self::fail(
                        tree,
                        format!(
                            "{what}; at most {MOST_DIGITS} digits and {MOST_SCALE} decimal places are supported"
                        ),
                    );
                }
                (Form::Decimal { scales: scales.map(|s| s as usize) }, Sort::Decimal { whole, scale })
            }
        };
        self.made(tree, Operation::Arithmetic(what, form), vec![a, b], sort)
    }

    /// Binds `-x` as `0 - x`, except that an integer result is always signed.
    pub(super) fn minus(&self, tree: &Tree, operand: &Tree) -> Bound {
        let (node, sort) = self.number(operand)?;
        let (form, sort) = match sort {
            Sort::Int { .. } => (Form::Int { unsigned: false }, Sort::Int { unsigned: false, digits: 20 }),
            other => (form(&other), other),
        };
        let zero = Node::Literal(Scalar::Int(0));
        self.made(tree, Operation::Arithmetic(Arithmetic::Subtract, form), vec![zero, node], sort)
    }

    /// Binds the argument of FLOOR, CEIL or ROUND, and rejects a type with too many digits.
    pub(super) fn rounds(&self, tree: &Tree) -> Bound {
        let (node, sort) = self.number(tree)?;
        let (whole, scale) = widths(&sort);
        if whole + scale > MOST_DIGITS {
            return Self::fail(
                tree,
                format!("a number of more than {MOST_DIGITS} digits is not supported here"),
            );
        }
        Ok((node, sort))
    }
}

/// Returns the number of digits of a type before and after the decimal point.
fn widths(sort: &Sort) -> (u32, u32) {
    match sort {
        Sort::Int { digits, .. } => (*digits, 0),
        Sort::Decimal { whole, scale } => (*whole, *scale),
        _ => (0, 0),
    }
}

/// Returns the numeric type in which the servers compute with an operand of this type.
pub(super) fn form(sort: &Sort) -> Form {
    match sort {
        Sort::Int { unsigned, .. } => Form::Int { unsigned: *unsigned },
        Sort::Decimal { scale, .. } => Form::Decimal { scales: [*scale as usize; 2] },
        _ => Form::Double,
    }
}
