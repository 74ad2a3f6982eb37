//! The operators of one attempt that are not consumed yet, and which of them meets a transaction.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::worker::{ErrorOperator, OperatorKind};
use dm_target::ExecutedSet;
use tokio::sync::watch;
use tracing::info;

use crate::{context::SubtaskContext, desired::Desired};

/// The pending operators, as the leader's last word has them.
pub struct Operators<'a> {
    context: &'a SubtaskContext,
    desired: watch::Receiver<Option<Desired>>,
    list: Arc<[ErrorOperator]>,
}

impl<'a> Operators<'a> {
    pub fn new(context: &'a SubtaskContext) -> Self {
        let mut operators = Self { context, desired: context.desired.clone(), list: Arc::default() };
        operators.read();
        operators
    }

    fn read(&mut self) {
        let list = self.desired.borrow_and_update().as_ref().map(|d| Arc::clone(&d.operators));
        // A withdrawn desired state ends the run; until then nothing is new.
        if let Some(list) = list {
            self.list = list;
        }
    }

    /// Looks for news; costs next to nothing without any.
    pub fn refresh(&mut self) -> Option<&Arc<[ErrorOperator]>> {
        if !self.desired.has_changed().unwrap_or(false) {
            return None;
        }
        self.read();
        Some(&self.list)
    }

    pub fn list(&self) -> &Arc<[ErrorOperator]> {
        &self.list
    }

    /// The leader may forget the operator.
    pub fn consumed(&self, operator: &ErrorOperator, why: &str) {
        if self.context.status.has_operator_done(operator.id) {
            return;
        }
        info!(
            operator = operator.id,
            kind = operator.kind().as_str_name(), place = %format!("{}:{}", operator.file, operator.pos),
            "operator is consumed: {why}"
        );
        self.context.status.operator_done(operator.id);
    }

    /// Operators of transactions that are applied: the source does not send them again.
    pub fn forget_executed(&self, executed: &ExecutedSet) {
        for operator in self.list.iter().filter(|o| !o.gtid.is_empty()) {
            if executed.contains_text(&operator.gtid) {
                self.consumed(operator, "its transaction is applied");
            }
        }
    }

    /// Operators at positions where no event begins would wait for ever: those before `end`, the last that was read, but for the one that
    /// was just met. An event that the stream has passed and that is not in the executed set, as those that begin at `open`, is met again
    /// by the next attempt.
    pub fn forget_passed<'p>(
        &self,
        end: &BinlogPosition,
        met: Option<&ErrorOperator>,
        open: impl Iterator<Item = &'p BinlogPosition> + Clone,
    ) {
        let by_position = self.list.iter().filter(|o| o.gtid.is_empty());
        for operator in by_position.filter(|o| met.is_none_or(|met| met.id != o.id)) {
            let at = BinlogPosition::new(&operator.file, operator.pos);
            if at < *end && !open.clone().any(|start| *start == at) {
                self.consumed(operator, "the stream has gone past its position, and no event begins there");
            }
        }
    }
}

/// The operator for a transaction of this name, or for an event that begins here.
pub fn find<'a>(
    list: &'a [ErrorOperator],
    at: &BinlogPosition,
    gtid: Option<&Gtid>,
) -> Option<&'a ErrorOperator> {
    let gtid = gtid.map(ToString::to_string);
    list.iter().find(|o| match o.gtid.is_empty() {
        true => o.file == at.file && o.pos == at.pos,
        false => gtid.as_ref() == Some(&o.gtid),
    })
}

/// Where the event's own text is not needed, and so need not be understood.
pub fn replaces_event(operator: &ErrorOperator) -> bool {
    matches!(operator.kind(), OperatorKind::OperatorSkip | OperatorKind::OperatorReplace)
}

/// Number of a given statement in its transaction: above those of the event's own, and another for every operator.
pub fn ordinal(operator: &ErrorOperator, number: usize) -> u32 {
    let id = u32::try_from(operator.id & 0x3F_FFFF).unwrap_or(0);
    (1 << 30) | (id << 8) | u32::try_from(number.min(255)).unwrap_or(255)
}

/// Whether a record is of a statement that this operator gave.
pub fn gave(operator: &ErrorOperator, record: u32) -> bool {
    record >> 8 == ordinal(operator, 0) >> 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_of_operators_have_numbers_of_their_own() {
        let (a, b) = (
            ErrorOperator { id: 7, ..ErrorOperator::default() },
            ErrorOperator { id: 8, ..ErrorOperator::default() },
        );
        assert!(gave(&a, ordinal(&a, 0)) && gave(&a, ordinal(&a, 254)));
        assert!(!gave(&a, ordinal(&b, 0)) && !gave(&a, 3));
    }

    #[test]
    fn a_name_counts_more_than_a_place() {
        let place = |pos| BinlogPosition { file: "b.000001".to_owned(), pos };
        let of = |pos, gtid: &str| ErrorOperator {
            file: "b.000001".to_owned(),
            pos,
            gtid: gtid.to_owned(),
            ..ErrorOperator::default()
        };
        let list = [of(4, ""), of(100, "0-1-7")];
        let gtid = Gtid::parse(dm_binlog::Flavor::MariaDb, "0-1-7").unwrap();
        assert_eq!(find(&list, &place(4), None).map(|o| o.pos), Some(4));
        assert_eq!(find(&list, &place(100), None), None, "another server's position");
        assert_eq!(find(&list, &place(900), Some(&gtid)).map(|o| o.pos), Some(100));
    }
}
