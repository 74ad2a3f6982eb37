//! Tracks the binlog operators that have not been consumed yet.
use std::sync::Arc;

use dm_binlog::BinlogPosition;
use dm_proto::worker::{ErrorOperator, OperatorKind};
use dm_target::ExecutedSet;
use dm_worker_core::{context::SubtaskContext, desired::DesiredSubtask};
use tokio::sync::watch;
use tracing::info;

/// Marks the ordinals of the steps that a binlog operator has supplied.
const OPERATOR_STEP: u32 = 1 << 30;

/// The pending binlog operators, according to the leader's latest assignment.
pub(crate) struct PendingOperators<'a> {
    context: &'a SubtaskContext,
    desired: watch::Receiver<Option<DesiredSubtask>>,
    /// The operators that match one event.
    list: Arc<[ErrorOperator]>,
    /// The operators of `binlog skip-statements`, whose positions are the ends of ranges.
    statement_skips: Vec<ErrorOperator>,
}

impl<'a> PendingOperators<'a> {
    pub(crate) fn new(context: &'a SubtaskContext) -> Self {
        let mut operators = Self {
            context,
            desired: context.desired.clone(),
            list: Arc::default(),
            statement_skips: Vec::new(),
        };
        operators.reload();
        operators
    }

    /// Copies the list of binlog operators from the latest assignment.
    fn reload(&mut self) {
        let list = self.desired.borrow_and_update().as_ref().map(|d| Arc::clone(&d.operators));
        // A withdrawn assignment stops the subtask. The previous list stays valid until then.
        if let Some(list) = list {
            self.list = without_statement_skips(&list);
            self.statement_skips = list.iter().filter(|o| is_statement_skip(o)).cloned().collect();
        }
    }

    /// Returns the new list of binlog operators if the assignment has changed. It is cheap enough to call for
    /// every event.
    pub(crate) fn refresh(&mut self) -> Option<&Arc<[ErrorOperator]>> {
        if !self.desired.has_changed().unwrap_or(false) {
            return None;
        }
        self.reload();
        Some(&self.list)
    }

    /// Returns the new list if the assignment has changed, and leaves the change for [`Self::refresh`] to report.
    pub(crate) fn peek_changed(&self) -> Option<Arc<[ErrorOperator]>> {
        let desired = self.desired.borrow();
        if !desired.has_changed() {
            return None;
        }
        desired.as_ref().map(|desired| without_statement_skips(&desired.operators))
    }

    /// Returns the binlog operators as of the last refresh.
    pub(crate) fn list(&self) -> &Arc<[ErrorOperator]> {
        &self.list
    }

    /// Returns the operators of `binlog skip-statements` that are not consumed yet.
    pub(crate) fn statement_skips(&self) -> impl Iterator<Item = &ErrorOperator> {
        self.statement_skips.iter().filter(|operator| !self.context.status.has_operator_done(operator.id))
    }

    /// Returns the position before which statement-format DML is skipped, if there is one for this server's binlog.
    pub(crate) fn statement_skip_end(&self) -> Option<BinlogPosition> {
        let valid = self.statement_skips().filter(|o| self.context.identity.has_binlog_of(&o.server));
        valid.map(|operator| BinlogPosition::new(&operator.file, operator.pos)).max()
    }

    /// Reports to the leader that a binlog operator can be deleted, and logs the reason once.
    pub(crate) fn mark_consumed(&self, operator: &ErrorOperator, reason: &str) {
        if self.context.status.has_operator_done(operator.id) {
            return;
        }
        info!(
            operator = operator.id,
            kind = operator.kind().as_str_name(), place = %format!("{}:{}", operator.file, operator.pos),
            "binlog operator consumed: {reason}"
        );
        self.context.status.operator_done(operator.id);
    }

    /// Consumes the binlog operators whose GTIDs are in the executed set. The source does not send those
    /// transactions again.
    pub(crate) fn consume_executed(&self, executed: &ExecutedSet) {
        for operator in self.list.iter().filter(|o| !o.gtid.is_empty()) {
            if executed.contains_text(&operator.gtid) {
                self.mark_consumed(operator, "its transaction is applied");
            }
        }
    }

    /// Consumes the binlog operators at file positions before `end`, which match no event and would stay
    /// pending forever.
    ///
    /// Two kinds of operator are kept: the one that has just `matched`, and those at the positions of `unfinished`
    /// transactions, which the next attempt would read again.
    pub(crate) fn consume_passed<'p>(
        &self,
        end: &BinlogPosition,
        matched: Option<&ErrorOperator>,
        unfinished: impl Iterator<Item = &'p BinlogPosition> + Clone,
    ) {
        let by_position = self.list.iter().filter(|o| o.gtid.is_empty());
        for operator in by_position.filter(|o| matched.is_none_or(|matched| matched.id != o.id)) {
            let at = BinlogPosition::new(&operator.file, operator.pos);
            if at < *end && !unfinished.clone().any(|start| *start == at) {
                self.mark_consumed(operator, "the stream has passed its position, at which no event starts");
            }
        }
    }
}

fn is_statement_skip(operator: &ErrorOperator) -> bool {
    operator.kind() == OperatorKind::OperatorSkipStatements
}

fn without_statement_skips(operators: &[ErrorOperator]) -> Arc<[ErrorOperator]> {
    operators.iter().filter(|operator| !is_statement_skip(operator)).cloned().collect()
}

/// Returns the step ordinal for the statement with index `number` of a binlog operator. It is greater than
/// the ordinals of the event's own steps, and differs between binlog operators.
pub(crate) fn operator_step_ordinal(operator: &ErrorOperator, number: usize) -> u32 {
    let id = u32::try_from(operator.id & 0x3F_FFFF).unwrap_or(0);
    OPERATOR_STEP | (id << 8) | u32::try_from(number.min(255)).unwrap_or(255)
}

/// Returns whether a step ordinal belongs to a statement of any binlog operator.
pub(crate) fn is_operator_step(ordinal: u32) -> bool {
    ordinal & OPERATOR_STEP != 0
}

/// Returns whether the step ordinal of a DDL record belongs to a statement of this binlog operator.
pub(crate) fn is_step_of_operator(operator: &ErrorOperator, recorded_ordinal: u32) -> bool {
    recorded_ordinal >> 8 == operator_step_ordinal(operator, 0) >> 8
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_operator_has_its_own_step_ordinals() {
        let (a, b) = (
            ErrorOperator { id: 7, ..ErrorOperator::default() },
            ErrorOperator { id: 8, ..ErrorOperator::default() },
        );
        assert!(
            is_step_of_operator(&a, operator_step_ordinal(&a, 0))
                && is_step_of_operator(&a, operator_step_ordinal(&a, 254))
        );
        assert!(!is_step_of_operator(&a, operator_step_ordinal(&b, 0)) && !is_step_of_operator(&a, 3));
    }
}
