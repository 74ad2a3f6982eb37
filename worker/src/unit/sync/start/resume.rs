//! Where the stream begins, and whether the source is still the one that was followed.
use dm_binlog::{BinlogPosition, Flavor, Gtid, LAST_32_BIT_POSITION};
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{Attachment, DdlRecord, ExecutedSet, Resume, ResumePoint, TargetError, TxnId};
use tracing::warn;

use super::{
    Start,
    begin::{begin, begin_from},
    unfinished_ddl::{Settled, settle, settle_definitions},
};
use crate::{
    context::SubtaskContext,
    failure::Failure,
    unit::{
        added::go_on,
        applied_before::AppliedBefore,
        sync::{
            checkpoint::dm_checkpoint::DmTables,
            operators::stop::stopped,
            rows::safe_mode::SafeMode,
            tables::{at_target::AtTarget, registry::Tables},
        },
        target_failure,
    },
    upstream::{SourceGtids, SourceProof},
};

/// Reads the target's rows and asks the source.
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
            "Please give the stream a start: execute `stop-task`, then `start-task --start-time=TIME`; or set `meta` in the task's file, then execute `start-task --remove-meta`.",
        ));
    }
    if let Some(ahead) = dm.checkpoint.as_ref().filter(|c| c.is_ahead_of(&resume.executed)) {
        warn!(ours = %resume.executed, "DM has replicated more than this task's checkpoint says: the task begins at DM's checkpoint");
        return begin_from(context, attachment, &dm, ahead).await;
    }
    go_on(context, Some(attachment), resume).await?;
    let mut executed = resume.executed.clone();
    let mut done_ddl = resume.done_ddl.clone();
    let (stored, at_target) = AtTarget::read(checkpoint)?;
    if let Some(record) = &resume.unfinished_ddl {
        let start = stored.pending.as_ref().filter(|p| p.transaction == record.txn_text);
        let start = start.map(|p| BinlogPosition { file: p.file.clone(), pos: p.pos }).unwrap_or_default();
        let gtid = match &record.txn {
            Some(TxnId::Gtid(gtid)) => Some(gtid),
            _ => None,
        };
        let settled = settle(context, attachment, record, &start, gtid).await;
        match (settled.map_err(|f| stopped(f, context, &start, gtid))?, &record.txn) {
            (Settled::Forgotten, _) => {}
            (Settled::Done, Some(txn)) if record.last => executed.insert(txn).map_err(|e| target(&e))?,
            (Settled::Done, _) => done_ddl.push(DdlRecord { done: true, ..record.clone() }),
        }
    }
    let was_pending = stored.pending.is_some();
    let (stored, _) = settle_definitions(stored, &executed);
    let mut tables = Tables::new(context, stored)?;
    if was_pending {
        // Other sources wait for the end of a statement that removes tables.
        tables.catalog.store_again();
    }
    same_mode(context, &executed)?;
    let proof = SourceProof::parse(&checkpoint.position_proof)?;
    let known = match &executed {
        ExecutedSet::MySql(_) | ExecutedSet::MariaDb(_) => {
            let source = source_has(context, &executed, proof.as_ref()).await?;
            // Where numbers may be out of order, only the server's own search says what comes behind the set.
            let sure = context.identity.has_gtids() && !source.has_purged_beyond(&executed);
            proof.as_ref().and_then(|p| settled(context, p)).filter(|_| sure)
        }
        ExecutedSet::Position(_) => {
            let now = context.identity.text();
            if checkpoint.source_identity != now {
                return Err(Failure::new(
                    Code::SourceIdentityChanged,
                    format!(
                        "the task follows binlog positions of server {}, and the source's address leads to server {now}, whose binlog has other positions",
                        checkpoint.source_identity
                    ),
                ));
            }
            None
        }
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

/// The end of what is applied without a gap in this server's binlog.
fn settled(context: &SubtaskContext, proof: &SourceProof) -> Option<BinlogPosition> {
    let applied = proof.applied.as_ref().filter(|a| a.settled && a.end <= LAST_32_BIT_POSITION)?;
    (proof.server == context.identity.text())
        .then(|| BinlogPosition { file: proof.file.clone(), pos: applied.end })
}

/// A source that lacks a transaction that we applied is another one, or has lost it.
async fn source_has(
    context: &SubtaskContext,
    applied: &ExecutedSet,
    proof: Option<&SourceProof>,
) -> Result<SourceGtids, Failure> {
    let source = SourceGtids::read(&context.source, &context.identity).await?;
    let missing = source.missing(applied);
    if missing.is_empty() {
        return Ok(source);
    }
    let failure = Failure::new(
        Code::SourceLacksTransactions,
        format!("the source lacks transactions that are applied at the target: {missing}"),
    );
    let failure = match context.identity.has_gtids() {
        true => failure,
        false => failure
            .context("gtid_strict_mode of the source is OFF, and it may have logged lower numbers since"),
    };
    // With the last one there it is not behind: it may have been made of a copy that came without the older names.
    let last = proof.and_then(|p| Gtid::parse(context.identity.flavor, &p.applied.as_ref()?.gtid).ok());
    let Some(accepts) = last.filter(|last| source.has(last)).and_then(|_| source.accepts(&missing)) else {
        return Err(failure);
    };
    Err(failure.workaround(format!(
        "If the source was restored from a copy that has the rows of these transactions, please execute `{accepts}` there, \
         then `resume-task`. If it lacks their rows, please point the source to the server that was followed."
    )))
}

/// A stream goes on as it began, also where the source has got GTIDs since; what is named by GTID needs a source that
/// gives them.
fn same_mode(context: &SubtaskContext, executed: &ExecutedSet) -> Result<(), Failure> {
    let flavor = match executed {
        ExecutedSet::Position(_) => {
            if context.source.enable_gtid && context.gtid_mode() {
                warn!(
                    "the task began by position and goes on so; to change to GTIDs: pause-task, put the position that query-status shows into `meta`, stop-task, start-task --remove-meta"
                );
            }
            return Ok(());
        }
        ExecutedSet::MySql(_) => Flavor::MySql,
        ExecutedSet::MariaDb(_) => Flavor::MariaDb,
    };
    if context.identity.flavor != flavor {
        return Err(Failure::new(
            Code::SourceIdentityChanged,
            format!(
                "the task has followed a {flavor} server, and the source's address leads to a server of {}",
                context.identity.flavor
            ),
        ));
    }
    if context.gtid_mode() {
        return Ok(());
    }
    let (code, setting) = match flavor {
        Flavor::MySql => (Code::CheckGtidMode, "gtid_mode"),
        Flavor::MariaDb => (Code::GtidStrictModeOff, "gtid_strict_mode"),
    };
    Err(Failure::new(
        code,
        format!("the task names transactions by GTID, and {setting} of the source was switched off"),
    )
    .workaround(format!("Please set {setting}=ON at the source again, then execute `resume-task`.")))
}
