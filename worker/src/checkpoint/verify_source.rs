//! Is the source the one that was followed before? Asked at every connect, before anything is applied.
//!
//! On the same server the event that ended an applied transaction must still be at its position, byte by byte. Another server
//! has it elsewhere, in another file and another grouping; but every replica passes on when a transaction was committed on
//! its first server. So there the transaction is asked for by its GTID, and that time compared.
use std::time::Duration;

use dm_binlog::{BinlogPosition, Decoder, Event, EventHeader, Gtid, GtidSet};
use dm_proto::error::Code;
use dm_replication::{ReplicationError, ReplicationErrorKind, StartAt};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::{
    checkpoint::reload_advice::follow_again,
    context::SubtaskContext,
    failure::{Failure, Next},
    source::{
        AppliedEvent, BinlogStart, ServerLocation, SourceGtids, SourceProof, binlog_failure, connect_binlog,
        damaged, domain_of, fingerprint, next_event, open_binlog, read_start,
    },
};

/// The server may have to skip a whole file until it finds a transaction.
const FIND: Duration = Duration::from_secs(60);

/// What the source has shown of the history that was followed.
#[derive(Debug, PartialEq, Eq)]
pub enum Verified {
    /// The last applied transaction is where it was.
    InPlace,
    /// It can't be looked at there: on another server, or purged, or there is none.
    Believed,
}

/// Stops what would go on with another history. `by_position`: transactions are known by their positions.
pub async fn verify_source(
    context: &SubtaskContext,
    proof: Option<&SourceProof>,
    by_position: bool,
) -> Result<Verified, Failure> {
    #[cfg(feature = "test-switches")]
    if crate::test_switches::reset_unseen() {
        return Ok(Verified::Believed);
    }
    let Some(proof) = proof.filter(|p| !p.file.is_empty()) else {
        return Ok(Verified::Believed);
    };
    let now = context.identity.text();
    if proof.server.is_empty() || proof.server == now {
        return same_server(context, proof, by_position).await;
    }
    // A position on another server has been refused already.
    let Some(applied) = &proof.applied else { return Ok(Verified::Believed) };
    info!(before = %proof.server, %now, "another server is behind the source's address");
    other_server(context, applied).await.map(|()| Verified::Believed)
}

/// Whether the source still has its binlog since a snapshot, with the proof that was taken there: the stream will begin at it.
pub async fn still_has(context: &SubtaskContext, since: &ServerLocation, proof: &str) -> Result<(), Failure> {
    if proof.is_empty() && !context.subtask.task_mode.syncs() {
        // No stream will begin, and the account may not be allowed to look.
        return Ok(());
    }
    let here = context.identity.text();
    if let Some(proof) = SourceProof::parse(proof)?.filter(|p| p.server == here) {
        return same_server(context, &proof, true).await.map(drop);
    }
    if since.at.gtids.is_empty() {
        // Positions of another server mean nothing here, which the load sees by itself.
        return Ok(());
    }
    let gtids = GtidSet::parse(context.identity.flavor, &since.at.gtids).map_err(|e| {
        Failure::new(Code::CheckpointBroken, "the GTIDs of a snapshot of the load can't be read").cause(e)
    })?;
    let answer = read_start(&context.source, &context.identity, StartAt::Gtid(gtids), false).await?;
    let doing = "look for the binlog since the load began";
    answer.map(drop).map_err(|error| binlog_failure(&error).context(doing).workaround(follow_again()))
}

async fn same_server(
    context: &SubtaskContext,
    proof: &SourceProof,
    by_position: bool,
) -> Result<Verified, Failure> {
    // Positions beyond 4 GiB can't be asked for.
    let applied = proof.applied.as_ref().filter(|a| u32::try_from(a.begin).is_ok());
    let at = applied.map_or(4, |a| a.begin);
    let answer = read_start(
        &context.source,
        &context.identity,
        StartAt::at_or_before(BinlogPosition::new(&proof.file, at)),
        applied.is_some(),
    )
    .await?;
    let found = match answer {
        Ok(found) => found,
        Err(error) if error.kind == ReplicationErrorKind::Purged => {
            // What the source has purged since may be in its relay log, which goes on from it without a gap.
            if let Some(found) = kept(context, &proof.file, at).await {
                return compare(proof, applied, &found).map(|()| Verified::InPlace);
            }
            if let Some(reached) = &proof.reached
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
            return match &proof.applied {
                _ if by_position => Err(no_more(proof, false).cause(error)),
                Some(applied) => gone(context, proof, applied, &error).await.map(|()| Verified::Believed),
                None => {
                    warn!(file = %proof.file, "the binlog in which the task began is purged; the source has all GTIDs that are applied, and the task goes on");
                    Ok(Verified::Believed)
                }
            };
        }
        Err(error) if error.code == Some(1236) && error.kind != ReplicationErrorKind::DuplicateServerId => {
            return Err(reset(proof, "it has no event at that position").cause(error));
        }
        Err(error) => return Err(binlog_failure(&error)),
    };
    compare(proof, applied, &found).map(|()| Verified::InPlace)
}

async fn kept(context: &SubtaskContext, file: &str, pos: u64) -> Option<BinlogStart> {
    let log = context.process.statuses.relay(&context.source_id)?.log()?;
    let kept = log.event_at(&context.identity.text(), &BinlogPosition::new(file, pos)).await.ok()??;
    let header = EventHeader::parse(&kept.event).ok()?;
    let event = (pos + kept.event.len() as u64, fingerprint(&header, &kept.event, kept.checksum));
    Some(BinlogStart { created: kept.created, event: Some(event) })
}

fn compare(proof: &SourceProof, applied: Option<&AppliedEvent>, found: &BinlogStart) -> Result<(), Failure> {
    if found.created != proof.created {
        return Err(reset(
            proof,
            &format!("it was created at {}, the one followed before at {}", found.created, proof.created),
        ));
    }
    match applied {
        Some(applied) if found.event != Some((applied.end, applied.hash)) => {
            Err(reset(proof, "another event is at that position"))
        }
        _ => Ok(()),
    }
}

/// The file is not there any more: purged, or reset.
async fn gone(
    context: &SubtaskContext,
    proof: &SourceProof,
    applied: &AppliedEvent,
    error: &ReplicationError,
) -> Result<(), Failure> {
    let Some(gtid) = parse(context, &applied.gtid)? else { return Err(no_more(proof, false).cause(error)) };
    let purged = match &SourceGtids::read(&context.source, &context.identity).await? {
        source @ SourceGtids::MySql { .. } => source.purged(&gtid),
        // The first file that is left begins with a list of what was in the purged ones.
        SourceGtids::MariaDb { .. } => first_file_has(context, &gtid).await?,
    };
    if purged {
        warn!(file = %proof.file, %gtid, "the binlog of the last applied transaction is purged; the source still names it, and the task goes on");
        return Ok(());
    }
    Err(no_more(proof, true).cause(error))
}

/// MariaDB: whether the first binlog file says that the transaction was in an earlier one.
async fn first_file_has(context: &SubtaskContext, gtid: &Gtid) -> Result<bool, Failure> {
    let search = async {
        // No name: the first file.
        let mut client = connect_binlog(&context.source, &context.identity, StartAt::file("")).await?;
        let mut decoder = Decoder::new(context.identity.flavor);
        loop {
            let bytes = next_event(&mut client).await?;
            let (_, event) = decoder.decode(&bytes).map_err(|e| damaged("in the first file", e))?;
            match event {
                Event::MariaGtidList(list) => {
                    client.close().await;
                    let Gtid::MariaDb { domain, seq, .. } = gtid else { return Ok(false) };
                    return Ok(list.position().contains(*domain, *seq));
                }
                // The last one says how an encrypted binlog can be read.
                Event::Rotate(_) | Event::Format(_) | Event::Unknown { ignorable: true, .. } => {}
                _ => return Ok(false),
            }
        }
    };
    within(search).await
}

/// The transaction has the same origin there.
async fn other_server(context: &SubtaskContext, applied: &AppliedEvent) -> Result<(), Failure> {
    let Some(gtid) = parse(context, &applied.gtid)? else { return Ok(()) };
    let before = parse(context, &applied.before)?;
    let source = SourceGtids::read(&context.source, &context.identity).await?;
    let unproven = |why: &str| {
        warn!(%gtid, "it can't be checked whether the new server has the same transaction, and the task goes on: {why}");
        Ok(())
    };
    if source.purged(&gtid) {
        return unproven("its binlog is purged");
    }
    let start = StartAt::Gtid(source.all_but(&gtid, before.as_ref()));
    match within(find(context, start, &gtid)).await? {
        Ok(Some(committed)) if committed == applied.committed => Ok(()),
        Ok(Some(_)) if applied.committed == 0 => unproven("its time is not known"),
        Ok(Some(committed)) => Err(diverged(
            &gtid,
            format!(
                "it was committed at {committed} there, the one that is applied at {}",
                applied.committed
            ),
        )),
        Ok(None) => Err(diverged(&gtid, "another one is in its position".to_owned())),
        Err(error) if error.kind == ReplicationErrorKind::Purged => unproven("its binlog is purged"),
        Err(error) if error.kind == ReplicationErrorKind::Diverged => Err(diverged(&gtid, error.to_string())),
        Err(error) => Err(binlog_failure(&error)),
    }
}

/// Time of the commit; `None` when another transaction comes in its place.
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

async fn within<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    match timeout(FIND, work).await {
        Ok(done) => done,
        Err(_) => Err(Failure::new(
            Code::BinlogRead,
            "the source did not find the last applied transaction in time",
        )
        .next(Next::Unreachable)),
    }
}

fn parse(context: &SubtaskContext, text: &str) -> Result<Option<Gtid>, Failure> {
    if text.is_empty() {
        return Ok(None);
    }
    Gtid::parse(context.identity.flavor, text).map(Some).map_err(|e| {
        Failure::new(Code::CheckpointBroken, "the checkpoint's record of the source's binlog can't be read")
            .cause(e)
    })
}

fn what(proof: &SourceProof) -> String {
    match &proof.applied {
        Some(applied) => {
            let gtid = if applied.gtid.is_empty() { String::new() } else { format!(" {}", applied.gtid) };
            let position = BinlogPosition { file: proof.file.clone(), pos: applied.end };
            format!("; transaction{gtid}, which is applied at the target, ended at {}", position.text())
        }
        None => String::new(),
    }
}

fn reset(proof: &SourceProof, why: &str) -> Failure {
    Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "{} of the source is another file than the one followed before (its binlogs were reset, or it was restored): {why}{}",
            proof.file,
            what(proof)
        ),
    )
    .workaround(follow_again())
}

fn no_more(proof: &SourceProof, reset: bool) -> Failure {
    let (code, how) = if reset {
        (Code::SourceIdentityChanged, "its binlogs were reset, or it was restored")
    } else {
        (Code::SourceLacksTransactions, "purged, or reset")
    };
    Failure::new(code, format!("the source has no {} any more ({how}){}", proof.file, what(proof)))
        .workaround(follow_again())
}

fn diverged(gtid: &Gtid, why: String) -> Failure {
    Failure::new(
        Code::SourceIdentityChanged,
        format!(
            "{gtid} of the server behind the source's address is another transaction than the one that is applied at the target: {why}"
        ),
    )
}
