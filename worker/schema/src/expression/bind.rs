//! Binds a parsed expression to the columns of a table and checks its types.
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use crate::model::TableModel;
use crate::row::RowImage;

use super::error::{EvaluationError, ExpressionError};
use super::like::LikePattern;
use super::node::Node;
use super::now::Clock;
use super::number::ExactNumber;
use super::operand::{ComparisonType, ConvertedLiteral, OperandType, comparison_type, convert_literal};
use super::operation::Operation;
use super::scalar::Scalar;
use super::tree::{ComparisonOp, IsTest, LogicalOp, SyntaxKind, SyntaxNode};

/// An expression that can be evaluated for the rows of one table.
#[derive(Debug, Clone)]
pub struct BoundExpression {
    root: Node,
    clock: Arc<Clock>,
    uses_now: bool,
    /// The byte ranges of the calls that use the current local time.
    local_time_calls: Vec<Range<usize>>,
    timestamp_literals: Vec<TimestampLiteral>,
}

/// A literal that an expression compares with a TIMESTAMP column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimestampLiteral {
    /// The literal's bytes in the text of the expression.
    pub range: Range<usize>,
    /// The date and time, without an offset.
    pub time: String,
    /// Whether the literal had an offset, with which `time` has been converted. Otherwise `time` is a local time.
    pub is_utc: bool,
}

impl BoundExpression {
    pub(super) fn new(text: &str, tree: &SyntaxNode, table: &TableModel) -> Result<Self, ExpressionError> {
        let binder = Binder {
            text,
            table,
            clock: Arc::default(),
            local_time_calls: RefCell::default(),
            timestamp_literals: RefCell::default(),
        };

        if matches!(
            tree.kind,
            SyntaxKind::Column(_) | SyntaxKind::Number(_) | SyntaxKind::Text(_) | SyntaxKind::Null
        ) {
            let what = "the expression is not a condition; compare the value with a literal".to_owned();
            return Err(ExpressionError { at: tree.start, what });
        }

        let root = binder.bind_condition(tree)?;
        // Every `NOW()` node holds a reference to the clock, so a second reference means that there is such a node.
        let uses_now = Arc::strong_count(&binder.clock) > 1;
        Ok(Self {
            root,
            clock: binder.clock,
            uses_now,
            local_time_calls: binder.local_time_calls.into_inner(),
            timestamp_literals: binder.timestamp_literals.into_inner(),
        })
    }

    /// Returns whether the expression uses `NOW()`. If so, call [`Self::set_now`] before each row change.
    pub fn uses_now(&self) -> bool {
        self.uses_now
    }

    /// Sets `NOW()` for the next row change, from a Unix timestamp and the offset of local time from UTC in
    /// seconds.
    pub fn set_now(&self, utc: i64, utc_offset: i64) {
        self.clock.set(utc, utc_offset);
    }

    /// Returns the byte ranges of the calls that use the current local time, in order.
    pub fn local_times(&self) -> &[Range<usize>] {
        &self.local_time_calls
    }

    /// Returns the literals that are compared with a TIMESTAMP column. The expression
    /// takes them as UTC, so the caller must first convert those of another time zone.
    pub fn timestamp_literals(&self) -> &[TimestampLiteral] {
        &self.timestamp_literals
    }

    /// Returns whether the expression is true for a row. NULL is not true.
    ///
    /// # Errors
    /// Fails if a subexpression cannot be evaluated exactly as on the source.
    pub fn is_true(&self, row: RowImage<'_, '_>) -> Result<bool, EvaluationError> {
        Ok(self.evaluate(row)? == Some(true))
    }

    /// Evaluates the condition for a row. `None` stands for NULL.
    ///
    /// # Errors
    /// Fails if a subexpression cannot be evaluated exactly as on the source.
    pub fn evaluate(&self, row: RowImage<'_, '_>) -> Result<Option<bool>, EvaluationError> {
        self.root.evaluate_condition(row)
    }
}

/// A bound subexpression and its type.
pub(super) type BindResult = Result<(Node, OperandType), ExpressionError>;

/// Converts a syntax tree to nodes that can be evaluated for the rows of `table`.
pub(super) struct Binder<'a> {
    text: &'a str,
    pub(super) table: &'a TableModel,
    pub(super) timestamp_literals: RefCell<Vec<TimestampLiteral>>,
    clock: Arc<Clock>,
    local_time_calls: RefCell<Vec<Range<usize>>>,
}

impl Binder<'_> {
    pub(super) fn source_text(&self, tree: &SyntaxNode) -> String {
        self.text.get(tree.start..tree.end).unwrap_or(self.text).to_owned()
    }

    pub(super) fn fail<T>(tree: &SyntaxNode, what: String) -> Result<T, ExpressionError> {
        Err(ExpressionError { at: tree.start, what })
    }

    /// Binds a subexpression that is used as a condition. It must be numeric or NULL.
    pub(super) fn bind_condition(&self, tree: &SyntaxNode) -> Result<Node, ExpressionError> {
        match self.bind_node(tree)? {
            (node, ty) if ty.is_number() || ty == OperandType::Null => Ok(node),
            _ => Self::fail(
                tree,
                format!("`{}` is not a condition; compare it with a value", self.source_text(tree)),
            ),
        }
    }

    /// Resolves the columns of a subexpression and determines its type.
    pub(super) fn bind_node(&self, tree: &SyntaxNode) -> Result<(Node, OperandType), ExpressionError> {
        let truth = |node| Ok((node, OperandType::Int { unsigned: false, digits: 1 }));
        match &tree.kind {
            SyntaxKind::Column(name) => self.bind_column(tree, name),
            SyntaxKind::Number(text) => match ExactNumber::parse(text.as_bytes()) {
                Some(n) => Ok((Node::Literal(Scalar::Exact(n.clone())), OperandType::Number(n))),
                None => Self::fail(
                    tree,
                    format!("the number {text} is not supported; write it in plain decimal notation"),
                ),
            },
            // The value of a string literal depends on the type of the other operand, so the node is only a
            // placeholder, and the type carries the text.
            SyntaxKind::Text(text) => Ok((Node::Literal(Scalar::Null), OperandType::Literal(text.clone()))),
            SyntaxKind::Binary(text) => {
                Self::fail(tree, format!("`{text}` can only be compared with a column"))
            }
            SyntaxKind::Arithmetic(what, left, right) => self.bind_arithmetic(tree, *what, left, right),
            SyntaxKind::Minus(of) => self.bind_negation(tree, of),
            SyntaxKind::Call(function, list) => self.bind_call(tree, *function, list),
            SyntaxKind::Now(now) => {
                Ok((Node::Now { now: now.clone(), clock: self.clock.clone(), utc: false }, OperandType::Now))
            }
            SyntaxKind::Null => Ok((Node::Literal(Scalar::Null), OperandType::Null)),
            SyntaxKind::Bool(value) => Ok((
                Node::Literal(Scalar::Int((*value).into())),
                OperandType::Number(ExactNumber::from_integer((*value).into())),
            )),
            SyntaxKind::Compare(op, left, right) => {
                let bound_left = self.bind_compared(left, right)?;
                let bound_right = self.bind_compared(right, left)?;
                let mut node = self.bind_comparison(tree, *op, bound_left, bound_right)?;
                let tolerance = self.tolerance(left, right).or_else(|| self.tolerance(right, left));
                if let (Node::Compare { comparison, .. }, Some(tolerance)) = (&mut node, tolerance) {
                    *comparison = ComparisonType::Within(tolerance);
                }
                truth(node)
            }
            SyntaxKind::Logic(logic, left, right) => truth(Node::Logic(
                *logic,
                Box::new([self.bind_condition(left)?, self.bind_condition(right)?]),
            )),
            SyntaxKind::Not(of) => truth(Node::Not(Box::new(self.bind_condition(of)?))),
            SyntaxKind::Is { what: IsTest::Null, not, of } => truth(Node::Is {
                what: IsTest::Null,
                not: *not,
                of: Box::new(self.bind_null_test_operand(of)?),
            }),
            SyntaxKind::Is { what, not, of } => {
                truth(Node::Is { what: *what, not: *not, of: Box::new(self.bind_condition(of)?) })
            }
            SyntaxKind::In { not, of, list } => truth(negate_if(*not, self.bind_in(tree, of, list)?)),
            SyntaxKind::Like { not, of, pattern, escape } => {
                truth(negate_if(*not, self.bind_like(tree, of, pattern, *escape)?))
            }
            SyntaxKind::Between { not, of, low, high } => {
                truth(negate_if(*not, self.bind_between(tree, of, low, high)?))
            }
        }
    }

    /// Binds `operand IN (list)`.
    fn bind_in(
        &self,
        tree: &SyntaxNode,
        operand: &SyntaxNode,
        list: &[SyntaxNode],
    ) -> Result<Node, ExpressionError> {
        let (node, ty) = self.bind_list_operand(operand, list.iter())?;

        let mut literals = Vec::with_capacity(list.len());
        for item in list {
            let fail = |what| ExpressionError { at: item.start, what };
            let (comparison, literal) = match self.bind_compared(item, operand)? {
                (_, OperandType::Literal(_)) if !accepts_string_literal(&node, &ty) => {
                    return Self::fail(
                        item,
                        "a string literal can only be compared with a column".to_owned(),
                    );
                }
                (_, OperandType::Literal(text)) => {
                    let (comparison, converted) = convert_literal(&ty, &text).map_err(fail)?;
                    (comparison, literal_to_scalar(converted))
                }
                (Node::Literal(number), item_type) => {
                    (comparison_type(&ty, &item_type).map_err(fail)?, number)
                }
                _ => return Self::fail(item, "IN and BETWEEN support only literals".to_owned()),
            };

            // The servers parse IN with one value as `=`, so the tolerance of `=` applies to it.
            let tolerance = if list.len() == 1 { self.tolerance(operand, item) } else { None };
            literals.push((tolerance.map_or(comparison, ComparisonType::Within), literal));
        }
        Ok(Node::In { of: Box::new(node), list: literals, part: self.source_text(tree) })
    }

    /// Binds `operand LIKE pattern ESCAPE escape`.
    fn bind_like(
        &self,
        tree: &SyntaxNode,
        operand: &SyntaxNode,
        pattern: &str,
        escape: char,
    ) -> Result<Node, ExpressionError> {
        let (node, ty) = self.bind_node(operand)?;
        if !matches!(operand.kind, SyntaxKind::Column(_) | SyntaxKind::Call(..)) {
            return Self::fail(
                operand,
                "the left side of LIKE must be a column or a function call".to_owned(),
            );
        }
        if !matches!(ty, OperandType::Text { .. } | OperandType::Bytes(_)) {
            return Self::fail(operand, "the left side of LIKE must be a string".to_owned());
        }

        let fail = |what| ExpressionError { at: tree.start, what };
        let (ComparisonType::Text(collation), _) = convert_literal(&ty, pattern).map_err(fail)? else {
            return Self::fail(operand, "the left side of LIKE must be a string".to_owned());
        };
        let pattern = LikePattern::new(pattern, escape, collation).map_err(fail)?;
        Ok(Node::Like { of: Box::new(node), pattern, part: self.source_text(tree) })
    }

    /// Binds `operand BETWEEN low AND high` as two comparisons.
    fn bind_between(
        &self,
        tree: &SyntaxNode,
        operand: &SyntaxNode,
        low: &SyntaxNode,
        high: &SyntaxNode,
    ) -> Result<Node, ExpressionError> {
        let value = self.bind_list_operand(operand, [low, high].into_iter())?;
        let low = self.bind_compared(low, operand)?;
        let high = self.bind_compared(high, operand)?;

        let at_least = self.bind_comparison(tree, ComparisonOp::GreaterEqual, value.clone(), low)?;
        let at_most = self.bind_comparison(tree, ComparisonOp::LessEqual, value, high)?;
        Ok(Node::Logic(LogicalOp::And, Box::new([at_least, at_most])))
    }

    fn bind_column(&self, tree: &SyntaxNode, name: &str) -> Result<(Node, OperandType), ExpressionError> {
        let Some(index) = self.table.column_index(name) else {
            return Self::fail(tree, format!("{} has no column `{name}`", self.table.name));
        };
        let column = &self.table.columns[index];
        match OperandType::for_column(column) {
            Ok(ty) => {
                let labels = column.ty.labels.clone();
                Ok((Node::Column { index, name: column.name.clone(), ty: ty.clone(), labels }, ty))
            }
            Err(what) => Self::fail(tree, what),
        }
    }

    /// Binds the operand of a NULL test, which may be a column of any type.
    pub(super) fn bind_null_test_operand(&self, tree: &SyntaxNode) -> Result<Node, ExpressionError> {
        match &tree.kind {
            SyntaxKind::Column(name) => match self.table.column_index(name) {
                Some(index) => {
                    let name = self.table.columns[index].name.clone();
                    Ok(Node::Column { index, name, ty: OperandType::Null, labels: Vec::new() })
                }
                None => Self::fail(tree, format!("{} has no column `{name}`", self.table.name)),
            },
            SyntaxKind::Text(_) => Self::fail(tree, "a literal is never NULL".to_owned()),
            _ => self.bind_node(tree).map(|(node, _)| node),
        }
    }

    /// Binds the left side of IN or BETWEEN, and checks that `list` has only string literals or only numeric
    /// literals. The servers choose one comparison type for the entire list, which is otherwise uncertain.
    fn bind_list_operand<'t>(
        &self,
        of: &SyntaxNode,
        list: impl Iterator<Item = &'t SyntaxNode>,
    ) -> Result<(Node, OperandType), ExpressionError> {
        if !matches!(of.kind, SyntaxKind::Column(_) | SyntaxKind::Call(..) | SyntaxKind::Arithmetic(..)) {
            return Self::fail(
                of,
                "the left side of IN or BETWEEN must be a column or a computed value".to_owned(),
            );
        }

        let mut has_texts = None;
        let mut sample = of;
        for item in list {
            let is_text = match item.kind {
                SyntaxKind::Null => continue,
                SyntaxKind::Number(_) | SyntaxKind::Bool(_) | SyntaxKind::Binary(_) => false,
                SyntaxKind::Text(_) => true,
                _ => return Self::fail(item, "IN and BETWEEN support only literals".to_owned()),
            };
            sample = item;
            if *has_texts.get_or_insert(is_text) != is_text {
                return Self::fail(item, "strings and numbers cannot be mixed in IN or BETWEEN".to_owned());
            }
        }
        self.bind_compared(of, sample)
    }

    /// Makes a `NOW()` node use UTC if it is compared with a TIMESTAMP. Otherwise the node uses local time
    /// and is recorded in `local_time_calls`. Other nodes are returned unchanged. Fails for `CURDATE()` with
    /// a TIMESTAMP.
    fn choose_now_time_zone(&self, node: Node, with_timestamp: bool) -> Result<Node, String> {
        let Node::Now { now, clock, .. } = node else { return Ok(node) };
        if with_timestamp && now.date_only {
            return Err("a TIMESTAMP can be compared with NOW(), but not with CURDATE()".to_owned());
        }
        if !with_timestamp {
            self.local_time_calls.borrow_mut().push(now.start..now.end);
        }
        Ok(Node::Now { now, clock, utc: with_timestamp })
    }

    /// Builds a comparison of two bound operands. A string literal is converted to the type of the other
    /// operand.
    fn bind_comparison(
        &self,
        tree: &SyntaxNode,
        op: ComparisonOp,
        left: (Node, OperandType),
        right: (Node, OperandType),
    ) -> Result<Node, ExpressionError> {
        let fail = |what| ExpressionError { at: tree.start, what };
        let (comparison, sides) = match (left, right) {
            ((a, ty), (_, OperandType::Literal(text))) if accepts_string_literal(&a, &ty) => {
                let (comparison, converted) = convert_literal(&ty, &text).map_err(fail)?;
                (comparison, [a, Node::Literal(literal_to_scalar(converted))])
            }
            ((_, OperandType::Literal(text)), (b, ty)) if accepts_string_literal(&b, &ty) => {
                let (comparison, converted) = convert_literal(&ty, &text).map_err(fail)?;
                (comparison, [Node::Literal(literal_to_scalar(converted)), b])
            }
            ((_, OperandType::Literal(_)), _) | (_, (_, OperandType::Literal(_))) => {
                return Err(fail("a string literal can only be compared with a column".to_owned()));
            }
            ((a, one), (b, two)) => {
                let comparison = comparison_type(&one, &two).map_err(fail)?;
                let utc = [&one, &two].iter().any(|ty| matches!(ty, OperandType::Timestamp(_)));
                let a = self.choose_now_time_zone(a, utc).map_err(fail)?;
                let b = self.choose_now_time_zone(b, utc).map_err(fail)?;
                (comparison, [a, b])
            }
        };
        Ok(Node::Compare { op, comparison, sides: Box::new(sides), part: self.source_text(tree) })
    }
}

pub(super) fn literal_to_scalar(converted: ConvertedLiteral) -> Scalar<'static> {
    match converted {
        ConvertedLiteral::Exact(n) => Scalar::Exact(n),
        ConvertedLiteral::Bytes(bytes) => Scalar::Bytes(bytes.into()),
        ConvertedLiteral::Packed(n) => Scalar::Packed(n),
    }
}

/// Returns whether an operand can be compared with a string literal. Columns, string functions and DATE()
/// can.
fn accepts_string_literal(node: &Node, ty: &OperandType) -> bool {
    match node {
        Node::Column { .. } => true,
        Node::Call(call) => {
            matches!(ty, OperandType::Text { .. } | OperandType::Bytes(_))
                || call.operation == Operation::Date
        }
        _ => false,
    }
}

fn negate_if(not: bool, node: Node) -> Node {
    if not { Node::Not(Box::new(node)) } else { node }
}
