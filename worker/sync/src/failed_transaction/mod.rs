//! Describes the transaction at which the sync unit has failed, so that the user knows what a skip would discard.
//!
//! The target may reject a transaction long after the pipeline has released its events, and the pipeline may fail
//! before it has read them all. The transaction is therefore read from the binlog again.
mod collisions;
mod contents;
mod duplicates;
mod reread;

use std::collections::BTreeSet;

use dm_dial::error_number::ER_DUP_ENTRY;
use dm_proto::{error::Code, pb::FailedTransaction, worker::StopPoint};
use dm_schema::TableName;
use dm_target::{Attachment, TargetError};
use dm_worker_core::{
    added::changed_tables, context::SubtaskContext, rules::Rules, tables::TableRegistry,
    transaction::Transaction,
};
use dm_worker_db::failure::{Failure, TableFault};
use tracing::warn;

use crate::{stop_point::with_failed_transaction, validate::explain_duplicate_key};

/// Adds the transaction to a failure that has a stop point. `tables` are those of the failed pipeline. If the
/// transaction cannot be read, its counts are marked as incomplete.
pub(crate) async fn describe_failed_transaction(
    context: &SubtaskContext,
    attachment: &Attachment,
    tables: Option<TableRegistry>,
    mut failure: Failure,
) -> Failure {
    let Some(stop) = &failure.stop_point else { return failure };
    let error = attachment.failure();
    let is_duplicate = matches!(error, Some(TargetError::Sql { code: ER_DUP_ENTRY, .. }));
    let statement_rejected = error.as_ref().is_some_and(|error| error.is_ddl_error());
    let mut failed = FailedTransaction {
        can_overwrite: is_duplicate && !statement_rejected,
        statement_rejected,
        ..transaction_at(context, stop)
    };

    let mut collision = None;
    let describe = async {
        if failure.error.is(Code::SpoolFull) {
            // Reading the transaction would fill the disk again.
            return Ok(());
        }
        let transaction = reread::read_transaction(context, stop, &attachment.executed()).await?;
        if failure.tables.is_none() {
            failure.tables =
                Some(Box::new(faulty_tables(&Rules::for_attempt(context)?, &transaction, error.as_ref())));
        }

        contents::describe_contents(context, &transaction, &mut failed).await?;
        failed.can_overwrite &= transaction.ddl.is_none();
        if failed.can_overwrite
            && let Some(tables) = tables
        {
            let changed_keys = duplicates::add_duplicates(context, tables, &transaction, &mut failed).await?;
            collision = changed_keys.find_collision(context).await?;
        }
        Ok::<_, Failure>(())
    };
    if let Some(Err(error)) = context.drain.run_until_cancelled(Box::pin(describe)).await {
        warn!(%error, "cannot describe the failed transaction completely");
    }

    if let Some((table, collision)) = collision {
        let failure = collisions::collision_failure(context, &table, &collision, failure);
        return with_failed_transaction(
            failure,
            context,
            FailedTransaction { can_overwrite: false, ..failed },
        );
    }

    let failure = collisions::explain_rejected_statement(context, error.as_ref(), failure);
    let failure = with_failed_transaction(failure, context, failed);
    if is_duplicate { Box::pin(explain_duplicate_key(context, failure)).await } else { failure }
}

/// Returns the source tables of a failed transaction, or only the one that the target's `error` names.
fn faulty_tables(
    rules: &Rules,
    transaction: &Transaction,
    error: Option<&TargetError>,
) -> (TableFault, Vec<TableName>) {
    if let Some(ddl) = &transaction.ddl {
        return (TableFault::Statement, changed_tables(rules, &ddl.statements));
    }

    let written = match error {
        Some(
            TargetError::Sql { context, .. }
            | TargetError::Warned { context, .. }
            | TargetError::RowsMissed { context, .. },
        ) => context.written_table(),
        _ => None,
    };
    let is_written = |source: &TableName| match rules.target_of(source) {
        Ok(Some(target)) => written.is_none_or(|name| name == target.quoted()),
        _ => false,
    };
    let tables = transaction
        .events
        .table_maps()
        .iter()
        .map(|map| TableName::new(map.schema_lossy(), map.table_lossy()));
    (TableFault::Rows, Vec::from_iter(BTreeSet::from_iter(tables.filter(is_written))))
}

/// Adds a DDL transaction that is still in memory to a failure that has a stop point. Unlike
/// [`describe_failed_transaction`], it does not read the binlog again.
pub(crate) fn describe_blocked_ddl(
    context: &SubtaskContext,
    transaction: &Transaction,
    failure: Failure,
) -> Failure {
    let Some(stop) = &failure.stop_point else { return failure };
    let mut failed = transaction_at(context, stop);
    contents::set_ddl_statement(transaction, &mut failed);
    failed.counts_complete = transaction.events.is_empty() && !failed.statement.is_empty();
    with_failed_transaction(failure, context, failed)
}

fn transaction_at(context: &SubtaskContext, stop: &StopPoint) -> FailedTransaction {
    FailedTransaction {
        source: context.source_id.clone(),
        position: format!("{}:{}", stop.file, stop.pos),
        gtid: stop.gtid.clone(),
        ..FailedTransaction::default()
    }
}
