//! The last phase of a load: hands the copied tables over to the sync unit.
use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use dm_target::{AddedTables, Attachment, CheckpointRow, StartPoint};
use dm_worker_core::{
    added::RuleChange,
    checkpoint::{
        build_start_point,
        compression::compress_if_large,
        lookalikes::lookalike_entries,
        resume_location::set_first_resume_location,
        rule_history::{BaseStream, StoredRules},
        stored::StoredOnlineDdl,
        verify_source::check_binlog_retained,
    },
    context::SubtaskContext,
    rules::stored::rules_text,
    tables::PersistedDefinitions,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;
use tracing::info;

use super::{
    errors::target_error,
    manifest::{LoadManifest, SnapshotPoint},
    start_location::report_start_location,
};

/// Marks the load as finished, and stores which snapshots each table was read from.
///
/// Replication starts at the first snapshot or, after a load of added tables, resumes from `checkpoint`.
/// `copy_end` is the binlog position up to which unlocked non-transactional tables may contain changes.
pub async fn finish_load(
    context: &SubtaskContext,
    attachment: &Attachment,
    added: Option<&BaseStream>,
    mut manifest: LoadManifest,
    copy_end: Option<BinlogLocation>,
    checkpoint: Option<&CheckpointRow>,
) -> Result<(), Failure> {
    let (Some(first), Some(last)) = (manifest.snapshots.first(), manifest.snapshots.last()) else {
        return Err(Failure::new(
            Code::CheckpointBroken,
            "the load manifest in the target's meta schema contains no snapshot position",
        ));
    };
    // The source's binlog may have been reset while the tables were read.
    check_binlog_retained(context, &first.point, &manifest.source_fingerprint).await?;
    // With GTIDs, the first snapshot's binlog file may belong to another server.
    let with_file = if context.gtid_mode() { last } else { first };
    let begin =
        BinlogLocation { position: with_file.point.at.position.clone(), gtids: first.point.at.gtids.clone() };
    let first = first.point.clone();
    if let Some(until) = copy_end {
        manifest.record_copy_end(SnapshotPoint::new(context, &until));
        report_start_location(context, &manifest);
    }
    if let Some((added, checkpoint)) = added.zip(checkpoint) {
        add_tables_to_checkpoint(context, attachment, &manifest, added, checkpoint).await?;
    } else {
        let models = manifest.tables.iter().map(|t| (t.source(), t.create.clone()));
        let mut start: StartPoint = build_start_point(context, attachment, &begin, models).await?;
        let overlap = manifest.applied_before_text();
        if !overlap.is_empty() {
            start.windows = overlap;
        }
        if first.server == start.source_identity {
            set_first_resume_location(context, &mut start, &first.at)?;
        }
        attachment.finish_load(start).await.map_err(|e| target_error(context, &e))?;
    }
    info!(snapshots = manifest.snapshots.len(), "load finished");
    Ok(())
}

/// Atomically adds to the checkpoint the new rules, the definitions of the added tables, and the ranges of
/// their changes that replication must skip.
async fn add_tables_to_checkpoint(
    context: &SubtaskContext,
    attachment: &Attachment,
    manifest: &LoadManifest,
    added: &BaseStream,
    checkpoint: &CheckpointRow,
) -> Result<(), Failure> {
    let subtask = &context.subtask;
    let addition =
        RuleChange::parse(&added.rules, &rules_text(subtask))?.with_lookalikes(&context.status.lookalikes);
    let (mut stored, _) = PersistedDefinitions::from_checkpoint(checkpoint)?;
    // Remove stale definitions from an earlier period in which the task included these tables.
    stored.tables.retain(|table| !addition.adds(&table.name()));
    for table in &manifest.tables {
        stored.add_table(&table.source(), table.create.clone());
    }
    let is_new = |entry: &StoredOnlineDdl| !addition.previous.allow.allows_table(&entry.schema, &entry.table);
    let pending = stored.pending.as_mut().and_then(|pending| pending.online.as_mut());
    for online in pending.into_iter().chain([&mut stored.online]) {
        online.retain(|entry| !(entry.is_lookalike() && is_new(entry)));
        online.extend(lookalike_entries(context).into_iter().filter(is_new));
    }
    // An earlier diff of these target tables has not compared the loaded rows.
    let loaded =
        manifest.tables.iter().map(|table| TableEvent::RowsReceived { from: None, to: table.target() });
    verification::begin_events(context, &loaded.collect::<Vec<_>>()).await?;
    let tables = AddedTables {
        schemas: compress_if_large(stored.encode(), attachment.max_packet()),
        windows: format!("{}\n{}", checkpoint.windows, manifest.applied_before_text())
            .trim_start()
            .to_owned(),
        rules: StoredRules::from_config(subtask).encode(),
    };
    attachment.finish_added_load(tables).await.map_err(|e| target_error(context, &e))
}
