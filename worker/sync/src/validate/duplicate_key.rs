//! Explains a duplicate key error by comparing the conflicting rows. The right fix depends on whether they
//! are identical.
use std::time::Duration;

use dm_binlog::BinlogPosition;
use dm_proto::{
    advice::Advice,
    error::{Code, shell_word},
};
use dm_replication::StartAt;
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    transaction::{Observed, SpooledEvent, Transaction, TransactionObserver},
};
use dm_worker_db::{
    failure::Failure,
    source::{connect_binlog, corrupt_event_failure, next_event_part},
};

use super::{
    connections::{ConnectionPool, Server},
    pending::{ChangeKind, RowChanged},
    stream::collect_row_changes,
    tables::{RowEventHandling, TableReadiness, ValidatedTables},
};

/// Limits how long the comparison delays the error report.
const EXPLAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Larger transactions are not explained.
const MAX_EXPLAINED_ROWS: usize = 1000;

/// How the rows that a transaction inserts currently compare between the source and the target.
#[derive(Debug, Default, PartialEq, Eq)]
struct InsertComparison {
    same: usize,
    missing: usize,
    /// The table and the differing columns of each row that differs.
    differing: Vec<String>,
    /// Whether the transaction also updates or deletes rows, or has rows that cannot be compared.
    has_other_changes: bool,
}

/// Adds to a duplicate key failure how the rows of its transaction compare with the target's, and matching
/// advice. Returns the failure unchanged if they cannot be compared.
pub(crate) async fn explain_duplicate_key(context: &SubtaskContext, failure: Failure) -> Failure {
    let Some(at) = failure.stop_point.clone() else { return failure };
    let start = BinlogPosition { file: at.file, pos: at.pos };
    match tokio::time::timeout(EXPLAIN_TIMEOUT, compare_inserted_rows(context, &start)).await {
        Ok(Ok(Some(comparison))) => comparison.explain(failure, context, &start),
        Ok(Ok(None)) => failure,
        Ok(Err(error)) => {
            tracing::info!(%error, "cannot compare the rows of the duplicate key error");
            failure
        }
        Err(_) => failure,
    }
}

impl InsertComparison {
    /// Appends the result of the comparison to the failure's message, and adapts its workaround.
    fn explain(&self, mut failure: Failure, context: &SubtaskContext, start: &BinlogPosition) -> Failure {
        let Self { same, missing, differing, has_other_changes } = self;
        let task = shell_word(&context.task);
        let source = shell_word(&context.source_id);
        let rows = |n: usize| if n == 1 { "1 row".to_owned() } else { format!("{n} rows") };
        let given = failure.error.workaround.clone();

        let (finding, advice) = if let Some(first) = differing.first() {
            let and = if differing.len() > 1 {
                format!(" (and {} more)", differing.len() - 1)
            } else {
                String::new()
            };
            (format!("the target has a different row with this key: {first}{and}"), given)
        } else if *same == 0 {
            ("another row of the target has the same value in a unique key".to_owned(), given)
        } else if *missing == 0 && !has_other_changes {
            let skip =
                format!("dmctl binlog skip {task} --binlog-pos {}:{} -s {source}", start.file, start.pos);
            let finding = format!(
                "the target already has the rows that this transaction inserts ({}), identical to the \
                 source's",
                rows(*same)
            );
            (finding, Advice::from(format!("Run `{skip}`: nothing will be missing. ")) + given)
        } else {
            let finding = format!(
                "the target has {} of this transaction, identical to the source's, and lacks the rest, \
                 which skipping it would lose",
                rows(*same)
            );
            (finding, given)
        };

        failure.error.message = format!("{}; {finding}", failure.error.message);
        failure.edit_workaround(|_| advice)
    }
}

/// Compares the rows that the transaction at `start` inserts. Returns `None` if no conclusion is possible.
async fn compare_inserted_rows(
    context: &SubtaskContext,
    start: &BinlogPosition,
) -> Result<Option<InsertComparison>, Failure> {
    let mut tables = ValidatedTables::new(context, true)?;
    let Some(changes) = read_row_changes(context, start, &mut tables).await? else { return Ok(None) };

    let connections = ConnectionPool::new(context.clone());
    let mut comparison = InsertComparison::default();
    for change in changes {
        if change.kind != ChangeKind::Insert {
            comparison.has_other_changes = true;
            continue;
        }
        let TableReadiness::Ready(comparable) = tables.readiness(change.row.table).await? else {
            comparison.has_other_changes = true;
            continue;
        };

        let mut source_query = Vec::new();
        let mut target_query = Vec::new();
        comparable.comparer.push_source_query(&mut source_query, &change.row.condition);
        comparable.comparer.push_target_query(&mut target_query, &change.row.condition);
        let (mut on_source, mut on_target) = tokio::try_join!(
            connections.query_rows(Server::Source, source_query, 1),
            connections.query_rows(Server::Target, target_query, 1)
        )?;

        match (on_source.pop().flatten(), on_target.pop().flatten()) {
            (_, None) => comparison.missing += 1,
            // The source has deleted the row since, so there is nothing to compare with.
            (None, Some(_)) => return Ok(None),
            (Some(on_source), Some(on_target)) => {
                match comparable.comparer.differing_columns(&on_source, &on_target).as_slice() {
                    [] => comparison.same += 1,
                    columns => comparison.differing.push(format!(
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
async fn read_row_changes(
    context: &SubtaskContext,
    start: &BinlogPosition,
    tables: &mut ValidatedTables,
) -> Result<Option<Vec<RowChanged>>, Failure> {
    let transaction = read_transaction(context, start).await?;
    let broken = |e| corrupt_event_failure(transaction.end.text(), e);

    let mut changes = Vec::new();
    let mut events = transaction.events.read()?;
    while let Some(held) = events.next_event()? {
        let SpooledEvent::Rows(held) = held else { continue };
        let rows = held.decode().map_err(broken)?;
        let RowEventHandling::Track { table, finder } = tables.handling_for(&rows.table).await? else {
            return Ok(None);
        };
        let keyless = collect_row_changes(&rows, table, &finder, &mut changes).map_err(broken)?;
        if keyless > 0 || changes.len() > MAX_EXPLAINED_ROWS {
            return Ok(None);
        }
    }
    Ok(Some(changes))
}

async fn read_transaction(context: &SubtaskContext, start: &BinlogPosition) -> Result<Transaction, Failure> {
    let at = StartAt::at_or_before(start.clone());
    let mut observer =
        TransactionObserver::new(&context.process, &context.identity, Rules::new(&context.subtask)?, &at);
    let mut client = connect_binlog(&context.source, &context.identity, at).await?;

    loop {
        match observer.push_event(&next_event_part(&mut client).await?)? {
            Observed::Heartbeat(_) => {
                return Err(Failure::new(
                    Code::BinlogRead,
                    "the transaction is no longer in the source's binlog",
                ));
            }
            // Beyond 4 GiB, the stream starts at the beginning of the file, so earlier transactions are skipped.
            Observed::Transaction(mut transaction) if transaction.end > *start => {
                client.close().await;
                return match transaction.deferred_failure.take() {
                    Some(failure) => Err(*failure),
                    None => Ok(*transaction),
                };
            }
            Observed::Transaction(_) | Observed::Other => {}
        }
    }
}
