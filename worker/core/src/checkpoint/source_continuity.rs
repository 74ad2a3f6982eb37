//! Checks that the executed set is still valid for the server at the source's address.
use dm_binlog::{BinlogPosition, Flavor, Gtid, GtidSet};
use dm_proto::{
    advice::{Advice, SAME_SERVER_ALTERNATIVE},
    error::Code,
};
use dm_target::{CheckpointRow, ExecutedSet, ResumePoint};
use dm_worker_db::{
    failure::Failure,
    source::{SourceFingerprint, SourceGtids},
};
use tracing::warn;

use super::{
    applied_before::AppliedBefore, earlier_gtids::lacks_only_earlier_gtids, galera::check_same_numbering,
    late_replica::wait_for_late_replica, resume_location::ResumeLocation,
    verify_source::verify_source_fingerprint,
};
use crate::context::SubtaskContext;

/// The name under which this check reports its findings.
const CHECK: &str = "source_continuity";

/// Fails unless the source has all applied transactions under the same ids: it must have their GTIDs or, in
/// position mode, be the same server. Returns the source's GTIDs in GTID mode.
pub async fn check_source_continuity(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
    executed: &ExecutedSet,
) -> Result<Option<SourceGtids>, Failure> {
    check_replication_mode(context, executed)?;
    let is_same_server = context.identity.has_binlog_of(&checkpoint.source_identity);

    if !matches!(executed, ExecutedSet::Position(_)) {
        if !is_same_server && !context.identity.has_portable_gtids() {
            let fingerprint = SourceFingerprint::parse(&checkpoint.source_fingerprint)?;
            Box::pin(check_same_numbering(context, &checkpoint.source_identity, fingerprint, executed))
                .await?;
        }
        return check_has_applied_gtids(context, checkpoint, executed).await.map(Some);
    }

    if !is_same_server {
        return Err(other_server_error(context, checkpoint, executed)?);
    }
    context.status.set_findings(CHECK, switched_to_positions_finding(context, checkpoint).as_slice());
    Ok(None)
}

/// Returns the finding for a task that replicates by position, if it has started by GTID.
fn switched_to_positions_finding(context: &SubtaskContext, checkpoint: &CheckpointRow) -> Option<Failure> {
    // A task that has started by position is still in its first generation, so only later generations count.
    let has_switched =
        context.identity.flavor == Flavor::MariaDb && context.gtid_mode() && checkpoint.generation > 1;
    if !has_switched {
        return None;
    }

    let current = context.identity.unique_id();
    let message = format!(
        "the source has logged a GTID out of order, so the task replicates by binlog position from server \
         {current}, and cannot follow a failover"
    );
    Some(Failure::new(Code::ReplicatingByPosition, message))
}

/// Returns the failure of a task that replicates by position, and whose source cannot prove that it has the same binlog.
fn other_server_error(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
    executed: &ExecutedSet,
) -> Result<Failure, Failure> {
    let failure = Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "the task replicates by binlog position from server {}, but the source's address leads to server {}, \
             whose binlog does not have the last event that the task has applied",
            checkpoint.source_identity,
            context.identity.unique_id()
        ),
    );

    // An idle source may have logged no event since the load, or have purged its last one. It then cannot prove that it
    // is the same server, so the advice below offers to continue at the checkpoint's position.
    let fingerprint = SourceFingerprint::parse(&checkpoint.source_fingerprint)?;
    let was_idle = fingerprint.is_none_or(|stored| stored.applied.is_none() || stored.reached.is_some());
    let ResumePoint::Position(Some(BinlogPosition { file, pos })) = executed.resume_point() else {
        return Ok(failure);
    };
    // A start at the position would repeat the transactions that are applied after a gap, so the set must have no gap.
    if !was_idle || *executed != executed.without_explicit() {
        return Ok(failure);
    }
    // The advice below starts an incremental task, which cannot have a `transform`.
    if !context.subtask.transform.is_empty() {
        return Ok(failure);
    }
    Ok(failure.edit_workaround(|reload| {
        Advice::from(format!(
            "{SAME_SERVER_ALTERNATIVE} with a new identity on its own binlog files, run `dmctl stop-task`, set \
             `task-mode: incremental` and `meta: {{binlog-name: {file}, binlog-pos: {pos}}}` in the task file, then run \
             `dmctl start-task --remove-meta`. "
        )) + reload
    }))
}

/// Returns the source's GTIDs. Fails if a replicated transaction is missing: the source is then another
/// server, or has lost data. Only warns about missing GTIDs from before the task's start.
async fn check_has_applied_gtids(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
    applied: &ExecutedSet,
) -> Result<SourceGtids, Failure> {
    let fingerprint = SourceFingerprint::parse(&checkpoint.source_fingerprint)?;
    let source = SourceGtids::read(&context.source, &context.identity).await?;
    let missing = source.missing_gtids(applied);

    let earlier = tolerated_gtids(context, checkpoint, &source, applied, &missing)?;
    let finding = earlier.as_ref().map(|earlier| {
        let server = context.identity.unique_id();
        let message =
            format!("source server {server} lacks GTIDs from before the start of the task: {earlier}");
        Failure::new(Code::SourceLacksEarlierGtids, message)
    });
    context.status.set_findings(CHECK, finding.as_slice());
    context.status.set_tolerated_gtids(earlier);

    if missing.is_empty()
        || finding.is_some()
        || Box::pin(binlog_has_applied_gtids(context, &source, applied, fingerprint.as_ref())).await?
    {
        return Ok(source);
    }

    let failure = missing_gtids_error(context, &source, &missing, fingerprint.as_ref());
    let has_failed_over = !context.identity.has_binlog_of(&checkpoint.source_identity)
        || context.identity.reads_previous_server();
    Err(if has_failed_over { wait_for_late_replica(failure, &context.identity) } else { failure })
}

/// Returns the `missing` GTIDs if there are any, and the task can continue without them.
fn tolerated_gtids(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
    source: &SourceGtids,
    applied: &ExecutedSet,
    missing: &str,
) -> Result<Option<GtidSet>, Failure> {
    let records = AppliedBefore::parse(&checkpoint.windows)?;
    let Some(start) = records.iter().find_map(AppliedBefore::start_gtids) else { return Ok(None) };
    if missing.is_empty() {
        return Ok(None);
    }

    let parse = |text: &str| {
        GtidSet::parse(context.identity.flavor, text).map_err(|e| {
            Failure::new(
                Code::CheckpointBroken,
                format!("cannot parse the GTID set {text:?} in the checkpoint"),
            )
            .cause(e)
        })
    };
    let missing = parse(missing)?;
    let start = parse(start)?;

    let is_tolerated = lacks_only_earlier_gtids(&context.identity, source, applied, &start, &missing);
    Ok(is_tolerated.then_some(missing))
}

/// Returns whether the binlog of a MariaDB source has the applied GTIDs that its variables do not show. A
/// lower sequence number replaces the higher one in `gtid_binlog_state`.
async fn binlog_has_applied_gtids(
    context: &SubtaskContext,
    source: &SourceGtids,
    applied: &ExecutedSet,
    fingerprint: Option<&SourceFingerprint>,
) -> Result<bool, Failure> {
    let ExecutedSet::MariaDb(applied) = applied else { return Ok(false) };
    let Some(location) = ResumeLocation::find(context, fingerprint).await? else { return Ok(false) };
    match verify_source_fingerprint(context, fingerprint, false).await {
        Err(failure) if failure.error.is(Code::SourceIdentityChanged) => return Ok(false),
        verified => verified?,
    };

    let missing = applied.last().filter(|gtid| !source.contains(gtid)).collect();
    location.binlog_has(context, missing).await
}

fn missing_gtids_error(
    context: &SubtaskContext,
    source: &SourceGtids,
    missing: &str,
    fingerprint: Option<&SourceFingerprint>,
) -> Failure {
    let mut failure = Failure::new(
        Code::SourceLacksTransactions,
        format!("the source lacks transactions that are applied on the target: {missing}"),
    );
    if !context.identity.enforces_gtids() {
        failure = failure
            .context("gtid_strict_mode of the source is OFF, so it may have logged lower sequence numbers");
    }

    // A source that has the last applied transaction is not lagging. It may have been restored from a backup
    // without the older GTIDs, so the workaround explains how to mark them as executed.
    let applied = fingerprint.and_then(|fingerprint| fingerprint.applied.as_ref());
    let last = applied.and_then(|applied| Gtid::parse(context.identity.flavor, &applied.gtid).ok());
    if !last.is_some_and(|last| source.contains(&last)) {
        return failure;
    }
    let Some(accepts) = source.mark_executed_sql(missing) else { return failure };
    failure.workaround(format!(
        "If the source was restored from a backup that has the rows of these transactions, run \
         `{accepts}` there, then `resume-task`. If it lacks their rows, point the source at the server \
         that the task replicated from."
    ))
}

/// Fails if the task runs by GTID and the source has another flavour or no longer provides GTIDs. A task that
/// started by position continues by position, even if the source has enabled GTIDs since.
fn check_replication_mode(context: &SubtaskContext, executed: &ExecutedSet) -> Result<(), Failure> {
    let flavor = match executed {
        ExecutedSet::Position(_) => {
            if context.source.enable_gtid && context.gtid_mode() {
                warn!(
                    "the task replicates by binlog position and continues by position; to switch to GTIDs: \
                     pause-task, put the position that query-status shows into `meta`, stop-task, \
                     start-task --remove-meta"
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
                "the task has replicated from a {flavor} server, but the source's address leads to a {} \
                 server",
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
        format!("the task replicates by GTID, but {setting} of the source was switched off"),
    )
    .workaround(format!("Set {setting}=ON on the source again, then run `resume-task`.")))
}
