//! A DDL that the former attempt began, and whose outcome it did not record.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, Gtid};
use dm_proto::{error::Code, worker::OperatorKind};
use dm_schema::TableName;
use dm_target::{Attachment, DdlClass, DdlDecision, DdlRecord, ExecutedSet, TargetError};
use tracing::{info, warn};

use crate::{
    checkpoint::stored::StoredTables,
    context::SubtaskContext,
    failure::Failure,
    tables::registry::Tables,
    target::errors::target_failure,
    transaction::operators::find,
    unit::sync::operators::pending::{Operators, gave},
};

/// What became of an unfinished DDL.
pub enum Settled {
    /// It counts as executed.
    Done,
    /// Its transaction is met again.
    Forgotten,
}

/// A DDL whose outcome the former owner did not record, with the positions of its statement and of its transaction.
pub async fn settle(
    context: &SubtaskContext,
    attachment: &Attachment,
    record: &DdlRecord,
    [start, head]: &[BinlogPosition; 2],
    gtid: Option<&Gtid>,
) -> Result<Settled, Failure> {
    let target = |e: TargetError| target_failure(&context.process, &context.task, &context.source_id, &e);
    let sql = String::from_utf8_lossy(&record.sql).into_owned();
    let pending = Operators::new(context);
    let operator = find(pending.list(), start, gtid).or_else(|| find(pending.list(), head, gtid)).cloned();
    let kind = operator.as_ref().map(|o| o.kind());
    if kind == Some(OperatorKind::OperatorSkip) {
        warn!(transaction = %record.txn_text, place = %start.text(), ddl = %sql, "it is not recorded whether a DDL was executed at the target: an operator skips it, and it counts as executed");
        attachment.resolve_ddl(record, DdlDecision::Skip).await.map_err(target)?;
        if record.last
            && let Some(operator) = &operator
        {
            // The source may not send the event again.
            context.status.operator_done(operator.id);
        }
        return Ok(Settled::Done);
    }
    // Half of an ALTER is no state from which anything could be decided anew.
    let begun = record.is_partly_executed();
    if record.txn.is_none() && record.class == DdlClass::Neither {
        // Keys of added tables whose load was given up. If it is taken up again, it looks which are missing.
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(Settled::Forgotten);
    }
    if record.txn.is_some() && kind.is_none() && !begun && is_merged(context, record)? {
        // Others may have changed the table since, and what of the statement is needed is decided anew anyway.
        warn!(ddl = %sql, "the outcome of a shard's DDL is not recorded: it is looked at again");
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(Settled::Forgotten);
    }
    warn!(ddl = %sql, "the outcome of a DDL is not recorded: looking at the target's definitions");
    let refused = context.lessons.take_refused_ddl(context.epoch) && record.jobs.is_none();
    let decision = match refused {
        true => Some(DdlDecision::Run),
        false => attachment.decide_ddl(record).await.map_err(target)?,
    };
    // The event's own statement, for which a person gives others now.
    let void = operator.as_ref().is_some_and(|o| !gave(o, record.ordinal));
    let replaced = kind == Some(OperatorKind::OperatorReplace);
    let run = matches!(decision, Some(DdlDecision::Run | DdlDecision::Skip));
    if void && begun && !replaced {
        let message =
            format!("nothing can be injected before a statement of which parts are executed: {sql}");
        return Err(Failure::new(Code::DdlUndecided, message)
            .workaround("Please replace it with your statements and the parts that are left."));
    }
    if void && (run || (replaced && decision.is_none())) {
        warn!(transaction = %record.txn_text, ddl = %sql, "it is not recorded whether a DDL was executed at the target: an operator's statements take its place");
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(Settled::Forgotten);
    }
    let Some(decision) = decision else {
        return Err(Failure::new(
            Code::DdlUndecided,
            format!("it is not known whether this statement was executed at the target: {sql}"),
        )
        .workaround("Please look at the target. If it was executed, or is not wanted, skip it; if not, replace it with this statement or with one that does the rest of it."));
    };
    info!(?decision, "it is decided what becomes of the DDL");
    if decision == DdlDecision::Run && record.txn.is_some() && !begun {
        // The stream comes to it again, and rows of other tables need not wait for it then.
        attachment.forget_ddl(record).await.map_err(target)?;
        return Ok(Settled::Forgotten);
    }
    let resolved = attachment.resolve_ddl(record, decision).await;
    resolved.map_err(|e| target(e).context(format!("execute SQL: [{sql}]")))?;
    if let Some(operator) = operator.filter(|_| record.last) {
        context.status.operator_done(operator.id);
    }
    Ok(Settled::Done)
}

fn is_merged(context: &SubtaskContext, record: &DdlRecord) -> Result<bool, Failure> {
    let [(object, _)] = record.before.as_slice() else { return Ok(false) };
    let Some(table) = &object.table else { return Ok(false) };
    Ok(Tables::new(context, StoredTables::default())?
        .catalog
        .is_merged(&TableName::new(&object.schema, table)))
}

/// A DDL that was about to run when the definitions were stored: it has run if its transaction is in the set.
pub fn settle_definitions(mut stored: StoredTables, executed: &ExecutedSet) -> (StoredTables, bool) {
    let Some(pending) = stored.pending.take() else { return (stored, false) };
    if !executed.contains_text(&pending.transaction) {
        return (stored, false);
    }
    stored.tables.retain(|t| {
        !pending.gone.iter().any(|(s, n)| *s == t.schema && *n == t.table)
            && !pending.after.iter().any(|a| a.name() == t.name())
    });
    stored.tables.extend(pending.after.into_iter().map(Arc::new));
    stored.online = pending.online.unwrap_or(stored.online);
    stored.charsets.extend(pending.charsets);
    (stored, true)
}
