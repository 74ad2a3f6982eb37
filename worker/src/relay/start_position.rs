//! Chooses where a new relay log starts.
use std::{sync::Arc, time::Duration};

use dm_binlog::{Decoder, Event, FIRST_EVENT_POS, GtidSet, file_number};
use dm_proto::{
    config::{SourceConfig, StartPosition},
    error::Code,
};
use dm_replication::StartAt;
use dm_worker_core::{context::Process, status::NeededBinlog};
use dm_worker_db::{
    connection::QueryTimeout,
    failure::Failure,
    server::ServerInfo,
    source::{SourceCatalog, connect_binlog, effective_start, next_event},
};
use tokio::time::{Instant, timeout_at};

use super::interruption::Interruption;

/// How long to wait for subtasks that start together with the relay log to read their checkpoints.
const CHECKPOINT_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The server may have to scan its binlog files for a GTID set.
const FIND_FILE_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(30));

/// Returns the start of the oldest existing binlog file that a subtask needs. Falls back to the configured
/// relay start, and then to the source's newest file.
pub(super) async fn choose_start_position(
    process: &Process,
    source_id: &str,
    source: &Arc<SourceConfig>,
    identity: &ServerInfo,
) -> Result<StartAt, Interruption> {
    let mut files = files_that_subtasks_need(process, source_id, source, identity).await?;
    if files.is_empty() {
        files.extend(configured_file(source, identity).await?);
    }
    files.sort_by_key(|file| file_number(file));

    let mut catalog = SourceCatalog::new(Arc::clone(source));
    for file in files {
        // A task that needs a purged file must not block the relay log for the others, so that file is skipped.
        if catalog.binlog_file_size(&file).await?.is_some() {
            return Ok(StartAt::beginning_of_file(&file));
        }
    }
    Ok(StartAt::beginning_of_file(&catalog.binlog_end().await?.position.file))
}

/// Returns the binlog files in which the source's subtasks would resume.
async fn files_that_subtasks_need(
    process: &Process,
    source_id: &str,
    source: &Arc<SourceConfig>,
    identity: &ServerInfo,
) -> Result<Vec<String>, Failure> {
    let server = identity.unique_id();
    let mut files = Vec::new();
    for need in collect_needed_binlogs(process, source_id).await {
        match need {
            NeededBinlog::From { server: needed_server, at: StartAt::Position(at) }
                if needed_server == server =>
            {
                files.push(at.file)
            }
            // GTIDs are valid on every server, so the subtask's server need not be the current one.
            NeededBinlog::From { server: needed_server, at: at @ StartAt::Gtid(_) } => {
                match find_start_file(source, identity, at).await {
                    // The task will first read the previous server's relay log, and then needs the transactions that
                    // follow it on this server. So the log starts with the oldest file.
                    None if needed_server != server => files.extend(oldest_file(source).await?),
                    found => files.extend(found),
                }
            }
            _ => {}
        }
    }
    Ok(files)
}

/// Returns the binlog file of the configured relay start, by its GTID set or else by its name.
async fn configured_file(
    source: &Arc<SourceConfig>,
    identity: &ServerInfo,
) -> Result<Option<String>, Failure> {
    let configured = StartPosition {
        file: source.relay.file.clone(),
        pos: FIRST_EVENT_POS,
        gtid: source.relay.gtids.clone(),
    };
    // Without a usable configured start, the log begins with the newest file.
    let gtids = effective_start(&configured, source, identity).ok().and_then(|start| start.gtid);

    let by_gtids = match gtids {
        None => None,
        Some(gtids) if gtids.is_empty() => oldest_file(source).await?,
        Some(gtids) => {
            let set = GtidSet::parse(identity.flavor, &gtids).map_err(|e| {
                let message =
                    format!("`relay-binlog-gtid: {gtids}` is not a GTID set of a {} source", identity.flavor);
                Failure::new(Code::GtidUnparseable, message)
                    .workaround("Correct or remove `relay-binlog-gtid` in the source file.")
                    .cause(e)
            })?;
            find_start_file(source, identity, StartAt::Gtid(set)).await
        }
    };
    Ok(by_gtids.or(configured.file))
}

async fn oldest_file(source: &Arc<SourceConfig>) -> Result<Option<String>, Failure> {
    let files = SourceCatalog::new(Arc::clone(source)).list_binlog_files().await?;
    Ok(files.into_iter().next().map(|(file, _)| file))
}

/// Returns the binlog that each subtask needs, after waiting briefly for subtasks that are starting.
async fn collect_needed_binlogs(process: &Process, source_id: &str) -> Vec<NeededBinlog> {
    let deadline = Instant::now() + CHECKPOINT_WAIT_TIMEOUT;
    let mut changes = process.statuses.subscribe();
    loop {
        changes.mark_unchanged();
        let subtasks = process.statuses.subtasks(source_id);
        let waits =
            subtasks.iter().any(|s| s.is_starting_or_syncing() && s.needed_binlog() == NeededBinlog::Unknown);
        if !waits || timeout_at(deadline, changes.changed()).await.is_err() {
            return subtasks.iter().map(|s| s.needed_binlog()).collect();
        }
    }
}

/// Returns the binlog file in which the source starts a stream from `at`, or `None` after an error or
/// timeout.
async fn find_start_file(source: &SourceConfig, identity: &ServerInfo, at: StartAt) -> Option<String> {
    let lookup = async {
        let mut client = connect_binlog(source, identity, at).await?;
        let first = next_event(&mut client).await?;
        client.close().await;

        let mut decoder = Decoder::new(identity.flavor);
        Ok::<_, Failure>(match decoder.decode(&first) {
            Ok((_, Event::Rotate(rotate))) => Some(String::from_utf8_lossy(rotate.file).into_owned()),
            _ => None,
        })
    };
    match FIND_FILE_TIMEOUT.run("cannot open the source's binlog", Box::pin(lookup)).await {
        Ok(file) => file,
        Err(failure) => {
            tracing::warn!(%failure, "cannot find the binlog file that a task resumes from; the relay log may start after it");
            None
        }
    }
}
