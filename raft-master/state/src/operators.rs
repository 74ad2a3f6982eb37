//! Error operators (`dmctl binlog`): what a person wants done with single events of a source's binlog.
use dm_proto::worker::{ErrorOperator, OperatorKind};

/// More statements than this for one event are refused; a worker numbers them in one byte.
pub const MAX_STATEMENTS: usize = 255;
/// Bound on the operators that one subtask may have pending.
pub const MAX_OPERATORS: usize = 1000;

/// The pending operators of one subtask, in the order of the binlog: numbers of files compare as numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Operators(Vec<ErrorOperator>);

fn key(operator: &ErrorOperator) -> (u64, &str, u64) {
    let number = operator.file.rsplit('.').next().and_then(|n| n.parse().ok()).unwrap_or(0);
    (number, &operator.file, operator.pos)
}

impl Operators {
    /// In the order of the binlog.
    pub fn iter(&self) -> impl Iterator<Item = &ErrorOperator> {
        self.0.iter()
    }

    /// The one for the event at a position.
    pub fn at(&self, file: &str, pos: u64) -> Option<&ErrorOperator> {
        self.0.iter().find(|o| o.file == file && o.pos == pos)
    }

    /// Whether one with this id is pending.
    pub fn has(&self, id: u64) -> bool {
        self.0.iter().any(|o| o.id == id)
    }

    /// How many are pending.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Removes those for which `wanted` is false; gives whether there were any.
    pub(crate) fn retain(&mut self, wanted: impl FnMut(&ErrorOperator) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(wanted);
        self.0.len() != before
    }

    /// Adds an operator in place of the one for the same event.
    pub(crate) fn put(&mut self, operator: ErrorOperator) {
        self.0.retain(|o| o.file != operator.file || o.pos != operator.pos);
        let at = self.0.partition_point(|o| key(o) < key(&operator));
        self.0.insert(at, operator);
    }

    /// From a snapshot. The error is a kind of operator that is not known.
    pub(crate) fn restore(operators: Vec<ErrorOperator>) -> Result<Self, i32> {
        let mut all = Self::default();
        for operator in operators {
            OperatorKind::try_from(operator.kind).map_err(|_| operator.kind)?;
            all.put(operator);
        }
        Ok(all)
    }
}
