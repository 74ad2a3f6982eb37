//! Builds the first checkpoint of a binlog stream.
use dm_binlog::{BinlogLocation, GtidSet};
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{Attachment, ExecutedSet, StartPoint};
use dm_worker_db::{failure::Failure, source::SourceFingerprint};
use tracing::info;

use crate::{
    checkpoint::{
        StoredTables, applied_before::AppliedBefore, compression::compress_if_large,
        lookalikes::lookalike_entries, rule_history::StoredRules,
    },
    context::SubtaskContext,
};

/// Returns the serialised fingerprint of a binlog file, to verify later that the source still has the same
/// file.
///
/// The result is empty if `file` is empty, or if a task without a sync stage cannot read the binlog: its
/// account may lack the privilege.
pub async fn read_fingerprint_text(context: &SubtaskContext, file: &str) -> Result<String, Failure> {
    if file.is_empty() {
        return Ok(String::new());
    }
    match SourceFingerprint::read(&context.source, &context.identity, file).await {
        Err(failure) if !context.subtask.task_mode.syncs() => {
            info!(%failure, "cannot read the binlog, which this task does not need");
            Ok(String::new())
        }
        fingerprint => fingerprint.map(|fingerprint| fingerprint.to_text()),
    }
}

/// Builds the checkpoint of a stream for which everything up to `at` counts as applied. `tables` holds the
/// output of `SHOW CREATE TABLE` at that location.
///
/// The executed set uses the GTIDs of `at` in GTID mode, and its position otherwise.
pub async fn build_start_point(
    context: &SubtaskContext,
    attachment: &Attachment,
    at: &BinlogLocation,
    tables: impl IntoIterator<Item = (TableName, String)> + Send,
) -> Result<StartPoint, Failure> {
    // The file name may be empty if the user gave a GTID set.
    let fingerprint = read_fingerprint_text(context, &at.position.file).await?;

    let executed = if context.gtid_mode() {
        let set = GtidSet::parse(context.identity.flavor, &at.gtids).map_err(|e| {
            Failure::new(
                Code::GtidUnparseable,
                format!("cannot parse the task's start GTID set {:?}", at.gtids),
            )
            .workaround(
                "If the set is the `binlog-gtid` of the task file, or comes from the `metadata` file \
                 of a dump, correct it there. Otherwise report a bug, and include the version of the \
                 source server.",
            )
            .cause(e)
        })?;
        ExecutedSet::from_gtid_set(set)
    } else {
        // The target assigns the real generation when the stream starts.
        ExecutedSet::up_to_position(0, at.position.clone())
    };

    let mut stored = StoredTables { online: lookalike_entries(context), ..StoredTables::default() };
    for (name, create) in tables {
        stored.add_table(&name, create);
    }

    let windows =
        if context.gtid_mode() { AppliedBefore::started_after(&at.gtids).to_text() } else { String::new() };
    Ok(StartPoint {
        executed,
        source_identity: context.identity.unique_id(),
        source_fingerprint: fingerprint,
        schemas: compress_if_large(stored.encode(), attachment.max_packet()),
        windows,
        rules: StoredRules::from_config(&context.subtask).encode(),
        extra_statements: Vec::new(),
    })
}
