//! Binds function calls.
use std::cmp::Ordering;

use crate::collation::CharEncoding;

use super::arithmetic::Rounding;
use super::bind::{BindResult, Binder};
use super::bind_number::{MAX_SCALE, numeric_type};
use super::error::ExpressionError;
use super::function::{Function, TemporalPart};
use super::node::{Call, Node};
use super::operand::{ComparisonType, OperandType, comparison_type};
use super::operation::Operation;
use super::tree::{ArithmeticOp, SyntaxKind, SyntaxNode};

impl Binder<'_> {
    /// Builds the node for an operation with bound arguments and the result type `ty`.
    pub(super) fn call_node(
        &self,
        tree: &SyntaxNode,
        operation: Operation,
        arguments: Vec<Node>,
        ty: OperandType,
    ) -> BindResult {
        Ok((Node::Call(Box::new(Call { operation, arguments, part: self.source_text(tree) })), ty))
    }

    /// Binds the arguments of a function call, checks their types and determines the result type.
    pub(super) fn bind_call(&self, tree: &SyntaxNode, function: Function, list: &[SyntaxNode]) -> BindResult {
        let count = OperandType::Int { unsigned: false, digits: 10 };
        match (function, list) {
            (Function::Remainder, [a, b]) => self.bind_arithmetic(tree, ArithmeticOp::Remainder, a, b),
            (Function::Absolute, [argument]) => {
                let (node, ty) = self.bind_number(argument)?;
                self.call_node(tree, Operation::Absolute(numeric_type(&ty)), vec![node], ty)
            }
            (Function::Floor | Function::Ceiling, [argument]) => {
                let rounding = if function == Function::Floor { Rounding::Down } else { Rounding::Up };
                let (node, ty) = self.bind_rounding_operand(argument)?;
                let ty = if ty == OperandType::Double { ty } else { OperandType::Exact };
                self.call_node(tree, Operation::Rounded(rounding), vec![node], ty)
            }
            (Function::Round, [argument, rest @ ..]) => self.bind_round(tree, argument, rest.first()),
            (Function::Length, [argument]) => {
                let (node, ..) = self.bind_string(argument)?;
                self.call_node(tree, Operation::ByteLength, vec![node], count)
            }
            (Function::CharLength, [argument]) => {
                let (node, _, encoding) = self.bind_string(argument)?;
                self.call_node(tree, Operation::CharLength(encoding), vec![node], count)
            }
            (Function::Concat, list) => self.bind_concat(tree, list),
            (Function::If, [test, yes, no]) => {
                let (mut nodes, ty) = self.bind_same_type(tree, &[yes, no])?;
                nodes.insert(0, self.bind_condition(test)?);
                self.call_node(tree, Operation::If, nodes, ty)
            }
            (Function::Coalesce, list) => {
                let (nodes, ty) = self.bind_same_type(tree, &list.iter().collect::<Vec<_>>())?;
                self.call_node(tree, Operation::Coalesce, nodes, ty)
            }
            (Function::NullIf, [a, b]) => {
                let (nodes, ty) = self.bind_same_type(tree, &[a, b])?;
                let comparison =
                    comparison_type(&ty, &ty).map_err(|what| ExpressionError { at: tree.start, what })?;
                self.call_node(tree, Operation::NullIf(comparison), nodes, ty)
            }
            (Function::IsNull, [argument]) => {
                self.call_node(tree, Operation::IsNull, vec![self.bind_null_test_operand(argument)?], count)
            }
            (Function::Greatest | Function::Least, list) => {
                let (nodes, ty) = self.bind_same_type(tree, &list.iter().collect::<Vec<_>>())?;
                let comparison = match ty {
                    OperandType::Double => ComparisonType::Double,
                    ref exact if exact.is_exact() => ComparisonType::Exact,
                    _ => return Self::fail(tree, "GREATEST and LEAST support numbers only".to_owned()),
                };
                let side = if function == Function::Least { Ordering::Less } else { Ordering::Greater };
                self.call_node(tree, Operation::Extreme(side, comparison), nodes, ty)
            }
            (Function::Part(part), [argument]) => self.bind_temporal_part(tree, part, argument),
            (Function::Date, [argument]) => match self.bind_node(argument)? {
                (node, OperandType::DateTime(_)) => {
                    self.call_node(tree, Operation::Date, vec![node], OperandType::Date)
                }
                _ => Self::fail(argument, "the argument of DATE() must be a DATETIME".to_owned()),
            },
            (_, [argument, rest @ ..]) => self.bind_string_function(tree, function, argument, rest),
            (_, []) => Self::fail(tree, "an argument is missing".to_owned()),
        }
    }

    fn bind_round(
        &self,
        tree: &SyntaxNode,
        argument: &SyntaxNode,
        digits: Option<&SyntaxNode>,
    ) -> BindResult {
        let digits = digits.map_or(Ok(0), |digits| self.integer_literal(digits))?;
        let (node, ty) = self.bind_rounding_operand(argument)?;
        if !(0..=i64::from(MAX_SCALE)).contains(&digits) || ty == OperandType::Double {
            return Self::fail(
                tree,
                "ROUND supports only exact numbers and 0 to 30 decimal places".to_owned(),
            );
        }

        let operation = Operation::Rounded(Rounding::Nearest(digits as usize));
        self.call_node(tree, operation, vec![node], OperandType::Exact)
    }

    /// Binds a function such as `YEAR` or `HOUR`.
    fn bind_temporal_part(&self, tree: &SyntaxNode, part: TemporalPart, argument: &SyntaxNode) -> BindResult {
        let (node, ty) = self.bind_node(argument)?;
        let is_date_part = matches!(part, TemporalPart::Year | TemporalPart::Month | TemporalPart::Day);
        let part = match ty {
            OperandType::Date if is_date_part => part,
            OperandType::DateTime(_) => part,
            OperandType::Time(_) if part == TemporalPart::Hour => TemporalPart::HourOfTime,
            OperandType::Time(_) if !is_date_part => part,
            _ => {
                return Self::fail(
                    argument,
                    "the argument must be a DATE, DATETIME or TIME that has the requested part".to_owned(),
                );
            }
        };
        self.call_node(tree, Operation::Part(part), vec![node], OperandType::Exact)
    }

    /// Binds a function that changes the case of a string, trims it or extracts a substring.
    fn bind_string_function(
        &self,
        tree: &SyntaxNode,
        function: Function,
        argument: &SyntaxNode,
        rest: &[SyntaxNode],
    ) -> BindResult {
        let (node, ty, encoding) = self.bind_string(argument)?;
        let is_text = matches!(ty, OperandType::Text { .. });
        let numbers = rest.iter().map(|t| self.integer_literal(t)).collect::<Result<Vec<_>, _>>()?;

        let operation = match (function, numbers.as_slice()) {
            (Function::Lower | Function::Upper, []) if is_text => {
                Operation::Case { upper: function == Function::Upper, encoding }
            }
            (Function::Trim | Function::TrimLeft | Function::TrimRight, []) if is_text => Operation::Trim {
                left: function != Function::TrimRight,
                right: function != Function::TrimLeft,
            },
            (Function::Left, [length]) => Operation::Substring { encoding, from: 0, length: Some(*length) },
            (Function::Right, [length]) => Operation::Right { encoding, length: *length },
            // Positions start at 1, and position 0 yields an empty string.
            (Function::Substring, [0, ..]) => Operation::Substring { encoding, from: 0, length: Some(0) },
            (Function::Substring, [from, length @ ..]) => Operation::Substring {
                encoding,
                from: if *from > 0 { from - 1 } else { *from },
                length: length.first().copied(),
            },
            _ => {
                return Self::fail(
                    argument,
                    "the function supports text only, not binary strings".to_owned(),
                );
            }
        };

        // A substring of a BINARY value is not padded.
        let ty = if is_text { ty } else { OperandType::Bytes(0) };
        self.call_node(tree, operation, vec![node], ty)
    }

    /// Binds a string argument and returns its encoding. ENUM columns are rejected.
    fn bind_string(&self, tree: &SyntaxNode) -> Result<(Node, OperandType, CharEncoding), ExpressionError> {
        let (node, ty) = self.bind_node(tree)?;
        let encoding = match &ty {
            OperandType::Text { collation, .. } => collation.encoding(),
            OperandType::Bytes(_) => Some(CharEncoding::Bytes),
            _ => None,
        };
        let is_enum = matches!(&node, Node::Column { labels, .. } if !labels.is_empty());
        match encoding {
            Some(encoding @ (CharEncoding::Utf8 | CharEncoding::Latin1 | CharEncoding::Bytes))
                if !is_enum =>
            {
                Ok((node, ty, encoding))
            }
            _ => Self::fail(tree, "the function is not supported for this type or character set".to_owned()),
        }
    }

    /// Returns the value of an argument that must be an integer literal.
    fn integer_literal(&self, tree: &SyntaxNode) -> Result<i64, ExpressionError> {
        if let SyntaxKind::Number(text) = &tree.kind
            && text.len() <= 10
            && let Ok(number) = text.parse()
        {
            return Ok(number);
        }
        Self::fail(tree, "only an integer literal is supported here".to_owned())
    }

    fn bind_concat(&self, tree: &SyntaxNode, list: &[SyntaxNode]) -> BindResult {
        for item in list.iter().filter(|t| !matches!(t.kind, SyntaxKind::Text(_))) {
            if let (_, OperandType::Bytes(_), _) = self.bind_string(item)? {
                return Self::fail(item, "CONCAT supports text only, not binary strings".to_owned());
            }
        }
        let (nodes, ty) = self.bind_same_type(tree, &list.iter().collect::<Vec<_>>())?;
        self.call_node(tree, Operation::Concat, nodes, ty)
    }
}
