//! Recovers from a DDL statement that the previous attempt started without recording its outcome.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{error::Code, worker::OperatorKind};
use dm_schema::{
    SqlMode, TableName,
    alter_table::{AlterTable, Operation, Renamed},
    ddl,
};
use dm_target::{Attachment, DdlClass, DdlDecision, DdlRecord, ExecutedSet, TargetError, TxnId};
use dm_worker_core::{
    added::{moves_partition, objects_changed_by},
    checkpoint::{PendingDdl, StoredTable, StoredTables},
    context::SubtaskContext,
    tables::TableRegistry,
    target_server::target_failure,
    transaction::find_operator,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;
use tracing::{info, warn};

use crate::{
    pending_operators::{PendingOperators, is_step_of_operator},
    target::with_detail,
};

/// The result of recovering an unfinished DDL statement.
pub(crate) enum DdlRecovery {
    /// The statement counts as executed.
    Executed,
    /// The record was discarded, so the stream processes the transaction again.
    Discarded,
}

/// Where an unfinished DDL statement is in the binlog. The positions are empty if the checkpoint lacks them.
pub(crate) struct DdlLocation<'a> {
    pub statement: BinlogPosition,
    pub transaction: BinlogPosition,
    pub gtid: Option<&'a Gtid>,
}

impl<'a> DdlLocation<'a> {
    /// Returns the location of the statement of `record`. The positions come from `pending`, the statement that the
    /// checkpoint has announced, unless that belongs to another transaction.
    pub(crate) fn of_record(record: &'a DdlRecord, pending: Option<&PendingDdl>) -> Self {
        let gtid = match &record.txn {
            Some(TxnId::Gtid(gtid)) => Some(gtid),
            _ => None,
        };
        match pending {
            Some(pending) if pending.transaction == record.txn_text => Self {
                statement: BinlogPosition::new(&pending.file, pending.statement_pos.unwrap_or(pending.pos)),
                transaction: BinlogPosition::new(&pending.file, pending.pos),
                gtid,
            },
            _ => Self { statement: BinlogPosition::default(), transaction: BinlogPosition::default(), gtid },
        }
    }
}

/// Resolves a DDL statement whose outcome is not recorded, from the target's definitions and any binlog
/// operator. May execute the statement, or its remainder, on the target. Fails if the user has to decide.
pub(crate) async fn recover_unfinished_ddl(
    context: &SubtaskContext,
    attachment: &Attachment,
    record: &DdlRecord,
    location: &DdlLocation<'_>,
) -> Result<DdlRecovery, Failure> {
    let target = |e: TargetError| target_failure(&context.process, &context.task, &context.source_id, &e);
    let sql = String::from_utf8_lossy(&record.sql).into_owned();
    let pending = PendingOperators::new(context);
    let operator = find_operator(pending.list(), &location.statement, location.gtid)
        .or_else(|| find_operator(pending.list(), &location.transaction, location.gtid))
        .cloned();
    let kind = operator.as_ref().map(|o| o.kind());

    if kind == Some(OperatorKind::OperatorSkip) {
        warn!(transaction = %record.txn_text, place = %location.statement.text(), ddl = %sql, "the outcome of a DDL statement is not recorded; a binlog operator skips it, so it counts as \
         executed");
        // The stream does not reach the event again, so nothing else records the skip.
        verification::begin_events(context, &risks_of_skip(record)).await?;
        attachment.resolve_ddl(record, DdlDecision::Skip).await.map_err(target)?;

        if record.last
            && let Some(operator) = &operator
        {
            // The source may not send the event again, so the binlog operator is consumed here.
            context.status.operator_done(operator.id);
        }
        return Ok(DdlRecovery::Executed);
    }

    // A partly executed ALTER cannot be planned again from scratch.
    let partly_executed = record.is_partly_executed();
    if record.txn.is_none() && record.class == DdlClass::Neither {
        // The statement builds indexes for an abandoned load of added tables. Its record can be discarded, because a
        // resumed load checks which indexes are missing.
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(DdlRecovery::Discarded);
    }
    if record.txn.is_some() && kind.is_none() && !partly_executed && affects_merged_table(context, record)? {
        // Other shards may have changed the table since, and the statement is planned again anyway.
        warn!(ddl = %sql, "the outcome of a shard's DDL statement is not recorded; planning it again");
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(DdlRecovery::Discarded);
    }

    warn!(ddl = %sql, "the outcome of a DDL statement is not recorded; checking the target's table definitions");
    let rejected = context.retry_hints.take_rejected_ddl(context.epoch) && record.jobs.is_none();
    let decision = if rejected {
        Some(DdlDecision::Run)
    } else {
        attachment.decide_ddl(record).await.map_err(target)?
    };

    // The record is of the event's own statement, for which a binlog operator has since supplied other
    // statements.
    let superseded = operator.as_ref().is_some_and(|o| !is_step_of_operator(o, record.ordinal));
    let replaced = kind == Some(OperatorKind::OperatorReplace);
    let is_run_or_skip = matches!(decision, Some(DdlDecision::Run | DdlDecision::Skip));
    if superseded && partly_executed && !replaced {
        let message = format!(
            "cannot inject statements before a DDL statement that is partly executed on the target: {sql}"
        );
        return Err(Failure::new(Code::DdlUndecided, message).workaround(
            "Use binlog replace to replace the statement with your own statements, followed by its \
             remaining parts.",
        ));
    }
    if superseded && (is_run_or_skip || (replaced && decision.is_none())) {
        warn!(transaction = %record.txn_text, ddl = %sql, "the outcome of a DDL statement is not recorded; a binlog operator's statements replace it");
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(DdlRecovery::Discarded);
    }

    let Some(decision) = decision else {
        return Err(Failure::new(
            Code::DdlUndecided,
            format!(
                "cannot determine whether this interrupted DDL statement was executed on the target: {sql}"
            ),
        )
        .workaround(
            "Check the table on the target. If the statement was executed, or is not wanted, skip it with \
             `binlog skip`. Otherwise use binlog replace to replace it with the same statement, or with \
             one that does the remaining work.",
        ));
    };

    info!(?decision, "decided how to recover the unfinished DDL statement");
    if decision == DdlDecision::Run && record.txn.is_some() && !partly_executed {
        if record.class == DdlClass::Repeatable {
            verification::begin_events(context, &risks_of_repetition(&sql)).await?;
        }
        // Let the stream run the statement again, so that rows of other tables need not wait for it.
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(DdlRecovery::Discarded);
    }

    let resolved = attachment.resolve_ddl(record, decision).await;
    resolved.map_err(|e| with_detail(target(e), &format!("execute SQL: [{sql}]")))?;
    if record.last
        && let Some(operator) = operator
    {
        context.status.operator_done(operator.id);
    }
    Ok(DdlRecovery::Executed)
}

/// Returns a risk for each table of a statement that a binlog operator skips.
fn risks_of_skip(record: &DdlRecord) -> Vec<TableEvent> {
    let reason = format!("transaction {} was skipped", record.txn_text);
    let tables = record
        .before
        .iter()
        .filter_map(|(object, _)| Some(TableName::new(&object.schema, object.table.as_ref()?)));
    tables.map(|table| TableEvent::Risk(table, reason.clone())).collect()
}

/// Returns the risks of executing a statement that the target has rejected before. The user may have executed it
/// meanwhile, which the task cannot see if it only moves rows or values.
fn risks_of_repetition(sql: &str) -> Vec<TableEvent> {
    let renames_columns = AlterTable::recognise(sql)
        .is_some_and(|alter| alter.redefines_columns() || alter.has(Operation::Rename(Renamed::Column)));
    let reason = "a statement that moves its rows or values was repeated after the target had rejected it";

    let mut risks = Vec::new();
    for part in ddl::parse(sql, SqlMode::default(), "").unwrap_or_default() {
        if part.class == ddl::DdlClass::Neither && (renames_columns || moves_partition(&part)) {
            let tables = objects_changed_by(&part).into_iter().cloned();
            risks.extend(tables.map(|table| TableEvent::Risk(table, reason.to_owned())));
        }
    }
    risks
}

fn affects_merged_table(context: &SubtaskContext, record: &DdlRecord) -> Result<bool, Failure> {
    let [(object, _)] = record.before.as_slice() else { return Ok(false) };
    let Some(table) = &object.table else { return Ok(false) };
    let tables = TableRegistry::new(context, StoredTables::default())?;
    Ok(tables.tracker.is_merged(&TableName::new(&object.schema, table)))
}

/// Removes the pending DDL from `stored`, and applies its effects if its transaction is in `executed`.
pub fn resolve_pending_definitions(mut stored: StoredTables, executed: &ExecutedSet) -> StoredTables {
    let Some(pending) = stored.pending.take() else { return stored };
    if !executed.contains_text(&pending.transaction) {
        return stored;
    }

    let is_outdated = |table: &StoredTable| {
        let is_gone =
            pending.gone.iter().any(|(schema, name)| *schema == table.schema && *name == table.table);
        is_gone || pending.after.iter().any(|changed| changed.name() == table.name())
    };
    stored.tables.retain(|table| !is_outdated(table));
    stored.tables.extend(pending.after.into_iter().map(Arc::new));
    stored.online = pending.online.unwrap_or(stored.online);
    stored.charsets.extend(pending.charsets);
    stored
}
