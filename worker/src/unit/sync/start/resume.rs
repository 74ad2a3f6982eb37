//! Resumes a binlog stream from its checkpoint.
use dm_binlog::{BinlogPosition, LAST_32_BIT_POSITION};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{Attachment, DdlRecord, Resume, ResumePoint, TargetError, TxnId};
use tracing::warn;

use super::{
    Start,
    begin::{begin, begin_from},
    unfinished_ddl::{Settled, settle, settle_definitions},
};
use crate::{
    checkpoint::{applied_before::AppliedBefore, dm_checkpoint::DmTables, same_source::same_source},
    context::SubtaskContext,
    failure::Failure,
    source::SourceProof,
    tables::{at_target::AtTarget, registry::Tables},
    target::errors::target_failure,
    unit::{
        added::store_rules,
        sync::{operators::stop::stopped, rows::safe_mode::SafeMode},
    },
};

/// Returns the pipeline's initial state from the checkpoint, after resolving any unfinished DDL and checking
/// the source. Starts a new stream if there is no checkpoint, or if DM's checkpoint is ahead.
pub async fn prepare(
    context: &SubtaskContext,
    attachment: &Attachment,
    resume: &Resume,
) -> Result<Start, Failure> {
    let target = |e: &TargetError| target_failure(&context.process, &context.task, &context.source_id, e);
    let dm = DmTables::read(context, resume.checkpoint.is_none()).await?;
    let dm_table = dm.present;
    let Some(checkpoint) = &resume.checkpoint else {
        return begin(context, attachment, &dm).await;
    };
    if checkpoint.source_identity.is_empty() {
        let message = "the tables were loaded from dump files, and no binlog position is recorded for them";
        return Err(Failure::new(Code::MetaMissing, message).workaround(
            "Give the task a start position: run `stop-task`, then `start-task --start-time=TIME`; or set \
             `meta` in the task file, then run `start-task --remove-meta`.",
        ));
    }
    if let Some(ahead) = dm.checkpoint.as_ref().filter(|c| c.is_ahead_of(&resume.executed)) {
        warn!(ours = %resume.executed, "DM has replicated beyond this task's checkpoint, so the task starts at DM's checkpoint");
        return begin_from(context, attachment, &dm, ahead).await;
    }
    store_rules(context, attachment, resume).await?;
    let mut executed = resume.executed.clone();
    let mut done_ddl = resume.done_ddl.clone();
    let (stored, at_target) = AtTarget::read(checkpoint)?;
    if let Some(record) = &resume.unfinished_ddl {
        let pending = stored.pending.as_ref().filter(|p| p.transaction == record.txn_text);
        let positions = pending
            .map(|p| [p.statement_pos.unwrap_or(p.pos), p.pos].map(|pos| BinlogPosition::new(&p.file, pos)));
        let positions = positions.unwrap_or_default();
        let gtid = match &record.txn {
            Some(TxnId::Gtid(gtid)) => Some(gtid),
            _ => None,
        };
        let settled = settle(context, attachment, record, &positions, gtid).await;
        match (settled.map_err(|f| stopped(f, context, &positions[0], gtid))?, &record.txn) {
            (Settled::Forgotten, _) => {}
            (Settled::Done, Some(txn)) if record.last => executed.insert(txn).map_err(|e| target(&e))?,
            (Settled::Done, _) => done_ddl.push(DdlRecord { done: true, ..record.clone() }),
        }
    }
    let was_pending = stored.pending.is_some();
    let (stored, _) = settle_definitions(stored, &executed);
    let mut tables = Tables::new(context, stored)?;
    if was_pending {
        // Clear the pending DDL in the checkpoint, because other sources wait for a statement that removes
        // tables.
        tables.catalog.store_again();
    }
    let proof = SourceProof::parse(&checkpoint.position_proof)?;
    let gtids = same_source(context, checkpoint, &executed).await?;
    // If GTIDs may be out of order, only the server's own search finds the transactions that the set lacks.
    let sure =
        gtids.is_some_and(|source| context.identity.has_gtids() && !source.has_purged_beyond(&executed));
    let known = proof.as_ref().and_then(|p| settled(context, p)).filter(|_| sure);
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
    let safe_mode = SafeMode::new(context, AppliedBefore::parse(&checkpoint.windows)?)?;
    Ok(Start {
        at,
        executed,
        done_ddl,
        tables,
        at_target,
        proof,
        known,
        safe_mode,
        position,
        fresh: false,
        dm_table,
    })
}

/// Returns the position up to which the current server's binlog is applied without a gap, if the fingerprint
/// shows it.
fn settled(context: &SubtaskContext, fingerprint: &SourceProof) -> Option<BinlogPosition> {
    let applied = fingerprint.applied.as_ref().filter(|a| a.settled && a.end <= LAST_32_BIT_POSITION)?;
    (fingerprint.server == context.identity.text())
        .then(|| BinlogPosition { file: fingerprint.file.clone(), pos: applied.end })
}
