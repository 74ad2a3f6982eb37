//! Rewrites the specifications of an ALTER TABLE one by one.

use crate::alter_table::{AlterClause, AlterTable, Operation};

/// The result of rewriting a statement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rewritten {
    /// The statement stays as it is.
    Unchanged,
    /// This text replaces the statement.
    Text(String),
    /// The statement has no effect and must not be executed.
    Empty,
}

/// Replaces each specification of a canonical ALTER TABLE by the result of `rewrite`, which receives the clause and its
/// text. `None` removes the specification. Any other statement is unchanged.
pub(super) fn rewrite_specifications(
    sql: &str,
    mut rewrite: impl FnMut(&AlterClause<'_>, &str) -> Option<String>,
) -> Rewritten {
    let Some(alter) = AlterTable::recognise(sql) else { return Rewritten::Unchanged };
    let tokens = alter.tokens();

    let mut original = Vec::new();
    let mut kept = Vec::new();
    let mut has_effect = false;
    let mut partitioning = "";
    for clause in &alter.clauses {
        let mut span = clause.span();
        if clause.operation.is_repartitioning() {
            partitioning = &sql[span.start..];
            break;
        }

        // ORDER BY and partition operations come last, and their commas separate names, so they extend to the end of
        // the statement.
        let is_last = clause.operation == Operation::OrderBy || clause.resembles_partition_operation();
        if is_last {
            span.end = tokens.last().map_or(span.end, |token| token.end);
        }

        let text = &sql[span];
        original.push(text);
        if let Some(rewritten) = rewrite(clause, text) {
            kept.push(rewritten);
            has_effect |= !matches!(clause.operation, Operation::Algorithm | Operation::Lock);
        }
        if is_last {
            break;
        }
    }

    if kept == original {
        return Rewritten::Unchanged;
    }
    if !has_effect && partitioning.is_empty() {
        return Rewritten::Empty;
    }
    let head = &sql[..tokens[alter.header.end - 1].end];
    Rewritten::Text(format!("{head} {} {partitioning}", kept.join(", ")).trim_end().to_owned())
}
