//! Resumes from the relay log of a previous source server, if the promoted server lacks the binlog that the task needs.
//!
//! One run of the sync unit applies that log under the previous server's identity. The next run then follows the failover
//! as if the task had never been behind.
use std::time::Duration;

use dm_binlog::GtidSet;
use dm_proto::error::Code;
use dm_replication::StartAt;
use dm_target::{ResumePoint, ResumeState};
use dm_worker_core::{context::SubtaskContext, stream::BinlogFeed};
use dm_worker_db::{
    failure::Failure,
    source::{FirstEvent, SourceFingerprint, SourceGtids, binlog_failure, read_stream_start},
};
use tracing::{info, warn};

/// How long to wait for the relay log, which a worker may still be opening while it starts the subtasks.
const RELAY_OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The relay log of a previous source server, from the task's checkpoint on.
pub(crate) struct PreviousServer {
    /// The subtask's context with the previous server's identity.
    pub context: SubtaskContext,
    pub stream: PreviousStream,
    /// Why the current server cannot replace the log.
    pub missing_binlog: Failure,
}

pub(crate) struct PreviousStream {
    pub feed: BinlogFeed,
    /// The transactions of the current server. The log may end with others, which the failover has lost.
    pub surviving: SourceGtids,
}

impl PreviousServer {
    /// Opens the previous server's relay log if the source has failed over, and only that log has the next
    /// transactions. Returns `None` if the log is not needed or not available. The unit then reads the current server
    /// as usual.
    pub(crate) async fn open(
        context: &SubtaskContext,
        resume: &ResumeState,
    ) -> Result<Option<Self>, Failure> {
        let Some(relay) = context.process.statuses.relay(&context.source_id) else { return Ok(None) };
        let Some(gap) = find_failover_gap(context, resume).await? else { return Ok(None) };

        let Ok(log) = tokio::time::timeout(RELAY_OPEN_TIMEOUT, relay.wait_for_log()).await else {
            return Ok(None);
        };
        let opened = log.open_previous_server(&context.identity.unique_id(), &gap.applied).await;
        let opened = opened.unwrap_or_else(|error| {
            warn!(%error, "cannot read the relay log of the previous source server");
            None
        });
        let Some((server, reader)) = opened else { return Ok(None) };

        info!(%server, "the source lacks the binlog after the checkpoint; reading the relay log of its previous server");
        let surviving = SourceGtids::read(&context.source, &context.identity).await?;
        let context =
            SubtaskContext { identity: context.identity.reading_relay_log_of(server), ..context.clone() };
        let feed = BinlogFeed::from_finished_relay_log(&context, reader);
        Ok(Some(Self {
            context,
            stream: PreviousStream { feed, surviving },
            missing_binlog: gap.missing_binlog,
        }))
    }
}

/// The transactions after the checkpoint, which the source's current server lacks since a failover.
struct FailoverGap {
    /// The applied transactions, after which the gap begins.
    applied: GtidSet,
    /// The failure with which the current server rejects the stream.
    missing_binlog: Failure,
}

/// Returns the gap if the source has failed over to a server that cannot continue the stream.
async fn find_failover_gap(
    context: &SubtaskContext,
    resume: &ResumeState,
) -> Result<Option<FailoverGap>, Failure> {
    let Some(checkpoint) = &resume.checkpoint else { return Ok(None) };
    let ResumePoint::Gtid(applied) = resume.executed.resume_point() else { return Ok(None) };

    let fingerprint = SourceFingerprint::parse(&checkpoint.source_fingerprint)?;
    let has_failed_over = fingerprint.is_none_or(|stored| !context.identity.has_binlog_of(&stored.server));
    if !has_failed_over || !context.identity.has_portable_gtids() {
        return Ok(None);
    }
    let Some(missing_binlog) = probe_binlog(context, &applied).await? else { return Ok(None) };
    Ok(Some(FailoverGap { applied, missing_binlog }))
}

/// Returns the failure with which the source rejects a stream after `applied`, if it lacks those transactions.
async fn probe_binlog(context: &SubtaskContext, applied: &GtidSet) -> Result<Option<Failure>, Failure> {
    let start = StartAt::Gtid(applied.clone());
    let response = read_stream_start(&context.source, &context.identity, start, FirstEvent::Ignore).await?;
    // The stream reports any other error itself.
    let failure = response.err().map(|error| binlog_failure(&error));
    Ok(failure.filter(|failure| failure.error.is(Code::SourceLacksTransactions)))
}
