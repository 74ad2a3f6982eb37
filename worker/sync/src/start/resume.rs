//! Resumes a binlog stream from its checkpoint.
use std::sync::Arc;

use dm_binlog::{BinlogPosition, LAST_32_BIT_POSITION};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{Attachment, DdlRecord, ExecutedSet, ResumePoint, ResumeState};
use dm_worker_core::{
    added::store_rules,
    checkpoint::{AppliedBefore, DmTables, PendingDdl, check_source_continuity},
    context::SubtaskContext,
    tables::{PersistedDefinitions, TableRegistry},
    target_server::target_failure,
};
use dm_worker_db::{failure::Failure, source::SourceFingerprint};
use tracing::warn;

use super::{
    StreamStart,
    begin::{start_from_dm_checkpoint, start_new_stream},
    local_writes::check_local_writes,
    unfinished_ddl::{DdlLocation, DdlRecovery, recover_unfinished_ddl, resolve_pending_definitions},
};
use crate::{rows::safe_mode::SafeMode, stop_point::with_stop_point};

/// Returns the pipeline's initial state from the checkpoint, after resolving any unfinished DDL and checking
/// the source. Starts a new stream if there is no checkpoint, or if DM's checkpoint is ahead.
pub(crate) async fn prepare_stream_start(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &ResumeState,
) -> Result<StreamStart, Failure> {
    let dm = DmTables::read(context, resume.checkpoint.is_none()).await?;
    let dm_table = dm.present;
    let Some(checkpoint) = &resume.checkpoint else {
        return start_new_stream(context, attachment, &dm).await;
    };
    if checkpoint.source_identity.is_empty() {
        let message = "the tables were loaded from dump files, and no binlog position is recorded for them";
        return Err(Failure::new(Code::MetaMissing, message).workaround(
            "Give the task a start position: run `stop-task`, then `start-task --start-time=TIME`; or set \
             `meta` in the task file, then run `start-task --remove-meta`.",
        ));
    }

    // After a partial restore of the target, DM's row can be one that this task has written, and cover the commits that
    // are lost. So the row is ignored if the target has lost commits.
    if !resume.has_lost_commits
        && let Some(ahead) = dm.checkpoint.as_ref().filter(|c| c.is_ahead_of(&resume.executed))
    {
        warn!(ours = %resume.executed, "DM has replicated beyond this task's checkpoint, so the task starts at DM's checkpoint");
        return start_from_dm_checkpoint(context, attachment, &dm, ahead).await;
    }

    store_rules(context, attachment, resume).await?;
    let mut executed = resume.executed.clone();
    let mut done_ddl = resume.done_ddl.clone();
    let (stored, persisted) = PersistedDefinitions::from_checkpoint(checkpoint)?;
    if let Some(record) = &resume.unfinished_ddl {
        settle_unfinished_ddl(
            context,
            attachment,
            record,
            stored.pending.as_ref(),
            &mut executed,
            &mut done_ddl,
        )
        .await?;
    }

    let was_pending = stored.pending.is_some();
    let mut stored = resolve_pending_definitions(stored, &executed);
    let by_position = matches!(executed, ExecutedSet::Position(_));
    for table in stored.tables.iter_mut().filter(|table| !table.known_server.is_empty()) {
        Arc::make_mut(table).set_current_server(&context.identity, by_position);
    }
    let mut tables = TableRegistry::new(context, stored)?;
    tables.tracker.publish_lookalikes();
    if was_pending {
        // Clear the pending DDL in the checkpoint, because other sources wait for a statement that removes
        // tables.
        tables.tracker.mark_changed();
    }

    let fingerprint = SourceFingerprint::parse(&checkpoint.source_fingerprint)?;
    let gtids = check_source_continuity(context, checkpoint, &executed).await?;
    if let Some(source) = &gtids
        && !context.identity.has_binlog_of(&checkpoint.source_identity)
    {
        Box::pin(check_local_writes(context, source, &executed, fingerprint.as_ref())).await?;
    }

    // A MariaDB stream starts at its `ResumeLocation` instead, which also has the GTIDs at that position.
    let can_start_at_position = matches!(executed, ExecutedSet::MySql(_))
        && gtids.is_some_and(|source| !source.has_purged_unapplied(&executed));
    let applied_up_to = match &fingerprint {
        Some(fingerprint) if can_start_at_position => contiguous_applied_position(context, fingerprint),
        _ => None,
    };

    let at = match executed.resume_point() {
        ResumePoint::Gtid(set) => StartAt::Gtid(set),
        ResumePoint::Position(Some(at)) => StartAt::at_or_before(at),
        ResumePoint::Position(None) => {
            return Err(Failure::new(Code::CheckpointBroken, "the checkpoint has no position to start from"));
        }
    };
    let position = match &at {
        StartAt::Position(position) => Some(position.clone()),
        StartAt::Gtid(_) => None,
    };

    let safe_mode = SafeMode::new(context, AppliedBefore::parse(&checkpoint.windows)?).await?;
    Ok(StreamStart {
        at,
        gtids_at_start: None,
        surviving_gtids: None,
        executed,
        done_ddl,
        tables,
        persisted,
        fingerprint,
        applied_up_to,
        safe_mode,
        position,
        fresh: false,
        dm_table,
    })
}

/// Recovers from the DDL statement of `record`. If it counts as executed, adds its transaction to `executed`, or else
/// the record to `done_ddl` if the transaction has further steps.
async fn settle_unfinished_ddl(
    context: &SubtaskContext,
    attachment: &Attachment,
    record: &DdlRecord,
    pending: Option<&PendingDdl>,
    executed: &mut ExecutedSet,
    done_ddl: &mut Vec<DdlRecord>,
) -> Result<(), Failure> {
    let location = DdlLocation::of_record(record, pending);
    let recovery = recover_unfinished_ddl(context, attachment, record, &location)
        .await
        .map_err(|failure| with_stop_point(failure, context, &location.statement, location.gtid))?;

    match (recovery, &record.txn) {
        (DdlRecovery::Discarded, _) => {}
        (DdlRecovery::Executed, Some(txn)) if record.last => {
            executed
                .insert(txn)
                .map_err(|e| target_failure(&context.process, &context.task, &context.source_id, &e))?;
        }
        (DdlRecovery::Executed, _) => done_ddl.push(DdlRecord { done: true, ..record.clone() }),
    }
    Ok(())
}

/// Returns the position up to which the current server's binlog is applied without a gap, if the fingerprint
/// shows it.
fn contiguous_applied_position(
    context: &SubtaskContext,
    fingerprint: &SourceFingerprint,
) -> Option<BinlogPosition> {
    let applied = fingerprint.applied.as_ref()?;
    let is_usable = applied.settled
        && applied.end <= LAST_32_BIT_POSITION
        && context.identity.has_binlog_of(&fingerprint.server);
    if !is_usable {
        return None;
    }
    Some(BinlogPosition { file: fingerprint.file.clone(), pos: applied.end })
}
