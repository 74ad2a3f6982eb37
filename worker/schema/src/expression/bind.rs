//! Binds a parsed expression to the columns of a table and checks its types.
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use crate::model::TableModel;
use crate::row::RowImage;

use super::error::{EvaluationError, ExpressionError};
use super::like::Pattern;
use super::node::Node;
use super::now::Clock;
use super::number::Exact;
use super::operand::{How, Sort, Taken, literal, pair};
use super::operation::Operation;
use super::scalar::Scalar;
use super::tree::{Is, Kind, Logic, Op, Tree};

/// An expression that can be evaluated for the rows of one table.
#[derive(Debug, Clone)]
pub struct BoundExpression {
    root: Node,
    clock: Arc<Clock>,
    asks_time: bool,
    /// The byte ranges of the calls that use the current local time.
    local: Vec<Range<usize>>,
}

impl BoundExpression {
    pub(super) fn new(text: &str, tree: &Tree, table: &TableModel) -> Result<Self, ExpressionError> {
        let binder = Binder { text, table, clock: Arc::default(), local: RefCell::default() };
        if matches!(tree.kind, Kind::Column(_) | Kind::Number(_) | Kind::Text(_) | Kind::Null) {
            let what = "the expression is not a condition; compare the value with a literal".to_owned();
            return Err(ExpressionError { at: tree.start, what });
        }
        let root = binder.truth(tree)?;
        // Every `NOW()` node holds a reference to the clock.
        let asks_time = Arc::strong_count(&binder.clock) > 1;
        Ok(Self { root, clock: binder.clock, asks_time, local: binder.local.into_inner() })
    }

    /// Returns whether the expression uses `NOW()`. If so, call [`Self::set_now`] before each row change.
    pub fn asks_time(&self) -> bool {
        self.asks_time
    }

    /// Sets `NOW()` for the next row change, from a Unix timestamp and the offset of local time from UTC in
    /// seconds.
    pub fn set_now(&self, utc: i64, utc_offset: i64) {
        self.clock.set(utc, utc_offset);
    }

    /// Returns the byte ranges of the calls that use the current local time, in order.
    pub fn local_times(&self) -> &[Range<usize>] {
        &self.local
    }

    /// Returns whether the expression is true for a row. NULL is not true.
    ///
    /// # Errors
    /// Fails if a subexpression cannot be evaluated exactly as on the source.
    pub fn is_true(&self, row: RowImage<'_, '_>) -> Result<bool, EvaluationError> {
        Ok(self.value(row)? == Some(true))
    }

    /// Evaluates the condition for a row. `None` stands for NULL.
    ///
    /// # Errors
    /// Fails if a subexpression cannot be evaluated exactly as on the source.
    pub fn value(&self, row: RowImage<'_, '_>) -> Result<Option<bool>, EvaluationError> {
        self.root.truth(row)
    }
}

/// A bound subexpression and its type.
pub(super) type Bound = Result<(Node, Sort), ExpressionError>;

/// Converts a syntax tree to nodes that can be evaluated for the rows of `table`.
pub(super) struct Binder<'a> {
    text: &'a str,
    table: &'a TableModel,
    clock: Arc<Clock>,
    local: RefCell<Vec<Range<usize>>>,
}

impl Binder<'_> {
    pub(super) fn part(&self, tree: &Tree) -> String {
        self.text.get(tree.start..tree.end).unwrap_or(self.text).to_owned()
    }

    pub(super) fn fail<T>(tree: &Tree, what: String) -> Result<T, ExpressionError> {
        Err(ExpressionError { at: tree.start, what })
    }

    /// Binds a subexpression that is used as a condition. It must be numeric or NULL.
    pub(super) fn truth(&self, tree: &Tree) -> Result<Node, ExpressionError> {
        match self.node(tree)? {
            (node, sort) if sort.is_number() || sort == Sort::Null => Ok(node),
            _ => {
                Self::fail(tree, format!("`{}` is not a condition; compare it with a value", self.part(tree)))
            }
        }
    }

    /// Resolves the columns of a subexpression and determines its type.
    pub(super) fn node(&self, tree: &Tree) -> Result<(Node, Sort), ExpressionError> {
        let truth = |node| Ok((node, Sort::Int { unsigned: false, digits: 1 }));
        match &tree.kind {
            Kind::Column(name) => self.column(tree, name),
            Kind::Number(text) => match Exact::parse(text.as_bytes()) {
                Some(n) => Ok((Node::Literal(Scalar::Exact(n.clone())), Sort::Number(n))),
                None => Self::fail(
                    tree,
                    format!("the number {text} is not supported; write it in plain decimal notation"),
                ),
            },
            // The value of a string literal depends on the type of the other operand.
            Kind::Text(text) => Ok((Node::Literal(Scalar::Null), Sort::Literal(text.clone()))),
            Kind::Arithmetic(what, left, right) => self.arithmetic(tree, *what, left, right),
            Kind::Minus(of) => self.minus(tree, of),
            Kind::Call(function, list) => self.call(tree, *function, list),
            Kind::Now(now) => {
                Ok((Node::Now { now: now.clone(), clock: self.clock.clone(), utc: false }, Sort::Now))
            }
            Kind::Null => Ok((Node::Literal(Scalar::Null), Sort::Null)),
            Kind::Bool(value) => {
                Ok((Node::Literal(Scalar::Int((*value).into())), Sort::Number(Exact::of((*value).into()))))
            }
            Kind::Compare(op, left, right) => {
                let sides = (self.node(left)?, self.node(right)?);
                truth(self.compare(tree, *op, sides.0, sides.1)?)
            }
            Kind::Logic(logic, left, right) => {
                truth(Node::Logic(*logic, Box::new([self.truth(left)?, self.truth(right)?])))
            }
            Kind::Not(of) => truth(Node::Not(Box::new(self.truth(of)?))),
            Kind::Is { what: Is::Null, not, of } => {
                truth(Node::Is { what: Is::Null, not: *not, of: Box::new(self.any(of)?) })
            }
            Kind::Is { what, not, of } => {
                truth(Node::Is { what: *what, not: *not, of: Box::new(self.truth(of)?) })
            }
            Kind::In { not, of, list } => {
                let (node, sort) = self.of_literals(of, list.iter())?;
                let mut literals = Vec::with_capacity(list.len());
                for item in list {
                    let (how, literal) = match self.node(item)? {
                        (_, Sort::Literal(_)) if !takes_strings(&node, &sort) => {
                            return Self::fail(
                                item,
                                "a string literal can only be compared with a column".to_owned(),
                            );
                        }
                        (_, Sort::Literal(text)) => literal(&sort, &text).map(|(how, l)| (how, scalar(l))),
                        (Node::Literal(number), of) => pair(&sort, &of).map(|how| (how, number)),
                        _ => return Self::fail(item, "IN and BETWEEN support only literals".to_owned()),
                    }
                    .map_err(|what| ExpressionError { at: item.start, what })?;
                    literals.push((how, literal));
                }
                let part = self.part(tree);
                truth(negated(*not, Node::In { of: Box::new(node), list: literals, part }))
            }
            Kind::Like { not, of, pattern, escape } => {
                let fail = |what| ExpressionError { at: tree.start, what };
                let (node, sort) = match (self.node(of)?, &of.kind) {
                    (found, Kind::Column(_) | Kind::Call(..)) => found,
                    _ => {
                        return Self::fail(
                            of,
                            "the left side of LIKE must be a column or a function call".to_owned(),
                        );
                    }
                };
                if !matches!(sort, Sort::Text { .. } | Sort::Bytes(_)) {
                    return Self::fail(of, "the left side of LIKE must be a string".to_owned());
                }
                let (How::Text(collation), _) = literal(&sort, pattern).map_err(fail)? else {
                    return Self::fail(of, "the left side of LIKE must be a string".to_owned());
                };
                let pattern = Pattern::new(pattern, *escape, collation).map_err(fail)?;
                truth(negated(*not, Node::Like { of: Box::new(node), pattern, part: self.part(tree) }))
            }
            Kind::Between { not, of, low, high } => {
                let (node, sort) = self.of_literals(of, [&**low, &**high].into_iter())?;
                let (of, low, high) = ((node, sort), self.node(low)?, self.node(high)?);
                let low = self.compare(tree, Op::GreaterEqual, of.clone(), low)?;
                let high = self.compare(tree, Op::LessEqual, of, high)?;
                truth(negated(*not, Node::Logic(Logic::And, Box::new([low, high]))))
            }
        }
    }

    fn column(&self, tree: &Tree, name: &str) -> Result<(Node, Sort), ExpressionError> {
        let Some(index) = self.table.column_index(name) else {
            return Self::fail(tree, format!("{} has no column `{name}`", self.table.name));
        };
        let column = &self.table.columns[index];
        match Sort::of(column) {
            Ok(sort) => {
                let labels = column.ty.labels.clone();
                Ok((Node::Column { index, name: column.name.clone(), sort: sort.clone(), labels }, sort))
            }
            Err(what) => Self::fail(tree, what),
        }
    }

    /// Binds the operand of a NULL test, which may be a column of any type.
    pub(super) fn any(&self, tree: &Tree) -> Result<Node, ExpressionError> {
        match &tree.kind {
            Kind::Column(name) => match self.table.column_index(name) {
                Some(index) => {
                    let (name, labels) = (self.table.columns[index].name.clone(), Vec::new());
                    Ok(Node::Column { index, name, sort: Sort::Null, labels })
                }
                None => Self::fail(tree, format!("{} has no column `{name}`", self.table.name)),
            },
            Kind::Text(_) => Self::fail(tree, "a literal is never NULL".to_owned()),
            _ => Ok(self.node(tree)?.0),
        }
    }

    /// Binds the left side of IN or BETWEEN, and checks that `list` has only string literals or only numeric
    /// literals. The servers choose one comparison type for the entire list, which is otherwise uncertain.
    fn of_literals<'t>(
        &self,
        of: &Tree,
        list: impl Iterator<Item = &'t Tree>,
    ) -> Result<(Node, Sort), ExpressionError> {
        if !matches!(of.kind, Kind::Column(_) | Kind::Call(..) | Kind::Arithmetic(..)) {
            return Self::fail(
                of,
                "the left side of IN or BETWEEN must be a column or a computed value".to_owned(),
            );
        }
        let mut texts = None;
        for item in list {
            let text = match item.kind {
                Kind::Null => continue,
                Kind::Number(_) | Kind::Bool(_) => false,
                Kind::Text(_) => true,
                _ => return Self::fail(item, "IN and BETWEEN support only literals".to_owned()),
            };
            if *texts.get_or_insert(text) != text {
                return Self::fail(item, "strings and numbers cannot be mixed in IN or BETWEEN".to_owned());
            }
        }
        self.node(of)
    }

    /// Makes a `NOW()` node use UTC if it is compared with a TIMESTAMP, and local time otherwise. Other nodes
    /// are returned unchanged.
    fn timed(&self, node: Node, with_timestamp: bool) -> Result<Node, String> {
        let Node::Now { now, clock, .. } = node else { return Ok(node) };
        if with_timestamp && now.day {
            return Err("a TIMESTAMP can be compared with NOW(), but not with CURDATE()".to_owned());
        }
        if !with_timestamp {
            self.local.borrow_mut().push(now.start..now.end);
        }
        Ok(Node::Now { now, clock, utc: with_timestamp })
    }

    /// Builds a comparison of two bound operands. A string literal is converted to the type of the other
    /// operand.
    fn compare(
        &self,
        tree: &Tree,
        op: Op,
        left: (Node, Sort),
        right: (Node, Sort),
    ) -> Result<Node, ExpressionError> {
        let fail = |what| ExpressionError { at: tree.start, what };
        let (how, sides) = match (left, right) {
            ((a, sort), (_, Sort::Literal(text))) if takes_strings(&a, &sort) => {
                let (how, converted) = literal(&sort, &text).map_err(fail)?;
                (how, [a, Node::Literal(scalar(converted))])
            }
            ((_, Sort::Literal(text)), (b, sort)) if takes_strings(&b, &sort) => {
                let (how, converted) = literal(&sort, &text).map_err(fail)?;
                (how, [Node::Literal(scalar(converted)), b])
            }
            ((_, Sort::Literal(_)), _) | (_, (_, Sort::Literal(_))) => {
                return Err(fail("a string literal can only be compared with a column".to_owned()));
            }
            ((a, one), (b, two)) => {
                let how = pair(&one, &two).map_err(fail)?;
                let utc = [&one, &two].iter().any(|sort| matches!(sort, Sort::Timestamp(_)));
                (how, [self.timed(a, utc).map_err(fail)?, self.timed(b, utc).map_err(fail)?])
            }
        };
        Ok(Node::Compare { op, how, sides: Box::new(sides), part: self.part(tree) })
    }
}

pub(super) fn scalar(converted: Taken) -> Scalar<'static> {
    match converted {
        Taken::Exact(n) => Scalar::Exact(n),
        Taken::Bytes(bytes) => Scalar::Bytes(bytes.into()),
        Taken::Packed(n) => Scalar::Packed(n),
    }
}

/// Returns whether an operand can be compared with a string literal. Columns, string functions and DATE()
/// can.
fn takes_strings(node: &Node, sort: &Sort) -> bool {
    match node {
        Node::Column { .. } => true,
        Node::Call(call) => {
            matches!(sort, Sort::Text { .. } | Sort::Bytes(_)) || call.what == Operation::Date
        }
        _ => false,
    }
}

fn negated(not: bool, node: Node) -> Node {
    if not { Node::Not(Box::new(node)) } else { node }
}
