//! Reports the statement and the row counts of a failed transaction.
use std::{collections::BTreeMap, time::Duration};

use dm_binlog::RowsKind;
use dm_proto::{
    error::Code,
    masking::mask_passwords,
    pb::{ChangedTable, FailedTransaction},
};
use dm_schema::{SqlMode, TableName, ddl::DdlKind, lex::editable_statement};
use dm_worker_core::{
    context::SubtaskContext,
    rules::Rules,
    target_server::TargetCatalog,
    transaction::{SpooledEvent, Transaction},
};
use dm_worker_db::{connection::QueryTimeout, failure::Failure, source::corrupt_event_failure};

/// These two limits bound the size of every report of the failed subtask.
const MAX_TABLES: usize = 100;
const MAX_STATEMENT_BYTES: usize = 32 << 10;
const FOREIGN_KEYS_TIMEOUT: Duration = Duration::from_secs(10);

type RowCounts = BTreeMap<TableName, ChangedTable>;

/// Sets the statement and the tables of `failed`.
pub(super) async fn describe_contents(
    context: &SubtaskContext,
    transaction: &Transaction,
    failed: &mut FailedTransaction,
) -> Result<(), Failure> {
    set_ddl_statement(transaction, failed);

    let (counts, is_decoded) = count_rows(transaction).await?;
    failed.tables = counts.values().take(MAX_TABLES).cloned().collect();
    failed.omitted_tables = counts.len().saturating_sub(MAX_TABLES) as u64;
    failed.counts_complete = is_decoded
        && failed.omitted_tables == 0
        && !transaction.has_deferred_failure()
        && transaction.statement_changes.is_empty()
        && (transaction.ddl.is_none() || !failed.statement.is_empty())
        && !may_cascade(context, &counts).await?;
    Ok(())
}

/// Sets the DDL statement of `failed` and its default database, if the transaction has a statement to show.
pub(super) fn set_ddl_statement(transaction: &Transaction, failed: &mut FailedTransaction) {
    let (statement, schema) = ddl_statement(transaction).unwrap_or_default();
    failed.statement = statement;
    failed.statement_schema = schema;
}

/// Returns the DDL statement and its default database. Users with the viewer role can read the statement, so the result
/// is `None` if the statement has row values. It is also `None` for a statement with a password, whose masked text must not be
/// offered for execution.
fn ddl_statement(transaction: &Transaction) -> Option<(String, String)> {
    let is_unparseable =
        transaction.deferred_failure.as_ref().is_some_and(|f| f.error.is(Code::DdlUnparseable));
    let is_ddl = |kind: DdlKind| kind.is_ddl() || matches!(kind, DdlKind::Unknown | DdlKind::Unsupported(_));
    let (sql, mode, schema) = match &transaction.ddl {
        Some(ddl) if ddl.statements.iter().all(|part| is_ddl(part.kind)) => {
            (&ddl.sql, ddl.sql_mode, &ddl.schema)
        }
        None if is_unparseable && !transaction.begun => {
            (&transaction.skipped_sql, SqlMode::default(), &transaction.schema)
        }
        _ => return None,
    };

    let text = editable_statement(sql, mode).ok().filter(|text| text.len() <= MAX_STATEMENT_BYTES)?;
    let has_no_password = mask_passwords(&text) == text;
    if has_no_password { Some((text, schema.clone())) } else { None }
}

/// Counts the row changes of each migrated table, and returns whether all rows could be decoded.
async fn count_rows(transaction: &Transaction) -> Result<(RowCounts, bool), Failure> {
    let mut counts = RowCounts::new();
    let mut is_decoded = true;
    let mut events = transaction.events.read()?;
    while let Some(event) = events.next_event()? {
        tokio::task::consume_budget().await;
        let SpooledEvent::Rows(event) = event else { continue };
        let rows = event.decode().map_err(|error| corrupt_event_failure(transaction.start.text(), error))?;
        let table = counts
            .entry(TableName::new(rows.table.schema_lossy(), rows.table.table_lossy()))
            .or_insert_with_key(|name| ChangedTable { table: name.quoted(), ..ChangedTable::default() });

        let count = match rows.kind {
            RowsKind::Write => &mut table.inserted,
            RowsKind::Update => &mut table.updated,
            RowsKind::Delete => &mut table.deleted,
        };
        let mut cursor = rows.cursor(&[]);
        while let Some(row) = cursor.advance().transpose() {
            *count += 1;
            if row.is_err() {
                is_decoded = false;
                break;
            }
        }
    }
    Ok((counts, is_decoded))
}

/// Returns whether foreign key actions may have changed further rows, which the binlog lacks.
async fn may_cascade(context: &SubtaskContext, counts: &RowCounts) -> Result<bool, Failure> {
    let rules = Rules::for_attempt(context)?;
    let mut changed = Vec::new();
    for (name, _) in counts.iter().filter(|(_, table)| table.updated + table.deleted > 0) {
        changed.extend(rules.target_of(name)?.as_ref().map(TableName::folded));
    }

    let logs_cascades =
        context.identity.logs_cascades() && !context.status.guards.has_seen_unlogged_cascades();
    if changed.is_empty() || logs_cascades {
        return Ok(false);
    }
    let keys = QueryTimeout::target(FOREIGN_KEYS_TIMEOUT)
        .run("cannot read the foreign keys of the target", TargetCatalog::new(context).foreign_keys())
        .await?;
    Ok(keys.iter().any(|key| key.cascades && changed.contains(&key.parent.folded())))
}
