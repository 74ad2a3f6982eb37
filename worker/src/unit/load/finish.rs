//! The last phase of a load: hands the copied tables over to the sync unit.
use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use dm_target::{AddedTables, Attachment, CheckpointRow, StartPoint};
use tracing::info;

use super::{
    errors::target_error,
    manifest::{LoadManifest, SnapshotPoint},
};
use crate::{
    checkpoint::{
        followed::{AddedTo, Followed},
        packed::pack,
        start_point,
        verify_source::still_has,
    },
    context::SubtaskContext,
    failure::Failure,
    rules::stored::rules_text,
    tables::AtTarget,
    unit::added::Addition,
};

/// The stream begins at the first snapshot, and knows what came from later ones.
pub async fn finish_load(
    context: &SubtaskContext,
    attachment: &Attachment,
    added: Option<&AddedTo>,
    mut note: LoadManifest,
    changed_until: Option<BinlogLocation>,
    checkpoint: Option<&CheckpointRow>,
) -> Result<(), Failure> {
    let (Some(first), Some(last)) = (note.snapshots.first(), note.snapshots.last()) else {
        return Err(Failure::new(Code::CheckpointBroken, "the record of the load names no snapshot"));
    };
    // It may have been reset while tables were read.
    still_has(context, &first.point, &note.proof).await?;
    // By GTID the first one's file may be another server's.
    let with_file = if context.gtid_mode() { last } else { first };
    let begin =
        BinlogLocation { position: with_file.point.at.position.clone(), gtids: first.point.at.gtids.clone() };
    if let Some(until) = changed_until {
        note.changed_until(SnapshotPoint::new(context, &until));
    }
    if let Some((added, checkpoint)) = added.zip(checkpoint) {
        join_stream(context, attachment, &note, added, checkpoint).await?;
    } else {
        let models = note.tables.iter().map(|t| (t.source(), t.create.clone()));
        let mut start: StartPoint = start_point(context, attachment, &begin, models).await?;
        start.windows = note.loaded();
        attachment.finish_load(start).await.map_err(|e| target_error(context, &e))?;
    }
    info!(snapshots = note.snapshots.len(), "load finished");
    Ok(())
}

/// One packet gives the stream the new rules, the definitions of the tables, and which of their changes it has to pass over.
async fn join_stream(
    context: &SubtaskContext,
    attachment: &Attachment,
    note: &LoadManifest,
    added: &AddedTo,
    checkpoint: &CheckpointRow,
) -> Result<(), Failure> {
    let subtask = &context.subtask;
    let addition = Addition::of(&added.rules, &rules_text(subtask))?;
    let (mut stored, _) = AtTarget::read(checkpoint)?;
    // From a time when the task had them before.
    stored.tables.retain(|table| !addition.has(&table.name()));
    for table in &note.tables {
        stored.add_created(&table.source(), table.create.clone());
    }
    let tables = AddedTables {
        schemas: pack(stored.encode(), attachment.max_packet()),
        windows: format!("{}\n{}", checkpoint.windows, note.loaded()).trim_start().to_owned(),
        rules: Followed::by(subtask).encode(),
    };
    attachment.finish_added_load(tables).await.map_err(|e| target_error(context, &e))
}
