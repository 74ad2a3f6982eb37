//! Binds the arguments of functions that return one of their arguments.
use super::bind::{Binder, literal_to_scalar};
use super::bind_number::MAX_INTEGER_LITERAL_DIGITS;
use super::error::ExpressionError;
use super::node::Node;
use super::operand::{OperandType, convert_literal};
use super::tree::SyntaxNode;

impl Binder<'_> {
    /// Binds the arguments of a function such as COALESCE, and returns their common type. Fails if an
    /// argument would need an implicit conversion.
    pub(super) fn bind_same_type(
        &self,
        tree: &SyntaxNode,
        list: &[&SyntaxNode],
    ) -> Result<(Vec<Node>, OperandType), ExpressionError> {
        let bound = list.iter().map(|t| self.bind_node(t)).collect::<Result<Vec<_>, _>>()?;

        // The first argument that is not a literal decides the type, or else the first number.
        let has_own_type = |ty: &OperandType| {
            !matches!(ty, OperandType::Literal(_) | OperandType::Null | OperandType::Number(_))
        };
        let base = bound.iter().map(|(_, ty)| ty).find(|s| has_own_type(s));
        let number = bound.iter().map(|(_, ty)| ty).find(|s| matches!(s, OperandType::Number(_)));
        let Some(base) = base.or(number).cloned() else {
            return Self::fail(tree, "at least one argument must be a column or a number".to_owned());
        };

        let mut result = base.clone();
        let mut nodes = Vec::with_capacity(bound.len());
        for ((node, ty), item) in bound.into_iter().zip(list) {
            let is_enum = matches!(&node, Node::Column { labels, .. } if !labels.is_empty());
            let fits = match (&base, &ty) {
                (_, OperandType::Null) => true,
                (OperandType::Text { .. }, OperandType::Literal(text)) => {
                    let (_, converted) = convert_literal(&base, text)
                        .map_err(|what| ExpressionError { at: item.start, what })?;
                    nodes.push(Node::Literal(literal_to_scalar(converted)));
                    continue;
                }
                (OperandType::Int { unsigned: true, .. }, OperandType::Number(n)) if !n.is_negative() => {
                    result = OperandType::Exact;
                    n.scale() == 0 && n.digits() <= MAX_INTEGER_LITERAL_DIGITS
                }
                (OperandType::Int { unsigned: true, .. }, OperandType::Int { unsigned: true, .. }) => true,
                (OperandType::Int { unsigned: true, .. }, _)
                | (_, OperandType::Int { unsigned: true, .. }) => false,
                (a, b) if a.is_exact() && b.is_exact() => {
                    let is_signed_integer =
                        matches!(self.bind_number(item), Ok((_, OperandType::Int { unsigned: false, .. })));
                    if !is_signed_integer
                        || !matches!(result, OperandType::Int { .. } | OperandType::Number(_))
                    {
                        result = OperandType::Exact;
                    }
                    true
                }
                (OperandType::Text { collation: one }, OperandType::Text { collation: two }) => {
                    one == two && !is_enum
                }
                (a, b) => a == b && *a != OperandType::Year,
            };
            if !fits || matches!(ty, OperandType::Literal(_)) {
                return Self::fail(
                    item,
                    "the arguments have different types, and implicit conversion is not supported".to_owned(),
                );
            }
            nodes.push(node);
        }

        if let OperandType::Int { unsigned, .. } = result {
            result = OperandType::Int { unsigned, digits: 20 };
        } else if let OperandType::Number(_) = result {
            result = OperandType::Int { unsigned: false, digits: 20 };
        }
        Ok((nodes, result))
    }
}
