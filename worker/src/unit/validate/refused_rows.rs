//! Explains a duplicate key error by comparing the conflicting rows. The right fix depends on whether they
//! are identical.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event};
use dm_proto::error::Code;
use dm_replication::StartAt;

use super::{
    ends::{End, Ends, Trouble},
    pending::{ChangeKind, RowChanged},
    stream::read,
    tables::{Answer, Tables, Way},
    transactions::assembler,
};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    source::{connect_binlog, damaged, next_event},
    transaction::{Transaction, spool::Held},
};

/// Limits how long the comparison delays the error report.
const DEADLINE: Duration = Duration::from_secs(10);
/// Larger transactions are not explained.
const MOST_ROWS: usize = 1000;

/// How the rows that a transaction inserts currently compare between the source and the target.
#[derive(Debug, Default, PartialEq, Eq)]
struct RowsAtTarget {
    same: usize,
    missing: usize,
    /// The table and the differing columns of each row that differs.
    others: Vec<String>,
    /// Whether the transaction also updates or deletes rows, or has rows that cannot be compared.
    more: bool,
}

/// Adds to a duplicate key failure how the rows of its transaction compare with the target's, and matching
/// advice. Returns the failure unchanged if they cannot be compared.
pub async fn explained(context: &SubtaskContext, failure: Failure) -> Failure {
    let Some(at) = failure.at.clone() else { return failure };
    let start = BinlogPosition { file: at.file, pos: at.pos };
    match tokio::time::timeout(DEADLINE, look(context, &start)).await {
        Ok(Ok(Some(comparison))) => comparison.explain(failure, context, &start),
        Ok(Ok(None)) => failure,
        Ok(Err(error)) => {
            tracing::info!(%error, "cannot compare the rows of the duplicate key error");
            failure
        }
        Err(_) => failure,
    }
}

impl RowsAtTarget {
    /// Appends the result of the comparison to the failure's message, and adapts its workaround.
    fn explain(&self, mut failure: Failure, context: &SubtaskContext, start: &BinlogPosition) -> Failure {
        let Self { same, missing, others, more } = self;
        let (task, source) = (&context.task, &context.source_id);
        let rows = |n: usize| if n == 1 { "1 row".to_owned() } else { format!("{n} rows") };
        let given = failure.error.workaround.to_string();
        let (finding, advice) = if let Some(first) = others.first() {
            let and =
                if others.len() > 1 { format!(" (and {} more)", others.len() - 1) } else { String::new() };
            (format!("the target has a different row with this key: {first}{and}"), given)
        } else if *same == 0 {
            ("another row of the target has the same value in a unique key".to_owned(), given)
        } else if *missing == 0 && !more {
            let skip =
                format!("dmctl binlog skip {task} --binlog-pos {}:{} -s {source}", start.file, start.pos);
            let finding = format!(
                "the target already has the rows that this transaction inserts ({}), identical to the \
                 source's",
                rows(*same)
            );
            (finding, format!("Run `{skip}`: nothing will be missing. {given}"))
        } else {
            let finding = format!(
                "the target has {} of this transaction, identical to the source's, and lacks the rest, \
                 which skipping it would lose",
                rows(*same)
            );
            let advice = "Run `stop-task`, set `safe-mode: true` in the `syncers` block of the task file, and start \
             the task again. Safe mode overwrites such rows.";
            (finding, format!("{advice} {given}"))
        };
        failure.error.message = format!("{}; {finding}", failure.error.message);
        failure.edit_workaround(|_| advice)
    }
}

/// Compares the rows that the transaction at `start` inserts. Returns `None` if no conclusion is possible.
async fn look(context: &SubtaskContext, start: &BinlogPosition) -> Result<Option<RowsAtTarget>, Failure> {
    let mut tables = Tables::new(context, true)?;
    let Some(changes) = changes(context, start, &mut tables).await? else { return Ok(None) };
    let ends = Ends::new(context.clone());
    let mut comparison = RowsAtTarget::default();
    for change in changes {
        if change.kind != ChangeKind::Insert {
            comparison.more = true;
            continue;
        }
        let Way::Compare(comparable) = tables.way(change.row.table).await? else {
            comparison.more = true;
            continue;
        };
        let (mut on_source, mut on_target) = (Vec::new(), Vec::new());
        comparable.comparer.ask_source(&mut on_source, &change.row.condition);
        comparable.comparer.ask_target(&mut on_target, &change.row.condition);
        let results =
            tokio::try_join!(ends.ask(End::Source, on_source, 1), ends.ask(End::Target, on_target, 1));
        let (mut on_source, mut on_target) = match results {
            Ok(results) => results,
            Err(Trouble::Away(failure)) => return Err(failure),
            Err(Trouble::Refused(reason)) => return Err(Failure::new(Code::DatabaseQuery, reason)),
        };
        match (on_source.pop().flatten(), on_target.pop().flatten()) {
            (_, None) => comparison.missing += 1,
            // The source has deleted the row since, so there is nothing to compare with.
            (None, Some(_)) => return Ok(None),
            (Some(on_source), Some(on_target)) => {
                match comparable.comparer.differing(&on_source, &on_target).as_slice() {
                    [] => comparison.same += 1,
                    columns => comparison.others.push(format!(
                        "{} differs in `{}`",
                        comparable.target,
                        columns.join("`, `")
                    )),
                }
            }
        }
    }
    Ok(Some(comparison))
}

/// Returns the row changes of the transaction at `start`, or `None` if there are too many or a row has no
/// usable key.
async fn changes(
    context: &SubtaskContext,
    start: &BinlogPosition,
    tables: &mut Tables,
) -> Result<Option<Vec<RowChanged>>, Failure> {
    let transaction = transaction(context, start).await?;
    let broken = |e| damaged(transaction.end.text(), e);
    let mut changes = Vec::new();
    let mut events = transaction.events.read()?;
    while let Some(held) = events.advance()? {
        let Held::Rows(held) = held else { continue };
        let rows = held.read().map_err(broken)?;
        match tables.rows(&rows.table).await? {
            Answer::Rows(table, finder)
                if read(&rows, table, &finder, &mut changes).map_err(broken)? == 0 => {}
            _ => return Ok(None),
        }
        if changes.len() > MOST_ROWS {
            return Ok(None);
        }
    }
    Ok(Some(changes))
}

async fn transaction(context: &SubtaskContext, start: &BinlogPosition) -> Result<Transaction, Failure> {
    let mut assembler = assembler(context, start.clone())?;
    let mut decoder = Decoder::new(context.identity.flavor);
    let at = StartAt::at_or_before(start.clone());
    let mut client = connect_binlog(&context.source, &context.identity, at).await?;
    loop {
        let raw = next_event(&mut client).await?;
        let (header, event) = decoder.decode(&raw).map_err(|e| damaged(assembler.position().text(), e))?;
        if matches!(event, Event::Heartbeat(_)) {
            return Err(Failure::new(
                Code::BinlogRead,
                "the transaction is no longer in the source's binlog",
            ));
        }
        if let Some(transaction) = assembler.step(&mut decoder, &header, &event, &raw)? {
            client.close().await;
            return Ok(transaction);
        }
    }
}
