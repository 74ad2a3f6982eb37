//! Where a new history of the relay log begins: with the oldest file that a task needs.
use std::{sync::Arc, time::Duration};

use dm_binlog::{Decoder, Event, GtidSet, file_number};
use dm_proto::{
    config::{SourceConfig, StartPosition},
    error::Code,
};
use dm_replication::StartAt;
use tokio::time::{Instant, timeout, timeout_at};

use super::ending::Ending;
use crate::{
    context::Process,
    failure::Failure,
    source::{Definitions, SourceIdentity, connect_binlog, effective_start, next_event},
    status::NeededBinlog,
};

/// Subtasks that start together with the relay log say within moments where they stand.
const FIRST_NEEDS: Duration = Duration::from_secs(5);
/// The server may have to look through its files for a GTID set.
const FIND: Duration = Duration::from_secs(30);

/// The beginning of a file.
pub async fn place(
    process: &Process,
    source_id: &str,
    source: &Arc<SourceConfig>,
    identity: &SourceIdentity,
) -> Result<StartAt, Ending> {
    let server = identity.text();
    let mut files = Vec::new();
    for need in needs(process, source_id).await {
        match need {
            NeededBinlog::From { server: of, at: StartAt::Position(at) } if of == server => {
                files.push(at.file)
            }
            // GTIDs mean the same everywhere.
            NeededBinlog::From { at: at @ StartAt::Gtid(_), .. } => {
                files.extend(file_of(source, identity, at).await)
            }
            _ => {}
        }
    }
    let given = StartPosition { file: source.relay.file.clone(), pos: 4, gtid: source.relay.gtids.clone() };
    // Where nothing of it counts the log begins with the newest file.
    let gtids = effective_start(&given, source, identity).ok().and_then(|start| start.gtid);
    if gtids.as_deref() == Some("") && files.is_empty() {
        let oldest = Definitions::new(Arc::clone(source)).binlogs().await?.into_iter().next();
        files.extend(oldest.map(|(file, _)| file));
    } else if let Some(gtids) = gtids.filter(|_| files.is_empty()) {
        let set = GtidSet::parse(identity.flavor, &gtids).map_err(|e| {
            let message =
                format!("`relay-binlog-gtid: {gtids}` is not a GTID set of a {} source", identity.flavor);
            Failure::new(Code::GtidUnparseable, message).cause(e)
        })?;
        files.extend(file_of(source, identity, StartAt::Gtid(set)).await);
    }
    if files.is_empty() {
        files.extend(source.relay.file.clone());
    }
    files.sort_by_key(|file| file_number(file));
    let mut definitions = Definitions::new(Arc::clone(source));
    for file in files {
        // A task that stands still for want of a purged file keeps the others from nothing.
        if definitions.file_bytes(&file).await?.is_some() {
            return Ok(StartAt::file(&file));
        }
    }
    Ok(StartAt::file(&definitions.end().await?.position.file))
}

async fn needs(process: &Process, source_id: &str) -> Vec<NeededBinlog> {
    let until = Instant::now() + FIRST_NEEDS;
    let mut changes = process.statuses.subscribe();
    loop {
        changes.mark_unchanged();
        let subtasks = process.statuses.subtasks(source_id);
        let waits = subtasks.iter().any(|s| s.begins() && s.needed_binlog() == NeededBinlog::Unknown);
        if !waits || timeout_at(until, changes.changed()).await.is_err() {
            return subtasks.iter().map(|s| s.needed_binlog()).collect();
        }
    }
}

/// The file in which the source begins to send what the set lacks; `None` where it can't.
async fn file_of(source: &SourceConfig, identity: &SourceIdentity, at: StartAt) -> Option<String> {
    let asking = async {
        let mut client = connect_binlog(source, identity, at).await?;
        let first = next_event(&mut client).await?;
        client.close().await;
        let mut decoder = Decoder::new(identity.flavor);
        Ok::<_, Failure>(match decoder.decode(&first) {
            Ok((_, Event::Rotate(rotate))) => Some(String::from_utf8_lossy(rotate.file).into_owned()),
            _ => None,
        })
    };
    match timeout(FIND, asking).await {
        Ok(Ok(file)) => file,
        Ok(Err(failure)) => {
            tracing::warn!(%failure, "the source does not say in which binlog file a task goes on: the relay log may begin behind it");
            None
        }
        Err(_) => None,
    }
}
