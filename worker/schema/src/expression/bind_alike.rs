//! Binds the arguments of functions that return one of their arguments.
use super::bind::{Binder, scalar};
use super::bind_number::LONGEST_INT;
use super::error::ExpressionError;
use super::node::Node;
use super::operand::{Sort, literal};
use super::tree::Tree;

impl Binder<'_> {
    /// Binds the arguments of a function such as COALESCE, and returns their common type. Fails if an
    /// argument would need an implicit conversion.
    pub(super) fn alike(&self, tree: &Tree, list: &[&Tree]) -> Result<(Vec<Node>, Sort), ExpressionError> {
        let bound = list.iter().map(|t| self.node(t)).collect::<Result<Vec<_>, _>>()?;
        let has_own_type = |sort: &Sort| !matches!(sort, Sort::Literal(_) | Sort::Null | Sort::Number(_));
        let base = bound.iter().map(|(_, sort)| sort).find(|s| has_own_type(s));
        let number = bound.iter().map(|(_, sort)| sort).find(|s| matches!(s, Sort::Number(_)));
        let Some(base) = base.or(number).cloned() else {
            return Self::fail(tree, "at least one argument must be a column or a number".to_owned());
        };
        let mut result = base.clone();
        let mut nodes = Vec::with_capacity(bound.len());
        for ((node, sort), item) in bound.into_iter().zip(list) {
            let is_enum = matches!(&node, Node::Column { labels, .. } if !labels.is_empty());
            let fits = match (&base, &sort) {
                (_, Sort::Null) => true,
                (Sort::Text { .. }, Sort::Literal(text)) => {
                    let (_, converted) =
                        literal(&base, text).map_err(|what| ExpressionError { at: item.start, what })?;
                    nodes.push(Node::Literal(scalar(converted)));
                    continue;
                }
                (Sort::Int { unsigned: true, .. }, Sort::Number(n)) if !n.is_negative() => {
                    result = Sort::Exact;
                    n.scale() == 0 && n.digits() <= LONGEST_INT
                }
                (Sort::Int { unsigned: true, .. }, Sort::Int { unsigned: true, .. }) => true,
                (Sort::Int { unsigned: true, .. }, _) | (_, Sort::Int { unsigned: true, .. }) => false,
                (a, b) if a.is_exact() && b.is_exact() => {
                    let ints = matches!(self.number(item), Ok((_, Sort::Int { unsigned: false, .. })));
                    if !(ints && matches!(result, Sort::Int { .. } | Sort::Number(_))) {
                        result = Sort::Exact;
                    }
                    true
                }
                (Sort::Text { collation: one }, Sort::Text { collation: two }) => one == two && !is_enum,
                (a, b) => a == b && *a != Sort::Year,
            };
            if !fits || matches!(sort, Sort::Literal(_)) {
                return Self::fail(
                    item,
                    "the arguments have different types, and implicit conversion is not supported".to_owned(),
                );
            }
            nodes.push(node);
        }
        if let Sort::Int { unsigned, .. } = result {
            result = Sort::Int { unsigned, digits: 20 };
        } else if let Sort::Number(_) = result {
            result = Sort::Int { unsigned: false, digits: 20 };
        }
        Ok((nodes, result))
    }
}
