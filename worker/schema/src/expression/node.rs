//! Evaluates a bound expression for one row.
use std::cmp::Ordering;
use std::sync::Arc;

use crate::row::RowImage;

use super::error::EvaluationError;
use super::like::LikePattern;
use super::now::{Clock, Now};
use super::operand::{ComparisonType, OperandType};
use super::operation::Operation;
use super::scalar::Scalar;
use super::tree::{ComparisonOp, IsTest, LogicalOp};

/// A bound subexpression. The `part` fields hold its text for error messages.
#[derive(Debug, Clone)]
pub(super) enum Node {
    Column {
        index: usize,
        name: String,
        ty: OperandType,
        labels: Vec<String>,
    },
    Literal(Scalar<'static>),
    Now {
        now: Now,
        clock: Arc<Clock>,
        /// Whether the time is in UTC, because it is compared with a TIMESTAMP.
        utc: bool,
    },
    Call(Box<Call>),
    Compare {
        op: ComparisonOp,
        comparison: ComparisonType,
        sides: Box<[Node; 2]>,
        part: String,
    },
    /// `IN` with a list of literals.
    In {
        of: Box<Node>,
        list: Vec<(ComparisonType, Scalar<'static>)>,
        part: String,
    },
    Like {
        of: Box<Node>,
        pattern: LikePattern,
        part: String,
    },
    Logic(LogicalOp, Box<[Node; 2]>),
    Not(Box<Node>),
    Is {
        what: IsTest,
        not: bool,
        of: Box<Node>,
    },
}

/// A call with its arguments.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub operation: Operation,
    pub arguments: Vec<Node>,
    pub part: String,
}

impl Node {
    pub(super) fn evaluate<'v>(&'v self, row: RowImage<'_, 'v>) -> Result<Scalar<'v>, EvaluationError> {
        match self {
            Node::Column { index, name, ty, labels } => {
                let inexact = |why| EvaluationError { part: name.clone(), why };
                match row.get(*index).and_then(Option::as_ref) {
                    None => Err(inexact(
                        "the row image lacks the column; set binlog_row_image=FULL on the source",
                    )),
                    // The column is only tested for NULL.
                    Some(value) if *ty == OperandType::Null => Ok(match value {
                        dm_binlog::Value::Null => Scalar::Null,
                        _ => Scalar::Int(1),
                    }),
                    Some(value) => Scalar::from_value(ty, labels, value).map_err(inexact),
                }
            }
            Node::Literal(scalar) => Ok(scalar.clone()),
            Node::Now { now, clock, utc } => Ok(Scalar::Packed(now.evaluate(clock, *utc))),
            Node::Call(call) => call.evaluate(row),
            _ => Ok(match self.evaluate_condition(row)? {
                None => Scalar::Null,
                Some(value) => Scalar::Int(value.into()),
            }),
        }
    }

    /// Evaluates the node as a condition. `None` stands for NULL.
    pub(super) fn evaluate_condition(&self, row: RowImage<'_, '_>) -> Result<Option<bool>, EvaluationError> {
        match self {
            Node::Column { .. } | Node::Literal(_) | Node::Now { .. } | Node::Call(_) => {
                let value = self.evaluate(row)?;
                value.to_bool().map_err(|why| EvaluationError { part: "a value".to_owned(), why })
            }
            Node::Compare { op, comparison, sides, part } => {
                let a = sides[0].evaluate(row)?;
                let b = sides[1].evaluate(row)?;
                compare(*op, *comparison, &a, &b).map_err(|why| EvaluationError { part: part.clone(), why })
            }
            Node::In { of, list, part } => {
                let value = of.evaluate(row)?;
                let mut result = Some(false);
                for (comparison, literal) in list {
                    match compare(ComparisonOp::Equal, *comparison, &value, literal) {
                        Ok(Some(true)) => return Ok(Some(true)),
                        Ok(Some(false)) => {}
                        Ok(None) => result = None,
                        Err(why) => return Err(EvaluationError { part: part.clone(), why }),
                    }
                }
                Ok(result)
            }
            Node::Like { of, pattern, part } => match of.evaluate(row)? {
                Scalar::Null => Ok(None),
                Scalar::Bytes(bytes) => {
                    let found = pattern.matches(&bytes);
                    found.map(Some).map_err(|why| EvaluationError { part: part.clone(), why })
                }
                _ => Err(EvaluationError { part: part.clone(), why: "the value is not a string" }),
            },
            Node::Logic(logic, sides) => evaluate_logic(*logic, &sides[0], &sides[1], row),
            Node::Not(of) => Ok(of.evaluate_condition(row)?.map(|v| !v)),
            Node::Is { what, not, of } => {
                let is = match what {
                    IsTest::Null => of.evaluate(row)? == Scalar::Null,
                    IsTest::True => of.evaluate_condition(row)? == Some(true),
                    IsTest::False => of.evaluate_condition(row)? == Some(false),
                };
                Ok(Some(is != *not))
            }
        }
    }
}

/// Applies a comparison operator to two values. `None` stands for NULL.
fn compare(
    op: ComparisonOp,
    comparison: ComparisonType,
    a: &Scalar<'_>,
    b: &Scalar<'_>,
) -> Result<Option<bool>, &'static str> {
    if *a == Scalar::Null || *b == Scalar::Null {
        return Ok((op == ComparisonOp::NullSafe).then_some(a == b));
    }
    Ok(Some(match op {
        ComparisonOp::Equal | ComparisonOp::NullSafe => a.equal(b, comparison)?,
        ComparisonOp::NotEqual => !a.equal(b, comparison)?,
        ComparisonOp::Less => a.order(b, comparison)? == Ordering::Less,
        ComparisonOp::LessEqual => a.order(b, comparison)? != Ordering::Greater,
        ComparisonOp::Greater => a.order(b, comparison)? == Ordering::Greater,
        ComparisonOp::GreaterEqual => a.order(b, comparison)? != Ordering::Less,
    }))
}

/// Evaluates AND, OR or XOR. If one operand determines the result, an error in the other is ignored.
fn evaluate_logic(
    logic: LogicalOp,
    left: &Node,
    right: &Node,
    row: RowImage<'_, '_>,
) -> Result<Option<bool>, EvaluationError> {
    let decisive_value = match logic {
        LogicalOp::And => Some(false),
        LogicalOp::Or => Some(true),
        LogicalOp::Xor => None,
    };
    let a = left.evaluate_condition(row);
    let b = right.evaluate_condition(row);
    if logic != LogicalOp::Xor && (a == Ok(decisive_value) || b == Ok(decisive_value)) {
        return Ok(decisive_value);
    }

    Ok(match (logic, a?, b?) {
        (_, None, _) | (_, _, None) => None,
        (LogicalOp::And, Some(a), Some(b)) => Some(a && b),
        (LogicalOp::Or, Some(a), Some(b)) => Some(a || b),
        (LogicalOp::Xor, Some(a), Some(b)) => Some(a != b),
    })
}
