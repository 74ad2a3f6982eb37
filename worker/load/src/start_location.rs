//! Reports the binlog location from which a separate incremental task can follow a load (`metaBinlog`).
use std::collections::BTreeMap;

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::{
    error::Code,
    worker::{LoadProgress, TableProgress},
};
use dm_target::ResumeState;
use dm_worker_core::{checkpoint::StoredTable, context::SubtaskContext};
use dm_worker_db::failure::Failure;

use super::manifest::{LoadManifest, ManifestTable};

/// Reports the location of the load's first snapshot, because a later one would lose changes. A task without
/// replication gets a warning if tables may contain later changes.
pub(crate) fn report_start_location(context: &SubtaskContext, manifest: &LoadManifest) {
    let Some((first, later)) = manifest.snapshots.split_first() else { return };
    let mut start = first.point.at.clone();
    if start.gtids.is_empty() {
        start.gtids.clone_from(&first.unused_gtids);
    }

    // A snapshot without a lock has two GTID sets as its bounds, and only the position of the upper bound. Starting at
    // that position would lose changes, so only the GTIDs are reported.
    let is_upper_bound = later
        .first()
        .is_some_and(|next| next.point.at.position == start.position && next.point != first.point);
    if is_upper_bound || !context.identity.has_binlog_of(&first.point.server) {
        start.position = BinlogPosition::default();
    }

    let is_newer = |table: &&ManifestTable| {
        manifest.snapshots.get(table.last_snapshot).is_some_and(|last| last.point != first.point)
    };
    let mut newer = manifest.tables.iter().filter(is_newer);
    let message = if let Some(table) = newer.clone().find(|table| !has_key(table)) {
        // Not even safe mode could prevent duplicate rows in a table without a key, and no error would reveal them, so
        // no location is reported.
        start = BinlogLocation::default();
        Some(format!(
            "`metaBinlog` is empty, because a new incremental task could duplicate rows: table {} has no key, and \
             may contain changes from after the load's first snapshot",
            table.source()
        ))
    } else {
        newer.next().map(|table| {
            format!(
                "a new incremental task needs `safe-mode: true`: table {} may contain changes from after the \
                 load's first snapshot",
                table.source()
            )
        })
    };

    let finding = if context.subtask.task_mode.syncs() {
        None
    } else {
        message.map(|message| Failure::new(Code::LoadPositionInexact, message))
    };
    context.status.set_findings("load_start", finding.as_slice());
    context.status.set_load_start(start);
}

fn has_key(table: &ManifestTable) -> bool {
    StoredTable::from_create(&table.source(), table.create.clone())
        .model()
        .is_ok_and(|model| model.identity_key().is_some())
}

/// Records the rows that a finished load has copied into each target table. The chunk records are the only place
/// where these counts survive a restart of the worker.
pub fn record_copied_rows(context: &SubtaskContext, resume: &ResumeState) {
    let Some(state) = resume.load.as_ref().filter(|state| state.finished) else { return };
    // The manifest of a load from dump files has another format, and its counts stay unknown.
    let Ok(manifest) = LoadManifest::parse(&state.manifest) else { return };

    let mut rows: BTreeMap<_, u64> = BTreeMap::new();
    for table in manifest.tables.iter().filter(|table| !table.dropped) {
        let copied: u64 = table.own_chunks(&state.chunks).iter().map(|chunk| chunk.rows).sum();
        *rows.entry(table.target()).or_default() += copied;
    }
    context.status.table_list.add_copied_rows(rows);
}

/// Reports a load that an earlier attempt or another worker has finished.
pub fn report_finished_load(context: &SubtaskContext, resume: &ResumeState) -> Result<(), Failure> {
    let (Some(state), Some(checkpoint)) = (&resume.load, &resume.checkpoint) else { return Ok(()) };
    // The task may have loaded dump files in another mode, and their manifest has no snapshots.
    let Ok(mut manifest) = LoadManifest::parse(&state.manifest) else { return Ok(()) };
    manifest.restore_copy_end(&checkpoint.windows)?;
    report_start_location(context, &manifest);
    if context.status.has_load_progress() {
        return Ok(());
    }

    let chunk_rows: BTreeMap<u64, u64> =
        state.chunks.iter().map(|state| (state.chunk.id, state.rows)).collect();
    let mut progress = LoadProgress::default();
    for table in manifest.tables.into_iter().filter(|table| !table.dropped) {
        let rows: u64 = chunk_rows.range(table.chunk_ids()).map(|(_, rows)| rows).sum();
        progress.rows_done += rows;
        progress.tables.push(TableProgress {
            schema: table.schema,
            table: table.table,
            rows_done: rows,
            rows_total: rows,
            finished: true,
            ..TableProgress::default()
        });
    }
    context.status.set_load(LoadProgress { rows_total: progress.rows_done, ..progress });
    Ok(())
}
