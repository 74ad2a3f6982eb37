//! Describes the transaction at which a subtask has failed, and the binlog operators that apply to it.
use dm_proto::{
    error_text::has_origin_sql,
    pb::{FailedTransaction, Finding, SubtaskView},
    worker::StopPoint,
};

use super::remedy::remedy;

/// Adds the position, the transaction and its remedies to the finding of a failed subtask.
pub(super) fn add_stop_point(finding: &mut Finding, view: &SubtaskView, at: &StopPoint) {
    let position = format!("{}:{}", at.file, at.pos);
    // A worker omits the commands if a skip would do harm, and then no remedies are offered. Earlier versions report
    // neither the commands nor the transaction, so a stop point without a transaction always gets remedies.
    if at.transaction.is_none() || !at.commands.is_empty() {
        add_remedies(finding, view, &position, at.transaction.as_ref());
    }

    // Viewers can read findings and must not see rows, so the conflicting rows are removed.
    finding.transaction =
        at.transaction.clone().map(|all| FailedTransaction { duplicates: Vec::new(), ..all });
    // The remedies already contain the skip and replace commands, so they are removed from the advice.
    finding.advice = at.strip_commands(&finding.advice);
    finding.place = position;
}

fn add_remedies(
    finding: &mut Finding,
    view: &SubtaskView,
    position: &str,
    failed: Option<&FailedTransaction>,
) {
    let command = |verb: &str, statement: &[&str]| {
        remedy(verb, &[&["binlog", verb, &view.task, "-s", &view.source, "-b", position], statement].concat())
    };
    if failed.is_some_and(|failed| failed.can_overwrite) {
        finding.remedies.push(command("overwrite", &[]));
    }
    finding.remedies.push(command("skip", &[]));

    // Only a statement can be replaced. The master rejects the placeholder if the user does not edit it.
    let original = failed.map(|failed| failed.statement.as_str()).filter(|text| !text.is_empty());
    if original.is_some() || has_origin_sql(&finding.cause) {
        let is_rejected = failed.is_some_and(|failed| failed.statement_rejected);
        let statement = match original {
            Some(original) if !is_rejected => original,
            _ => "STATEMENT",
        };
        finding.remedies.push(command("replace", &[statement]));
    }
}
