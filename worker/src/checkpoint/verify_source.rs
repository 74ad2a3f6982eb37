//! Verifies on every connect, before anything is applied, that the source has the binlog history that was
//! replicated.
//!
//! On the same server, the last event of an applied transaction must still be at its position, byte for byte.
//! Another server has other files and positions, but every replica preserves the original commit time. There
//! the transaction is requested by GTID and its commit time is compared.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event, EventHeader, Gtid, GtidSet};
use dm_proto::error::Code;
use dm_replication::{ReplicationError, ReplicationErrorKind, StartAt};
use tracing::{info, warn};

use crate::{
    checkpoint::reload_advice::follow_again,
    connection::QueryTimeout,
    context::SubtaskContext,
    failure::Failure,
    source::{
        AppliedEvent, BinlogStart, ServerLocation, SourceGtids, SourceProof, binlog_failure, connect_binlog,
        damaged, domain_of, fingerprint, next_event, open_binlog, read_start,
    },
};

/// The server may have to skip a whole file until it finds a transaction.
const SEARCH_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(60)).with_code(Code::BinlogRead);
const SEARCH_ERROR: &str = "cannot find the last applied transaction in the source's binlog";

/// How far the source's history could be verified.
#[derive(Debug, PartialEq, Eq)]
pub enum Verified {
    /// The last applied transaction is still at its position.
    InPlace,
    /// The position could not be checked: the server has changed, the file is purged, or there is no
    /// fingerprint.
    Believed,
}

/// Fails if the source's binlog contradicts the `expected` fingerprint, as it does after a reset or a
/// restore. `by_position` is true if the task identifies transactions by position instead of GTID.
pub async fn verify_source(
    context: &SubtaskContext,
    expected: Option<&SourceProof>,
    by_position: bool,
) -> Result<Verified, Failure> {
    #[cfg(feature = "test-switches")]
    if crate::test_switches::reset_unseen() {
        return Ok(Verified::Believed);
    }
    let Some(expected) = expected.filter(|p| !p.file.is_empty()) else {
        return Ok(Verified::Believed);
    };
    let now = context.identity.text();
    if expected.server.is_empty() || expected.server == now {
        return same_server(context, expected, by_position).await;
    }
    // In position mode, a change of server has already been rejected.
    let Some(applied) = &expected.applied else { return Ok(Verified::Believed) };
    info!(before = %expected.server, %now, "the source's address leads to a different server");
    other_server(context, applied).await.map(|()| Verified::Believed)
}

/// Fails unless the source still has its binlog from the snapshot at `since` on, where the stream will start.
/// `expected` is the serialised fingerprint that was taken with the snapshot.
pub async fn still_has(
    context: &SubtaskContext,
    since: &ServerLocation,
    expected: &str,
) -> Result<(), Failure> {
    if expected.is_empty() && !context.subtask.task_mode.syncs() {
        // The task has no sync stage, and its account may not be allowed to read the binlog.
        return Ok(());
    }
    let server = context.identity.text();
    if let Some(expected) = SourceProof::parse(expected)?.filter(|p| p.server == server) {
        return same_server(context, &expected, true).await.map(drop);
    }
    if since.at.gtids.is_empty() {
        // Positions of another server are meaningless here. The load detects that case itself.
        return Ok(());
    }
    let gtids = GtidSet::parse(context.identity.flavor, &since.at.gtids).map_err(|e| {
        Failure::new(Code::CheckpointBroken, "cannot parse the GTID set of a snapshot in the load manifest")
            .cause(e)
    })?;
    let response = read_start(&context.source, &context.identity, StartAt::Gtid(gtids), false).await?;
    let message = "cannot read the source's binlog from the start of the load";
    response
        .map(drop)
        .map_err(|error| binlog_failure(&error).context(message).reload_workaround(follow_again()))
}

/// Compares the fingerprint with the binlog of the server that it was taken from. If the file is purged,
/// falls back to the relay log, a later file, or the source's purged GTIDs.
async fn same_server(
    context: &SubtaskContext,
    expected: &SourceProof,
    by_position: bool,
) -> Result<Verified, Failure> {
    // The replication protocol cannot request a position beyond 4 GiB.
    let applied = expected.applied.as_ref().filter(|a| u32::try_from(a.begin).is_ok());
    let at = applied.map_or(4, |a| a.begin);
    let response = read_start(
        &context.source,
        &context.identity,
        StartAt::at_or_before(BinlogPosition::new(&expected.file, at)),
        applied.is_some(),
    )
    .await?;
    let found = match response {
        Ok(found) => found,
        Err(error) if error.kind == ReplicationErrorKind::Purged => {
            // The relay log may still have the purged file, and continues from there without a gap.
            if let Some(found) = kept(context, &expected.file, at).await {
                return compare(expected, applied, &found).map(|()| Verified::InPlace);
            }
            if let Some(reached) = &expected.reached
                && let Ok(found) =
                    read_start(&context.source, &context.identity, StartAt::file(&reached.file), false)
                        .await?
            {
                let later = SourceProof {
                    file: reached.file.clone(),
                    created: reached.created,
                    ..SourceProof::default()
                };
                return compare(&later, None, &found).map(|()| Verified::Believed);
            }
            return match &expected.applied {
                _ if by_position => Err(no_more(expected, false).cause(error)),
                Some(applied) => gone(context, expected, applied, &error).await.map(|()| Verified::Believed),
                None => {
                    warn!(file = %expected.file, "the binlog file in which the task started is purged; continuing, because the source \
                     has all applied GTIDs");
                    Ok(Verified::Believed)
                }
            };
        }
        Err(error) if error.code == Some(1236) && error.kind != ReplicationErrorKind::DuplicateServerId => {
            return Err(reset(expected, "it has no event at the checkpoint's position").cause(error));
        }
        Err(error) => return Err(binlog_failure(&error)),
    };
    compare(expected, applied, &found).map(|()| Verified::InPlace)
}

/// Returns the creation time of a binlog file and the hash of its event at `pos`, if the relay log has them.
async fn kept(context: &SubtaskContext, file: &str, pos: u64) -> Option<BinlogStart> {
    let log = context.process.statuses.relay(&context.source_id)?.log()?;
    let kept = log.event_at(&context.identity.text(), &BinlogPosition::new(file, pos)).await.ok()??;
    let header = EventHeader::parse(&kept.event).ok()?;
    let event = (pos + kept.event.len() as u64, fingerprint(&header, &kept.event, kept.checksum));
    Some(BinlogStart { created: kept.created, event: Some(event) })
}

/// Fails if the file's creation time or the last applied event differs from the fingerprint.
fn compare(
    expected: &SourceProof,
    applied: Option<&AppliedEvent>,
    found: &BinlogStart,
) -> Result<(), Failure> {
    if found.created != expected.created {
        return Err(reset(
            expected,
            &format!(
                "it was created at Unix time {}, and the replicated file at {}",
                found.created, expected.created
            ),
        ));
    }
    match applied {
        Some(applied) if found.event != Some((applied.end, applied.hash)) => {
            Err(reset(expected, "it has a different event at the checkpoint's position"))
        }
        _ => Ok(()),
    }
}

/// Accepts a missing binlog file if the source lists the last applied GTID as purged. Otherwise the binlog
/// was reset.
async fn gone(
    context: &SubtaskContext,
    expected: &SourceProof,
    applied: &AppliedEvent,
    error: &ReplicationError,
) -> Result<(), Failure> {
    let Some(gtid) = parse(context, &applied.gtid)? else {
        return Err(no_more(expected, false).cause(error));
    };
    let purged = match &SourceGtids::read(&context.source, &context.identity).await? {
        source @ SourceGtids::MySql { .. } => source.purged(&gtid),
        // The oldest remaining file starts with a list of the GTIDs in the purged files.
        SourceGtids::MariaDb { .. } => first_file_has(context, &gtid).await?,
    };
    if purged {
        warn!(file = %expected.file, %gtid, "the binlog of the last applied transaction is purged; continuing, because the source lists its \
         GTID as purged");
        return Ok(());
    }
    Err(no_more(expected, true).cause(error))
}

/// Returns whether the GTID list of MariaDB's oldest binlog file shows that `gtid` was in an earlier file.
async fn first_file_has(context: &SubtaskContext, gtid: &Gtid) -> Result<bool, Failure> {
    let search = async {
        // An empty name requests the oldest file.
        let mut client = connect_binlog(&context.source, &context.identity, StartAt::file("")).await?;
        let mut decoder = Decoder::new(context.identity.flavor);
        loop {
            let bytes = next_event(&mut client).await?;
            let (_, event) = decoder.decode(&bytes).map_err(|e| damaged("in the oldest binlog file", e))?;
            match event {
                Event::MariaGtidList(list) => {
                    client.close().await;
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
async fn other_server(context: &SubtaskContext, applied: &AppliedEvent) -> Result<(), Failure> {
    let Some(gtid) = parse(context, &applied.gtid)? else { return Ok(()) };
    let before = parse(context, &applied.before)?;
    let source = SourceGtids::read(&context.source, &context.identity).await?;
    let unverified = |reason: &str| {
        warn!(%gtid, "cannot verify that the new source server has the same transaction, continuing anyway: {reason}");
        Ok(())
    };
    if source.purged(&gtid) {
        return unverified("its binlog is purged");
    }
    let start = StartAt::Gtid(source.all_but(&gtid, before.as_ref()));
    match SEARCH_TIMEOUT.run(SEARCH_ERROR, find(context, start, &gtid)).await? {
        Ok(Some(committed)) if committed == applied.committed => Ok(()),
        Ok(Some(_)) if applied.committed == 0 => unverified("its commit time is unknown"),
        Ok(Some(committed)) => Err(diverged(
            &gtid,
            format!(
                "its commit timestamp is {committed}, but that of the applied transaction is {}",
                applied.committed
            ),
        )),
        Ok(None) => Err(diverged(&gtid, "the binlog has a different GTID in its place".to_owned())),
        Err(error) if error.kind == ReplicationErrorKind::Purged => unverified("its binlog is purged"),
        Err(error) if error.kind == ReplicationErrorKind::Diverged => Err(diverged(&gtid, error.to_string())),
        Err(error) => Err(binlog_failure(&error)),
    }
}

/// Reads the binlog from `start` and returns the commit time of `wanted`, or `None` if another transaction of
/// its MariaDB domain comes first.
async fn find(
    context: &SubtaskContext,
    start: StartAt,
    wanted: &Gtid,
) -> Result<Result<Option<u64>, ReplicationError>, Failure> {
    let mut client = match open_binlog(&context.source, &context.identity, start).await {
        Ok(client) => client,
        Err(error) => return Ok(Err(error)),
    };
    let mut decoder = Decoder::new(context.identity.flavor);
    let mut position = BinlogPosition::default();
    loop {
        let bytes = match client.next().await {
            Ok(bytes) => bytes,
            Err(error) => return Ok(Err(error)),
        };
        let (header, event) = decoder.decode(&bytes).map_err(|e| damaged(position.text(), e))?;
        position.pos = header.next_position().map_or(position.pos, u64::from);
        let found = match &event {
            Event::Rotate(rotate) => {
                position.file = String::from_utf8_lossy(rotate.file).into_owned();
                None
            }
            Event::Gtid(e) if e.gtid.as_ref() == Some(wanted) => Some(Some(e.original_commit_us)),
            Event::MariaGtid(e) if e.gtid == *wanted => Some(Some(u64::from(header.timestamp))),
            Event::MariaGtid(e) if domain_of(&e.gtid) == domain_of(wanted) => Some(None),
            _ => None,
        };
        if let Some(found) = found {
            client.close().await;
            return Ok(Ok(found));
        }
    }
}

fn parse(context: &SubtaskContext, text: &str) -> Result<Option<Gtid>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }
    Gtid::parse(context.identity.flavor, text).map(Some).map_err(|e| {
        Failure::new(
            Code::CheckpointBroken,
            "cannot parse a GTID of the source fingerprint in the checkpoint",
        )
        .cause(e)
    })
}

/// Returns a suffix for error messages that names the last applied transaction, if the fingerprint has one.
fn what(expected: &SourceProof) -> String {
    match &expected.applied {
        Some(applied) => {
            let gtid = if applied.gtid.is_empty() { String::new() } else { format!(" {}", applied.gtid) };
            let position = BinlogPosition { file: expected.file.clone(), pos: applied.end };
            format!("; transaction{gtid}, which is applied on the target, ended at {}", position.text())
        }
        None => String::new(),
    }
}

fn reset(expected: &SourceProof, reason: &str) -> Failure {
    Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "binlog file {} on the source is not the file that the task replicated (the binlogs were \
             reset, or the source was restored): {reason}{}",
            expected.file,
            what(expected)
        ),
    )
    .reload_workaround(follow_again())
}

fn no_more(expected: &SourceProof, reset: bool) -> Failure {
    let (code, reason) = if reset {
        (Code::SourceIdentityChanged, "its binlogs were reset, or it was restored")
    } else {
        (Code::SourceLacksTransactions, "it was purged, or the binlogs were reset")
    };
    Failure::new(
        code,
        format!("the source no longer has binlog file {} ({reason}){}", expected.file, what(expected)),
    )
    .reload_workaround(follow_again())
}

fn diverged(gtid: &Gtid, reason: String) -> Failure {
    Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "transaction {gtid} on the new source server differs from the transaction with that GTID that \
             is applied on the target: {reason}"
        ),
    )
}
