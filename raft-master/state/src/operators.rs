//! Binlog operators (`dmctl binlog`), which skip or replace a single binlog event or inject statements at it.
use dm_proto::worker::{ErrorOperator, OperatorKind};

/// The cluster version from which `binlog skip-statements` is available.
pub const STATEMENT_SKIPS_SINCE: u64 = 14;
/// Maximum number of statements for one event. A worker numbers them in one byte.
pub const MAX_STATEMENTS: usize = 255;
/// Maximum number of pending binlog operators per subtask.
pub const MAX_OPERATORS: usize = 1000;

/// The pending binlog operators of one subtask, in binlog order. File suffixes are compared numerically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operators(Vec<ErrorOperator>);

fn binlog_order_key(operator: &ErrorOperator) -> (u64, &str, u64) {
    let number = operator.file.rsplit('.').next().and_then(|n| n.parse().ok()).unwrap_or(0);
    (number, &operator.file, operator.pos)
}

impl Operators {
    /// Returns the operators in binlog order.
    pub fn iter(&self) -> impl Iterator<Item = &ErrorOperator> {
        self.0.iter()
    }

    /// Returns the operator for the event at a binlog position.
    pub fn at(&self, file: &str, pos: u64) -> Option<&ErrorOperator> {
        self.0.iter().find(|o| o.file == file && o.pos == pos)
    }

    /// Returns whether an operator with this id is pending.
    pub fn has(&self, id: u64) -> bool {
        self.0.iter().any(|o| o.id == id)
    }

    /// Returns the number of pending operators.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Removes the operators for which `keep` returns false, and returns whether any were removed.
    pub(crate) fn retain(&mut self, keep: impl FnMut(&ErrorOperator) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(keep);
        self.0.len() != before
    }

    /// Adds an operator, replacing any operator for the same event.
    pub(crate) fn put(&mut self, operator: ErrorOperator) {
        self.0.retain(|o| o.file != operator.file || o.pos != operator.pos);
        let at = self.0.partition_point(|o| binlog_order_key(o) < binlog_order_key(&operator));
        self.0.insert(at, operator);
    }

    /// Rebuilds the list from a snapshot. The error is the number of an unknown operator kind.
    pub(crate) fn restore(operators: Vec<ErrorOperator>) -> Result<Self, i32> {
        let mut all = Self::default();
        for operator in operators {
            OperatorKind::try_from(operator.kind).map_err(|_| operator.kind)?;
            all.put(operator);
        }
        Ok(all)
    }
}
