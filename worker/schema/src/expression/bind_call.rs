//! Binds function calls.
use std::cmp::Ordering;

use crate::collation::Coding;

use super::arithmetic::Rounding;
use super::bind::{Binder, Bound};
use super::bind_number::{MOST_SCALE, form};
use super::error::ExpressionError;
use super::function::{Function, Part};
use super::node::{Call, Node};
use super::operand::{How, Sort, pair};
use super::operation::Operation;
use super::tree::{Arithmetic, Kind, Tree};

impl Binder<'_> {
    /// Builds the node for an operation with bound arguments and the result type `sort`.
    pub(super) fn made(&self, tree: &Tree, what: Operation, list: Vec<Node>, sort: Sort) -> Bound {
        Ok((Node::Call(Box::new(Call { what, list, part: self.part(tree) })), sort))
    }

    /// Binds the arguments of a function call, checks their types and determines the result type.
    pub(super) fn call(&self, tree: &Tree, function: Function, list: &[Tree]) -> Bound {
        let count = Sort::Int { unsigned: false, digits: 10 };
        match (function, list) {
            (Function::Remainder, [a, b]) => self.arithmetic(tree, Arithmetic::Remainder, a, b),
            (Function::Absolute, [argument]) => {
                let (node, sort) = self.number(argument)?;
                self.made(tree, Operation::Absolute(form(&sort)), vec![node], sort)
            }
            (Function::Floor | Function::Ceiling, [argument]) => {
                let rounding = if function == Function::Floor { Rounding::Down } else { Rounding::Up };
                let (node, sort) = self.rounds(argument)?;
                let sort = if sort == Sort::Double { sort } else { Sort::Exact };
                self.made(tree, Operation::Rounded(rounding), vec![node], sort)
            }
            (Function::Round, [argument, rest @ ..]) => {
                let digits = rest.first().map_or(Ok(0), |t| self.whole(t))?;
                let (node, sort) = self.rounds(argument)?;
                match usize::try_from(digits) {
                    Ok(digits) if digits <= MOST_SCALE as usize && sort != Sort::Double => self.made(
                        tree,
                        Operation::Rounded(Rounding::Nearest(digits)),
                        vec![node],
                        Sort::Exact,
                    ),
                    _ => Self::fail(
                        tree,
                        "ROUND supports only exact numbers and 0 to 30 decimal places".to_owned(),
                    ),
                }
            }
            (Function::Length, [argument]) => {
                let (node, ..) = self.string(argument)?;
                self.made(tree, Operation::Bytes, vec![node], count)
            }
            (Function::CharLength, [argument]) => {
                let (node, _, coding) = self.string(argument)?;
                self.made(tree, Operation::Characters(coding), vec![node], count)
            }
            (Function::Concat, list) => self.concat(tree, list),
            (Function::If, [test, yes, no]) => {
                let (mut nodes, sort) = self.alike(tree, &[yes, no])?;
                nodes.insert(0, self.truth(test)?);
                self.made(tree, Operation::If, nodes, sort)
            }
            (Function::First, list) => {
                let (nodes, sort) = self.alike(tree, &list.iter().collect::<Vec<_>>())?;
                self.made(tree, Operation::First, nodes, sort)
            }
            (Function::NullIf, [a, b]) => {
                let (nodes, sort) = self.alike(tree, &[a, b])?;
                let how = pair(&sort, &sort).map_err(|what| ExpressionError { at: tree.start, what })?;
                self.made(tree, Operation::NullIf(how), nodes, sort)
            }
            (Function::IsNull, [argument]) => {
                self.made(tree, Operation::IsNull, vec![self.any(argument)?], count)
            }
            (Function::Greatest | Function::Least, list) => {
                let (nodes, sort) = self.alike(tree, &list.iter().collect::<Vec<_>>())?;
                let how = match sort {
                    Sort::Double => How::Double,
                    ref exact if exact.is_exact() => How::Exact,
                    _ => return Self::fail(tree, "GREATEST and LEAST support numbers only".to_owned()),
                };
                let side = if function == Function::Least { Ordering::Less } else { Ordering::Greater };
                self.made(tree, Operation::Extreme(side, how), nodes, sort)
            }
            (Function::Part(part), [argument]) => {
                let (node, sort) = self.node(argument)?;
                let day = matches!(part, Part::Year | Part::Month | Part::Day);
                let part = match sort {
                    Sort::Date if day => part,
                    Sort::DateTime(_) => part,
                    Sort::Time(_) if part == Part::Hour => Part::HourOfTime,
                    Sort::Time(_) if !day => part,
                    _ => {
                        return Self::fail(
                            argument,
                            "the argument must be a DATE, DATETIME or TIME that has the requested part"
                                .to_owned(),
                        );
                    }
                };
                self.made(tree, Operation::Part(part), vec![node], Sort::Exact)
            }
            (Function::Date, [argument]) => match self.node(argument)? {
                (node, Sort::DateTime(_)) => self.made(tree, Operation::Date, vec![node], Sort::Date),
                _ => Self::fail(argument, "the argument of DATE() must be a DATETIME".to_owned()),
            },
            (_, [argument, rest @ ..]) => self.text_call(tree, function, argument, rest),
            (_, []) => Self::fail(tree, "an argument is missing".to_owned()),
        }
    }

    /// Binds a function that changes the case of a string, trims it or extracts a substring.
    fn text_call(&self, tree: &Tree, function: Function, argument: &Tree, rest: &[Tree]) -> Bound {
        let (node, sort, coding) = self.string(argument)?;
        let text = matches!(sort, Sort::Text { .. });
        let numbers = rest.iter().map(|t| self.whole(t)).collect::<Result<Vec<_>, _>>()?;
        let what = match (function, numbers.as_slice()) {
            (Function::Lower | Function::Upper, []) if text => {
                Operation::Case { upper: function == Function::Upper, coding }
            }
            (Function::Trim | Function::TrimLeft | Function::TrimRight, []) if text => Operation::Trim {
                left: function != Function::TrimRight,
                right: function != Function::TrimLeft,
            },
            (Function::Left, [length]) => Operation::Slice { coding, from: 0, length: Some(*length) },
            (Function::Right, [length]) => Operation::Last { coding, length: *length },
            // Positions start at 1, and position 0 yields an empty string.
            (Function::Substring, [0, ..]) => Operation::Slice { coding, from: 0, length: Some(0) },
            (Function::Substring, [from, length @ ..]) => Operation::Slice {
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
        let sort = if text { sort } else { Sort::Bytes(0) };
        self.made(tree, what, vec![node], sort)
    }

    /// Binds a string argument and returns its encoding. ENUM columns are rejected.
    fn string(&self, tree: &Tree) -> Result<(Node, Sort, Coding), ExpressionError> {
        let (node, sort) = self.node(tree)?;
        let coding = match &sort {
            Sort::Text { collation, .. } => collation.coding(),
            Sort::Bytes(_) => Some(Coding::Bytes),
            _ => None,
        };
        let member = matches!(&node, Node::Column { labels, .. } if !labels.is_empty());
        match coding {
            Some(coding @ (Coding::Utf8 | Coding::Latin1 | Coding::Bytes)) if !member => {
                Ok((node, sort, coding))
            }
            _ => Self::fail(tree, "the function is not supported for this type or character set".to_owned()),
        }
    }

    /// Returns the value of an argument that must be an integer literal.
    fn whole(&self, tree: &Tree) -> Result<i64, ExpressionError> {
        match &tree.kind {
            Kind::Number(text) if text.len() <= 10 => match text.parse() {
                Ok(n) => Ok(n),
                Err(_) => Self::fail(tree, "only an integer literal is supported here".to_owned()),
            },
            _ => Self::fail(tree, "only an integer literal is supported here".to_owned()),
        }
    }

    fn concat(&self, tree: &Tree, list: &[Tree]) -> Bound {
        for item in list.iter().filter(|t| !matches!(t.kind, Kind::Text(_))) {
            if let (_, Sort::Bytes(_), _) = self.string(item)? {
                return Self::fail(item, "CONCAT supports text only, not binary strings".to_owned());
            }
        }
        let (nodes, sort) = self.alike(tree, &list.iter().collect::<Vec<_>>())?;
        self.made(tree, Operation::Concat, nodes, sort)
    }
}
