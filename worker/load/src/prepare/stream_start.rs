//! Stores the checkpoint from which the binlog stream follows the tables of a load.
use dm_binlog::BinlogLocation;
use dm_target::{AddedTables, Attachment, CheckpointRow, ResumeState, StartPoint};
use dm_worker_core::{
    added::RuleChange,
    checkpoint::{
        BaseStream, StoredOnlineDdl, StoredRules, build_start_point, check_binlog_retained,
        compress_if_large, lookalike_entries, set_first_resume_location,
    },
    context::SubtaskContext,
    rules::rules_text,
    tables::PersistedDefinitions,
    verification::{self, TableEvent},
};
use dm_worker_db::failure::Failure;

use crate::{
    errors::target_error,
    manifest::{LoadManifest, invalid_manifest_error},
};

/// Returns the first checkpoint of a stream that starts at the manifest's first position.
pub(crate) async fn first_checkpoint(
    context: &SubtaskContext,
    attachment: &Attachment,
    manifest: &LoadManifest,
) -> Result<StartPoint, Failure> {
    let (Some(first), Some(last)) = (manifest.snapshots.first(), manifest.snapshots.last()) else {
        return Err(invalid_manifest_error("it contains no snapshot position"));
    };
    // The source's binlog may have been reset since the first snapshot, so check that it still has that position.
    check_binlog_retained(context, &first.point, &manifest.source_fingerprint).await?;

    // With GTIDs, the first position may belong to another server. Its file and offset are then meaningless here, so
    // they are taken from the last snapshot. The GTIDs are always those of the first snapshot.
    let is_on_current_server = context.identity.has_binlog_of(&first.point.server);
    let with_file = if is_on_current_server { first } else { last };
    let begin =
        BinlogLocation { position: with_file.point.at.position.clone(), gtids: first.point.at.gtids.clone() };
    let models = manifest.tables.iter().map(|t| (t.source(), t.create.clone()));
    let mut start = build_start_point(context, attachment, &begin, models).await?;

    let overlap = manifest.applied_before_text();
    if !overlap.is_empty() {
        start.windows = overlap;
    }
    if is_on_current_server {
        set_first_resume_location(context, &mut start, &first.point.at)?;
    }
    Ok(start)
}

/// Starts the stream, or adds the manifest's tables to the existing stream, and updates `resume` accordingly.
pub(crate) async fn start_stream(
    context: &SubtaskContext,
    attachment: &Attachment,
    manifest: &LoadManifest,
    resume: &mut ResumeState,
) -> Result<(), Failure> {
    if let Some(added) = &manifest.added
        && let Some(checkpoint) = &resume.checkpoint
    {
        let tables = added_tables(context, attachment, manifest, added, checkpoint).await?;
        attachment.add_tables(tables.clone()).await.map_err(|e| target_error(context, &e))?;
        resume.record_added_tables(tables);
    } else {
        let start = first_checkpoint(context, attachment, manifest).await?;
        let generation = attachment.begin(start.clone()).await.map_err(|e| target_error(context, &e))?;
        resume.record_start(start, generation);
    }
    Ok(())
}

/// Returns the new rules, the definitions of the added tables, and the position up to which the stream must skip their DDL.
async fn added_tables(
    context: &SubtaskContext,
    attachment: &Attachment,
    manifest: &LoadManifest,
    added: &BaseStream,
    checkpoint: &CheckpointRow,
) -> Result<AddedTables, Failure> {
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

    // An earlier diff of these target tables has not compared the loaded rows, so record that they receive new rows.
    let loaded =
        manifest.tables.iter().map(|table| TableEvent::RowsReceived { from: None, to: table.target() });
    verification::begin_events(context, &loaded.collect::<Vec<_>>()).await?;

    Ok(AddedTables {
        schemas: compress_if_large(stored.encode(), attachment.max_packet()),
        windows: format!("{}\n{}", checkpoint.windows, manifest.applied_before_text())
            .trim_start()
            .to_owned(),
        rules: StoredRules::from_config(subtask).encode(),
    })
}
