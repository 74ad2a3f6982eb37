//! Describes the transaction at which a subtask has failed, and the binlog operators that apply to it.
use dm_proto::{
    error_text::has_origin_sql,
    pb::{FailedTransaction, Finding, SubtaskView},
    worker::StopPoint,
};

use super::remedy::remedy;

/// Adds the position, the transaction and its remedies to the finding of a failed subtask.
pub fn add_stop_point(finding: &mut Finding, view: &SubtaskView, at: &StopPoint) {
    let SubtaskView { task, source, .. } = view;
    let position = format!("{}:{}", at.file, at.pos);
    if at.transaction.as_ref().is_some_and(|transaction| transaction.can_overwrite) {
        finding
            .remedies
            .push(remedy("overwrite", &["binlog", "overwrite", task, "-s", source, "-b", &position]));
    }
    finding.remedies.push(remedy("skip", &["binlog", "skip", task, "-s", source, "-b", &position]));
    // Only a statement can be replaced.
    if has_origin_sql(&finding.cause) {
        let words = ["binlog", "replace", task, "-s", source, "-b", &position, "STATEMENT"];
        finding.remedies.push(remedy("replace", &words));
    }
    // Viewers can read findings, and must not see rows.
    finding.transaction =
        at.transaction.clone().map(|all| FailedTransaction { duplicates: Vec::new(), ..all });
    // The remedies already contain the skip and replace commands.
    finding.advice = at.strip_commands(&finding.advice);
    finding.place = position;
}
