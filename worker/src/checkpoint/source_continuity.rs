//! Checks that the executed set is still valid for the server at the source's address.
use dm_binlog::{Flavor, Gtid};
use dm_proto::error::Code;
use dm_target::{CheckpointRow, ExecutedSet};
use tracing::warn;

use crate::{
    context::SubtaskContext,
    failure::Failure,
    source::{SourceFingerprint, SourceGtids},
};

/// Fails unless the source has all applied transactions under the same ids: it must have their GTIDs or, in
/// position mode, be the same server. Returns the source's GTIDs in GTID mode.
pub async fn check_source_continuity(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
    executed: &ExecutedSet,
) -> Result<Option<SourceGtids>, Failure> {
    check_replication_mode(context, executed)?;
    if !matches!(executed, ExecutedSet::Position(_)) {
        let fingerprint = SourceFingerprint::parse(&checkpoint.source_fingerprint)?;
        return check_has_applied_gtids(context, executed, fingerprint.as_ref()).await.map(Some);
    }
    let (previous, current) = (&checkpoint.source_identity, context.identity.unique_id());
    if *previous == current {
        return Ok(None);
    }
    Err(Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "the task replicates by binlog position from server {previous}, but the source's address \
             leads to server {current}, whose binlog has different positions"
        ),
    ))
}

/// Returns the source's GTIDs. Fails if an applied transaction is missing: the source is then another server,
/// or has lost data.
async fn check_has_applied_gtids(
    context: &SubtaskContext,
    applied: &ExecutedSet,
    fingerprint: Option<&SourceFingerprint>,
) -> Result<SourceGtids, Failure> {
    let source = SourceGtids::read(&context.source, &context.identity).await?;
    let missing = source.missing_gtids(applied);
    if missing.is_empty() {
        return Ok(source);
    }
    let failure = Failure::new(
        Code::SourceLacksTransactions,
        format!("the source lacks transactions that are applied on the target: {missing}"),
    );
    let failure = match context.identity.enforces_gtids() {
        true => failure,
        false => failure
            .context("gtid_strict_mode of the source is OFF, so it may have logged lower sequence numbers"),
    };
    // A source that has the last applied transaction is not lagging. It may have been restored from a backup
    // without the older GTIDs.
    let last = fingerprint.and_then(|p| Gtid::parse(context.identity.flavor, &p.applied.as_ref()?.gtid).ok());
    let Some(accepts) =
        last.filter(|last| source.contains(last)).and_then(|_| source.mark_executed_sql(&missing))
    else {
        return Err(failure);
    };
    Err(failure.workaround(format!(
        "If the source was restored from a backup that has the rows of these transactions, run \
         `{accepts}` there, then `resume-task`. If it lacks their rows, point the source at the server \
         that the task replicated from."
    )))
}

/// Fails if the task runs by GTID and the source has another flavour or no longer provides GTIDs. A task that
/// started by position continues by position, even if the source has enabled GTIDs since.
fn check_replication_mode(context: &SubtaskContext, executed: &ExecutedSet) -> Result<(), Failure> {
    let flavor = match executed {
        ExecutedSet::Position(_) => {
            if context.source.enable_gtid && context.gtid_mode() {
                warn!(
                    "the task started by binlog position and continues by position; to switch to GTIDs: \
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
