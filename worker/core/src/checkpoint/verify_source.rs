//! Verifies on every connect, before anything is applied, that the source has the binlog history that was
//! replicated.
//!
//! On the same server, the last event of an applied transaction must still be at its position, byte for byte.
//! Another server has other files and positions, so there the transaction is requested by GTID, and a time that
//! replicas preserve is compared.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event, FIRST_EVENT_POS, Gtid, GtidSet};
use dm_dial::error_number::ER_SOURCE_FATAL_ERROR_READING_BINLOG;
use dm_proto::error::Code;
use dm_replication::{ReplicationError, ReplicationErrorKind, StartAt};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::Failure,
    source::{
        AppliedEvent, BinlogScan, BinlogStart, FirstEvent, ServerLocation, SourceFingerprint, SourceGtids,
        binlog_failure, corrupt_event_failure, gtid_domain, open_binlog, read_stream_start,
    },
};
use tracing::{info, warn};

use super::{galera::other_node_failure, late_replica::wait_for_late_replica};
use crate::{checkpoint::reload_advice::diverged_source_instructions, context::SubtaskContext};

/// The timeout is long, because the server may have to skip a whole file until it finds a transaction.
const SEARCH_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(60)).with_code(Code::BinlogRead);
const SEARCH_ERROR: &str = "cannot find the last applied transaction in the source's binlog";

/// How far the source's history could be verified.
#[derive(Debug, PartialEq, Eq)]
pub enum SourceVerification {
    /// The last applied transaction is still at its position.
    PositionConfirmed,
    /// The position could not be checked: the server has changed, the file is purged, or there is no
    /// fingerprint.
    PositionUnconfirmed,
}

/// Fails if the source's binlog contradicts the `expected` fingerprint, as it does after a reset or a
/// restore. `by_position` is true if the task identifies transactions by position instead of GTID.
pub async fn verify_source_fingerprint(
    context: &SubtaskContext,
    expected: Option<&SourceFingerprint>,
    by_position: bool,
) -> Result<SourceVerification, Failure> {
    #[cfg(feature = "test-switches")]
    if crate::test_switches::ignores_source_reset() {
        return Ok(SourceVerification::PositionUnconfirmed);
    }

    let Some(expected) = expected.filter(|p| !p.file.is_empty()) else {
        return Ok(SourceVerification::PositionUnconfirmed);
    };

    let now = context.identity.unique_id();
    if expected.server.is_empty() || context.identity.has_binlog_of(&expected.server) {
        return verify_on_same_server(context, expected, by_position).await;
    }

    // In position mode, a change of server has already been rejected.
    let Some(applied) = &expected.applied else { return Ok(SourceVerification::PositionUnconfirmed) };
    info!(before = %expected.server, %now, "the source's address leads to a different server");
    verify_on_other_server(context, applied).await?;
    Ok(SourceVerification::PositionUnconfirmed)
}

/// Fails if the source no longer has its binlog from the snapshot at `since` on, where the stream will start.
/// `expected` is the serialised fingerprint that was taken with the snapshot.
///
/// Without a fingerprint of the current server, the check uses the GTIDs of `since`, and passes if there are
/// none. It also passes for a task that has no fingerprint and does not replicate.
pub async fn check_binlog_retained(
    context: &SubtaskContext,
    since: &ServerLocation,
    expected: &str,
) -> Result<(), Failure> {
    if expected.is_empty() && !context.subtask.task_mode.syncs() {
        // The task has no sync stage, and its account may not be allowed to read the binlog.
        return Ok(());
    }

    let is_current = |server: &str| context.identity.has_binlog_of(server);
    if let Some(expected) = SourceFingerprint::parse(expected)?.filter(|stored| is_current(&stored.server)) {
        return verify_on_same_server(context, &expected, true).await.map(drop);
    }

    if since.at.gtids.is_empty() {
        // Without GTIDs there is nothing to check, because the positions of another server are meaningless here. The
        // load detects a change of server itself.
        return Ok(());
    }

    let has_failed_over = !since.server.is_empty() && !is_current(&since.server);
    if has_failed_over && !context.identity.has_portable_gtids() {
        return Err(other_node_failure(context, &since.server));
    }

    let gtids = GtidSet::parse(context.identity.flavor, &since.at.gtids).map_err(|e| {
        Failure::new(
            Code::CheckpointBroken,
            "cannot parse the snapshot GTID set from which replication starts after the load",
        )
        .cause(e)
    })?;

    let response =
        read_stream_start(&context.source, &context.identity, StartAt::Gtid(gtids), FirstEvent::Ignore)
            .await?;
    let message = "cannot read the source's binlog from the start of the load";
    response.map(drop).map_err(|error| {
        let failure =
            binlog_failure(&error).context(message).reload_workaround(diverged_source_instructions());
        if has_failed_over && error.kind == ReplicationErrorKind::Diverged {
            wait_for_late_replica(failure, &context.identity)
        } else {
            failure
        }
    })
}

/// Compares the fingerprint with the binlog of the server that it was taken from. If the file is purged,
/// falls back to the relay log, a later file, or the source's purged GTIDs.
async fn verify_on_same_server(
    context: &SubtaskContext,
    expected: &SourceFingerprint,
    by_position: bool,
) -> Result<SourceVerification, Failure> {
    // The replication protocol cannot request a position beyond 4 GiB. For an event beyond it, the stream starts at the
    // file's first event (offset 4), and only the file's creation time is compared.
    let applied = expected.applied.as_ref().filter(|a| u32::try_from(a.begin).is_ok());
    let at = applied.map_or(FIRST_EVENT_POS, |a| a.begin);
    let first_event = if applied.is_some() { FirstEvent::Hash } else { FirstEvent::Ignore };
    let response = read_stream_start(
        &context.source,
        &context.identity,
        StartAt::at_or_before(BinlogPosition::new(&expected.file, at)),
        first_event,
    )
    .await?;

    let found = match response {
        Ok(found) => found,
        Err(error) if error.kind == ReplicationErrorKind::Purged => {
            // The relay log may still have the purged file, and continues from there without a gap.
            let Some(found) = read_from_relay_log(context, &expected.file, at).await else {
                verify_without_file(context, expected, by_position, error).await?;
                return Ok(SourceVerification::PositionUnconfirmed);
            };
            found
        }
        Err(error)
            if error.code == Some(ER_SOURCE_FATAL_ERROR_READING_BINLOG)
                && error.kind != ReplicationErrorKind::DuplicateServerId =>
        {
            return Err(
                binlog_reset_error(expected, "it has no event at the checkpoint's position").cause(error)
            );
        }
        Err(error) => return Err(binlog_failure(&error)),
    };

    compare_fingerprint(expected, applied, &found)?;
    Ok(SourceVerification::PositionConfirmed)
}

/// Fails unless the server's history is still the `expected` one, although its file is missing with `error`.
async fn verify_without_file(
    context: &SubtaskContext,
    expected: &SourceFingerprint,
    by_position: bool,
    error: ReplicationError,
) -> Result<(), Failure> {
    // A later file that the stream has reached proves the history just as well, so compare that file instead.
    if let Some(reached) = &expected.reached {
        let start = StartAt::beginning_of_file(&reached.file);
        if let Ok(found) =
            read_stream_start(&context.source, &context.identity, start, FirstEvent::Ignore).await?
        {
            let later = SourceFingerprint {
                file: reached.file.clone(),
                created: reached.created,
                ..SourceFingerprint::default()
            };
            return compare_fingerprint(&later, None, &found);
        }
    }

    if by_position {
        return Err(binlog_missing_error(expected, MissingFile::PurgedOrReset).cause(error));
    }
    match &expected.applied {
        Some(applied) => check_purged_not_reset(context, expected, applied, &error).await,
        None => {
            warn!(file = %expected.file, "the binlog file in which the task started is purged; continuing, because the source \
             has all applied GTIDs");
            Ok(())
        }
    }
}

/// Returns the creation time of a binlog file and the hash of its event at `pos`, if the relay log has them.
pub(super) async fn read_from_relay_log(
    context: &SubtaskContext,
    file: &str,
    pos: u64,
) -> Option<BinlogStart> {
    let log = context.process.statuses.relay(&context.source_id)?.log()?;
    let kept = log.event_at(&context.identity.unique_id(), &BinlogPosition::new(file, pos)).await.ok()??;
    Some(BinlogStart { created: kept.created, server_id: None, event: Some((kept.end, kept.hash)) })
}

/// Fails if the file's creation time or the last applied event differs from the fingerprint.
fn compare_fingerprint(
    expected: &SourceFingerprint,
    applied: Option<&AppliedEvent>,
    found: &BinlogStart,
) -> Result<(), Failure> {
    if found.created != expected.created {
        return Err(binlog_reset_error(
            expected,
            &format!(
                "it was created at Unix time {}, and the replicated file at {}",
                found.created, expected.created
            ),
        ));
    }
    match applied {
        Some(applied) if found.event != Some((applied.end, applied.hash)) => {
            Err(binlog_reset_error(expected, "it has a different event at the checkpoint's position"))
        }
        _ => Ok(()),
    }
}

/// Accepts a missing binlog file if the source lists the last applied GTID as purged. Otherwise the binlog
/// was reset.
async fn check_purged_not_reset(
    context: &SubtaskContext,
    expected: &SourceFingerprint,
    applied: &AppliedEvent,
    error: &ReplicationError,
) -> Result<(), Failure> {
    let Some(gtid) = parse_stored_gtid(context, &applied.gtid)? else {
        return Err(binlog_missing_error(expected, MissingFile::PurgedOrReset).cause(error));
    };

    let purged = match &SourceGtids::read(&context.source, &context.identity).await? {
        source @ SourceGtids::MySql { .. } => source.is_purged(&gtid),
        // The oldest remaining file starts with a list of the GTIDs in the purged files.
        SourceGtids::MariaDb { .. } => is_purged_on_mariadb(context, &gtid).await?,
    };

    if purged {
        warn!(file = %expected.file, %gtid, "the binlog of the last applied transaction is purged; continuing, because the source lists its \
         GTID as purged");
        return Ok(());
    }
    Err(binlog_missing_error(expected, MissingFile::Reset).cause(error))
}

/// Returns whether the GTID list of MariaDB's oldest binlog file shows that `gtid` was in an earlier file.
async fn is_purged_on_mariadb(context: &SubtaskContext, gtid: &Gtid) -> Result<bool, Failure> {
    let search = async {
        // An empty name requests the oldest file.
        let mut scan =
            BinlogScan::open(&context.source, &context.identity, StartAt::beginning_of_oldest_file()).await?;
        loop {
            let (_, event) = scan.next(|| "in the oldest binlog file").await?;
            match event {
                Event::MariaGtidList(list) => {
                    scan.close().await;
                    let Gtid::MariaDb { domain, seq, .. } = gtid else { return Ok(false) };
                    return Ok(list.position().contains(*domain, *seq));
                }
                // The ignorable event is the encryption header of an encrypted binlog.
                Event::Rotate(_) | Event::Format(_) | Event::Unknown { ignorable: true, .. } => {}
                _ => return Ok(false),
            }
        }
    };
    SEARCH_TIMEOUT.run(SEARCH_ERROR, search).await
}

/// Fails if the last applied GTID has another original commit time on the new server. Only warns if the times
/// cannot be compared.
async fn verify_on_other_server(context: &SubtaskContext, applied: &AppliedEvent) -> Result<(), Failure> {
    let Some(gtid) = parse_stored_gtid(context, &applied.gtid)? else { return Ok(()) };
    let before = parse_stored_gtid(context, &applied.before)?;
    let source = SourceGtids::read(&context.source, &context.identity).await?;

    let unverified = |reason: &str| {
        warn!(%gtid, "cannot verify that the new source server has the same transaction, continuing anyway: {reason}");
        Ok(())
    };
    if source.is_purged(&gtid) {
        return unverified("its binlog is purged");
    }

    let start = StartAt::Gtid(source.set_without(&gtid, before.as_ref()));
    let search = find_commit_time(context, start, &gtid, applied.committed);
    match SEARCH_TIMEOUT.run(SEARCH_ERROR, search).await? {
        CommitSearch::Found(committed) if committed == applied.committed => Ok(()),
        CommitSearch::Found(_) if applied.committed == 0 => unverified("its commit time is unknown"),
        CommitSearch::Found(committed) => Err(diverged_history_error(
            &gtid,
            format!(
                "its commit timestamp is {committed}, but that of the applied transaction is {}",
                applied.committed
            ),
        )),
        CommitSearch::OtherTransaction => {
            Err(diverged_history_error(&gtid, "the binlog has a different GTID in its place".to_owned()))
        }
        CommitSearch::StreamFailed(error) => match error.kind {
            ReplicationErrorKind::Purged => unverified("its binlog is purged"),
            ReplicationErrorKind::Diverged => Err(diverged_history_error(&gtid, error.to_string())),
            _ => Err(binlog_failure(&error)),
        },
    }
}

/// The result of a search for a transaction in the binlog.
enum CommitSearch {
    /// The commit time: microseconds on MySQL, seconds on MariaDB.
    Found(u64),
    /// Another transaction of its MariaDB domain comes first.
    OtherTransaction,
    StreamFailed(ReplicationError),
}

/// Reads the binlog from `start` to find the commit time of `wanted`. Fails for a corrupt event.
///
/// On MariaDB, the result is `expected` if any event of the transaction has that time, because a replica logs the time of
/// the last statement as the commit time.
async fn find_commit_time(
    context: &SubtaskContext,
    start: StartAt,
    wanted: &Gtid,
    expected: u64,
) -> Result<CommitSearch, Failure> {
    let mut client = match open_binlog(&context.source, &context.identity, start).await {
        Ok(client) => client,
        Err(error) => return Ok(CommitSearch::StreamFailed(error)),
    };
    let mut decoder = Decoder::new(context.identity.flavor);
    let mut position = BinlogPosition::default();
    // Set once the GTID event of the wanted transaction has been read from MariaDB.
    let mut mariadb_time = None;
    loop {
        let bytes = match client.next().await {
            Ok(bytes) => bytes,
            Err(error) => return Ok(CommitSearch::StreamFailed(error)),
        };
        let (header, event) =
            decoder.decode(&bytes).map_err(|e| corrupt_event_failure(position.text(), e))?;
        position.pos = header.next_position().map_or(position.pos, u64::from);
        let time = u64::from(header.timestamp);

        let result = match (&event, mariadb_time) {
            (Event::MariaGtid(e), _) if e.gtid == *wanted => {
                mariadb_time = Some(time);
                if time != expected {
                    continue;
                }
                CommitSearch::Found(time)
            }
            (Event::Query(_) | Event::Rows(_), Some(_)) if time == expected => CommitSearch::Found(time),
            // The transaction has ended.
            (Event::Xid(_) | Event::MariaGtid(_) | Event::Heartbeat(_), Some(time)) => {
                CommitSearch::Found(time)
            }
            (Event::Rotate(rotate), _) => {
                position.file = String::from_utf8_lossy(rotate.file).into_owned();
                continue;
            }
            (Event::Gtid(e), _) if e.gtid.as_ref() == Some(wanted) => {
                CommitSearch::Found(e.original_commit_us)
            }
            (Event::MariaGtid(e), _) if gtid_domain(&e.gtid) == gtid_domain(wanted) => {
                CommitSearch::OtherTransaction
            }
            _ => continue,
        };

        client.close().await;
        return Ok(result);
    }
}

fn parse_stored_gtid(context: &SubtaskContext, text: &str) -> Result<Option<Gtid>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }
    Gtid::parse(context.identity.flavor, text).map(Some).map_err(|e| {
        Failure::new(
            Code::CheckpointBroken,
            "cannot parse the GTID of an applied transaction that is stored in the checkpoint",
        )
        .cause(e)
    })
}

/// Returns a suffix for error messages that names the last applied transaction, if the fingerprint has one.
fn describe_last_applied(expected: &SourceFingerprint) -> String {
    match &expected.applied {
        Some(applied) => {
            let gtid = if applied.gtid.is_empty() { String::new() } else { format!(" {}", applied.gtid) };
            let position = BinlogPosition { file: expected.file.clone(), pos: applied.end };
            format!("; transaction{gtid}, which is applied on the target, ended at {}", position.text())
        }
        None => String::new(),
    }
}

fn binlog_reset_error(expected: &SourceFingerprint, reason: &str) -> Failure {
    Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "binlog file {} on the source is not the file that the task replicated (the binlogs were \
             reset, or the source was restored): {reason}{}",
            expected.file,
            describe_last_applied(expected)
        ),
    )
    .reload_workaround(diverged_source_instructions())
}

/// Why a binlog file may be missing.
enum MissingFile {
    PurgedOrReset,
    /// A purge cannot explain the absence of the file.
    Reset,
}

/// Builds the failure for a binlog file that the source no longer has.
fn binlog_missing_error(expected: &SourceFingerprint, missing: MissingFile) -> Failure {
    let (code, reason) = match missing {
        MissingFile::Reset => (Code::SourceIdentityChanged, "its binlogs were reset, or it was restored"),
        MissingFile::PurgedOrReset => {
            (Code::SourceLacksTransactions, "it was purged, or the binlogs were reset")
        }
    };
    Failure::new(
        code,
        format!(
            "the source no longer has binlog file {} ({reason}){}",
            expected.file,
            describe_last_applied(expected)
        ),
    )
    .reload_workaround(diverged_source_instructions())
}

fn diverged_history_error(gtid: &Gtid, reason: String) -> Failure {
    Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "transaction {gtid} on the new source server differs from the transaction with that GTID that \
             is applied on the target: {reason}"
        ),
    )
}
