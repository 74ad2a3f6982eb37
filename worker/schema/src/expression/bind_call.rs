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
    /// Builds the node for an operation with bound arguments and the result type `sort`.
    pub(super) fn call_node(
        &self,
        tree: &SyntaxNode,
        operation: Operation,
        arguments: Vec<Node>,
        sort: OperandType,
    ) -> BindResult {
        Ok((Node::Call(Box::new(Call { operation, arguments, part: self.source_text(tree) })), sort))
    }

    /// Binds the arguments of a function call, checks their types and determines the result type.
    pub(super) fn bind_call(&self, tree: &SyntaxNode, function: Function, list: &[SyntaxNode]) -> BindResult {
        let count = OperandType::Int { unsigned: false, digits: 10 };
        match (function, list) {
            (Function::Remainder, [a, b]) => self.bind_arithmetic(tree, ArithmeticOp::Remainder, a, b),
            (Function::Absolute, [argument]) => {
                let (node, sort) = self.bind_number(argument)?;
                self.call_node(tree, Operation::Absolute(numeric_type(&sort)), vec![node], sort)
            }
            (Function::Floor | Function::Ceiling, [argument]) => {
                let rounding = if function == Function::Floor { Rounding::Down } else { Rounding::Up };
                let (node, sort) = self.bind_rounding_operand(argument)?;
                let sort = if sort == OperandType::Double { sort } else { OperandType::Exact };
                self.call_node(tree, Operation::Rounded(rounding), vec![node], sort)
            }
            (Function::Round, [argument, rest @ ..]) => {
                let digits = rest.first().map_or(Ok(0), |t| self.integer_literal(t))?;
                let (node, sort) = self.bind_rounding_operand(argument)?;
                match usize::try_from(digits) {
                    Ok(digits) if digits <= MAX_SCALE as usize && sort != OperandType::Double => self
                        .call_node(
                            tree,
                            Operation::Rounded(Rounding::Nearest(digits)),
                            vec![node],
                            OperandType::Exact,
                        ),
                    _ => Self::fail(
                        tree,
                        "ROUND supports only exact numbers and 0 to 30 decimal places".to_owned(),
                    ),
                }
            }
            (Function::Length, [argument]) => {
                let (node, ..) = self.bind_string(argument)?;
                self.call_node(tree, Operation::ByteLength, vec![node], count)
            }
            (Function::CharLength, [argument]) => {
                let (node, _, coding) = self.bind_string(argument)?;
                self.call_node(tree, Operation::CharLength(coding), vec![node], count)
            }
            (Function::Concat, list) => self.bind_concat(tree, list),
            (Function::If, [test, yes, no]) => {
                let (mut nodes, sort) = self.bind_same_type(tree, &[yes, no])?;
                nodes.insert(0, self.bind_condition(test)?);
                self.call_node(tree, Operation::If, nodes, sort)
            }
            (Function::Coalesce, list) => {
                let (nodes, sort) = self.bind_same_type(tree, &list.iter().collect::<Vec<_>>())?;
                self.call_node(tree, Operation::Coalesce, nodes, sort)
            }
            (Function::NullIf, [a, b]) => {
                let (nodes, sort) = self.bind_same_type(tree, &[a, b])?;
                let how =
                    comparison_type(&sort, &sort).map_err(|what| ExpressionError { at: tree.start, what })?;
                self.call_node(tree, Operation::NullIf(how), nodes, sort)
            }
            (Function::IsNull, [argument]) => {
                self.call_node(tree, Operation::IsNull, vec![self.bind_null_test_operand(argument)?], count)
            }
            (Function::Greatest | Function::Least, list) => {
                let (nodes, sort) = self.bind_same_type(tree, &list.iter().collect::<Vec<_>>())?;
                let how = match sort {
                    OperandType::Double => ComparisonType::Double,
                    ref exact if exact.is_exact() => ComparisonType::Exact,
                    _ => return Self::fail(tree, "GREATEST and LEAST support numbers only".to_owned()),
                };
                let side = if function == Function::Least { Ordering::Less } else { Ordering::Greater };
                self.call_node(tree, Operation::Extreme(side, how), nodes, sort)
            }
            (Function::Part(part), [argument]) => {
                let (node, sort) = self.bind_node(argument)?;
                let day = matches!(part, TemporalPart::Year | TemporalPart::Month | TemporalPart::Day);
                let part = match sort {
                    OperandType::Date if day => part,
                    OperandType::DateTime(_) => part,
                    OperandType::Time(_) if part == TemporalPart::Hour => TemporalPart::HourOfTime,
                    OperandType::Time(_) if !day => part,
                    _ => {
                        return Self::fail(
                            argument,
                            "the argument must be a DATE, DATETIME or TIME that has the requested part"
                                .to_owned(),
                        );
                    }
                };
                self.call_node(tree, Operation::Part(part), vec![node], OperandType::Exact)
            }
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

    /// Binds a function that changes the case of a string, trims it or extracts a substring.
    fn bind_string_function(
        &self,
        tree: &SyntaxNode,
        function: Function,
        argument: &SyntaxNode,
        rest: &[SyntaxNode],
    ) -> BindResult {
        let (node, sort, coding) = self.bind_string(argument)?;
        let text = matches!(sort, OperandType::Text { .. });
        let numbers = rest.iter().map(|t| self.integer_literal(t)).collect::<Result<Vec<_>, _>>()?;
        let what = match (function, numbers.as_slice()) {
            (Function::Lower | Function::Upper, []) if text => {
                Operation::Case { upper: function == Function::Upper, coding }
            }
            (Function::Trim | Function::TrimLeft | Function::TrimRight, []) if text => Operation::Trim {
                left: function != Function::TrimRight,
                right: function != Function::TrimLeft,
            },
            (Function::Left, [length]) => Operation::Substring { coding, from: 0, length: Some(*length) },
            (Function::Right, [length]) => Operation::Right { coding, length: *length },
            // Positions start at 1, and position 0 yields an empty string.
            (Function::Substring, [0, ..]) => Operation::Substring { coding, from: 0, length: Some(0) },
            (Function::Substring, [from, length @ ..]) => Operation::Substring {
                coding,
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
        let sort = if text { sort } else { OperandType::Bytes(0) };
        self.call_node(tree, what, vec![node], sort)
    }

    /// Binds a string argument and returns its encoding. ENUM columns are rejected.
    fn bind_string(&self, tree: &SyntaxNode) -> Result<(Node, OperandType, CharEncoding), ExpressionError> {
        let (node, sort) = self.bind_node(tree)?;
        let coding = match &sort {
            OperandType::Text { collation, .. } => collation.coding(),
            OperandType::Bytes(_) => Some(CharEncoding::Bytes),
            _ => None,
        };
        let member = matches!(&node, Node::Column { labels, .. } if !labels.is_empty());
        match coding {
            Some(coding @ (CharEncoding::Utf8 | CharEncoding::Latin1 | CharEncoding::Bytes)) if !member => {
                Ok((node, sort, coding))
            }
            _ => Self::fail(tree, "the function is not supported for this type or character set".to_owned()),
        }
    }

    /// Returns the value of an argument that must be an integer literal.
    fn integer_literal(&self, tree: &SyntaxNode) -> Result<i64, ExpressionError> {
        match &tree.kind {
            SyntaxKind::Number(text) if text.len() <= 10 => match text.parse() {
                Ok(n) => Ok(n),
                Err(_) => Self::fail(tree, "only an integer literal is supported here".to_owned()),
            },
            _ => Self::fail(tree, "only an integer literal is supported here".to_owned()),
        }
    }

    fn bind_concat(&self, tree: &SyntaxNode, list: &[SyntaxNode]) -> BindResult {
        for item in list.iter().filter(|t| !matches!(t.kind, SyntaxKind::Text(_))) {
            if let (_, OperandType::Bytes(_), _) = self.bind_string(item)? {
                return Self::fail(item, "CONCAT supports text only, not binary strings".to_owned());
            }
        }
        let (nodes, sort) = self.bind_same_type(tree, &list.iter().collect::<Vec<_>>())?;
        self.call_node(tree, Operation::Concat, nodes, sort)
    }
}
