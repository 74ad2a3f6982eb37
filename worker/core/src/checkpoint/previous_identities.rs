//! Recognises a source that has started on its own binlog files with another identity.
//!
//! MariaDB derives `server_uid` from its port and its network card, so a new container changes it. MySQL creates a new
//! `server_uuid` if `auto.cnf` is missing. The positions of such a server stay valid, which its binlog can prove.
use dm_target::CheckpointRow;
use dm_worker_db::{failure::Failure, source::SourceFingerprint};
use tracing::info;

use super::verify_source::read_from_relay_log;
use crate::context::SubtaskContext;

/// The checkpoint keeps this many identities. A stream has long passed the positions of older identities.
const MAX_PREVIOUS_IDS: usize = 100;

/// Returns the identities under which the checkpoint has recorded positions of the current source server's binlog.
pub async fn find_previous_ids(
    context: &SubtaskContext,
    checkpoint: &CheckpointRow,
) -> Result<Vec<String>, Failure> {
    let Some(fingerprint) = SourceFingerprint::parse(&checkpoint.source_fingerprint)? else {
        return Ok(Vec::new());
    };

    let current = context.identity.unique_id();
    if fingerprint.server.is_empty() || fingerprint.server == current {
        return Ok(fingerprint.previous_ids);
    }
    if !has_applied_event(context, &fingerprint).await? {
        return Ok(Vec::new());
    }

    info!(before = %fingerprint.server, now = %current, "the source has a new identity, and the same binlog");
    let mut ids = fingerprint.previous_ids;
    ids.retain(|id| *id != current);
    ids.push(fingerprint.server);
    Ok(ids.split_off(ids.len().saturating_sub(MAX_PREVIOUS_IDS)))
}

async fn has_applied_event(
    context: &SubtaskContext,
    fingerprint: &SourceFingerprint,
) -> Result<bool, Failure> {
    if fingerprint.is_in_binlog(&context.source, &context.identity).await? {
        return Ok(true);
    }

    // The source may have purged the file, so check the relay log. The relay log has the file only if this server
    // continues its events.
    let Some(applied) = &fingerprint.applied else { return Ok(false) };
    let relayed = read_from_relay_log(context, &fingerprint.file, applied.begin).await;
    Ok(relayed.is_some_and(|found| fingerprint.matches(&found)))
}
