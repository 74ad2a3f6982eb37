//! Finds the transactions that a promoted replica had executed by itself, before the task's checkpoint.
//!
//! The task has never seen them, so the stream would deliver them now, after the newer changes of the same rows. The
//! search runs before anything is applied from the new server, so that every attempt repeats it until the user decides.
use dm_binlog::{BinlogPosition, Gtid, GtidSet, Tag};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{ExecutedSet, ResumePoint, TxnId};
use dm_worker_core::{
    added::objects_changed_by,
    context::SubtaskContext,
    guards::is_ignored,
    rules::Rules,
    transaction::{BinlogRange, SpooledEvent, Transaction, find_operator},
};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    source::{SourceCatalog, SourceFingerprint, SourceGtids},
};
use tracing::warn;

use crate::{pending_operators::PendingOperators, stop_point::with_stop_point};

/// The name in `ignore-checking-items`.
const ITEM: &str = "source_history";

/// The last transaction that the target has applied.
struct LastApplied {
    gtid: Gtid,
    /// On MariaDB, the previous transaction of the same domain.
    predecessor: Option<Gtid>,
}

/// Fails at the first transaction that the promoted replica had executed by itself, if it changes a migrated table and
/// has no binlog operator.
pub(super) async fn check_local_writes(
    context: &SubtaskContext,
    source: &SourceGtids,
    executed: &ExecutedSet,
    fingerprint: Option<&SourceFingerprint>,
) -> Result<(), Failure> {
    let ResumePoint::Gtid(applied) = executed.resume_point() else { return Ok(()) };
    if is_ignored(&context.subtask, ITEM) {
        return Ok(());
    }

    let Some(checkpoint) = locate_checkpoint(context, source, executed, fingerprint).await? else {
        warn!("cannot find the checkpoint in the new source server's binlog, to check for its local writes");
        return Ok(());
    };

    let rules = Rules::for_attempt(context)?;
    let operators = PendingOperators::new(context);
    let mut range = BinlogRange::of_subtask(context, StartAt::Gtid(applied), checkpoint.clone()).await?;
    while let Some(transaction) = range.next_transaction().await?.filter(|next| next.start < checkpoint) {
        let Some(gtid) = &transaction.gtid else { continue };
        let is_local =
            !executed.contains(&TxnId::Gtid(gtid.clone())) && is_local_write(context, executed, gtid);
        let position = transaction.position();
        let is_decided = [&transaction.start, position]
            .into_iter()
            .any(|at| find_operator(operators.list(), at, Some(gtid)).is_some());
        if is_local && !is_decided && changes_migrated_table(&rules, &transaction)? {
            let message = format!(
                "the new source server has executed transaction {gtid} at {} by itself, before the task's checkpoint at {}",
                transaction.start.text(),
                checkpoint.text()
            );
            let failure = Failure::new(Code::SourceHasLocalWrite, message);
            return Err(with_stop_point(failure, context, position, Some(gtid)));
        }
    }
    Ok(())
}

/// Returns the position of the last applied transaction in the new server's binlog, if that still has it.
async fn locate_checkpoint(
    context: &SubtaskContext,
    source: &SourceGtids,
    executed: &ExecutedSet,
    fingerprint: Option<&SourceFingerprint>,
) -> Result<Option<BinlogPosition>, Failure> {
    let last = fingerprinted_transaction(context, fingerprint)
        .or_else(|| last_copied_transaction(executed, fingerprint));
    let Some(last) = last else { return Ok(None) };

    let end = SourceCatalog::new(context.source.clone()).binlog_end().await?.position;
    let searching = async {
        let start = StartAt::Gtid(source.set_without(&last.gtid, last.predecessor.as_ref()));
        BinlogRange::of_subtask(context, start, end).await?.next_transaction().await
    };
    match Box::pin(searching).await {
        Ok(found) => Ok(found.map(|transaction| transaction.start)),
        // The check of the source's fingerprint decides whether a purged or diverged binlog stops the task, so that
        // error is not returned here.
        Err(failure) if failure.retry_policy == RetryPolicy::Manual => Ok(None),
        Err(failure) => Err(failure),
    }
}

fn fingerprinted_transaction(
    context: &SubtaskContext,
    fingerprint: Option<&SourceFingerprint>,
) -> Option<LastApplied> {
    let applied = fingerprint?.applied.as_ref()?;
    let parse = |text: &str| Gtid::parse(context.identity.flavor, text).ok();
    Some(LastApplied { gtid: parse(&applied.gtid)?, predecessor: parse(&applied.before) })
}

/// Returns the previous server's last transaction in a checkpoint that has only the load's rows.
fn last_copied_transaction(
    executed: &ExecutedSet,
    fingerprint: Option<&SourceFingerprint>,
) -> Option<LastApplied> {
    match executed {
        ExecutedSet::MySql(GtidSet::MySql(set)) => {
            let previous_server = &fingerprint?.server;
            let mut last_of_each = set.sources().filter_map(|(sid, tag, intervals)| {
                Some(Gtid::MySql { sid: *sid, tag: tag.clone(), gno: intervals.last()?.1 })
            });
            let gtid = last_of_each.find(|gtid| previous_server.ends_with(&server_uuid(gtid)))?;
            Some(LastApplied { gtid, predecessor: None })
        }
        ExecutedSet::MariaDb(set) => {
            let last = set.last().next()?;
            let Gtid::MariaDb { domain, server, seq } = last else { return None };
            let predecessor =
                if seq > 1 { Some(Gtid::MariaDb { domain, server, seq: seq - 1 }) } else { None };
            Some(LastApplied { gtid: last, predecessor })
        }
        ExecutedSet::MySql(GtidSet::MariaDb(_)) | ExecutedSet::Position(_) => None,
    }
}

/// Returns the UUID of the server on which a MySQL transaction has originated.
fn server_uuid(gtid: &Gtid) -> String {
    gtid.to_string().split(':').next().unwrap_or_default().to_owned()
}

/// Returns whether an unapplied transaction has not come through the previous server. Its position alone does not show
/// that, because a replica with parallel appliers may log the previous server's transactions in another order. Those
/// are harmless, since the replica never reorders two transactions that change the same row.
fn is_local_write(context: &SubtaskContext, executed: &ExecutedSet, gtid: &Gtid) -> bool {
    let is_own = match gtid {
        Gtid::MySql { .. } => server_uuid(gtid) == context.identity.variable("server_uuid"),
        Gtid::MariaDb { server, .. } => *server == context.identity.server_id,
    };
    let first_of_origin = match *gtid {
        Gtid::MySql { sid, .. } => Gtid::MySql { sid, tag: Tag::default(), gno: 1 },
        Gtid::MariaDb { domain, server, .. } => Gtid::MariaDb { domain, server, seq: 1 },
    };
    is_own || !executed.contains(&TxnId::Gtid(first_of_origin))
}

fn changes_migrated_table(rules: &Rules, transaction: &Transaction) -> Result<bool, Failure> {
    let statements = transaction.ddl.iter().flat_map(|ddl| &ddl.statements);
    if statements.flat_map(objects_changed_by).any(|name| rules.migrates(name)) {
        return Ok(true);
    }

    let mut events = transaction.events.read()?;
    while let Some(event) = events.next_event()? {
        // The rows of excluded tables are only counted, so any spooled row event belongs to a migrated table.
        if matches!(event, SpooledEvent::Rows(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}
