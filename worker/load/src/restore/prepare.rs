//! Plans the load of a dump, and stores or verifies its manifest.
use std::collections::{BTreeMap, BTreeSet};

use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{Attachment, ChunkState, LoadState};
use dm_worker_core::{
    checkpoint::check_binlog_retained,
    context::SubtaskContext,
    rules::{Rules, rules_text},
    target_server::TargetCatalog,
    translation::{self, unsupported_table_reason},
};
use dm_worker_db::{
    catalog::Occupancy,
    failure::Failure,
    source::{ServerLocation, SourceFingerprint, gtids_at},
};
use dm_worker_scan::TableDefinition;
use serde::{Deserialize, Serialize};

use super::directory::{DataFile, DumpDirectory};
use crate::{
    errors::{keyless_table_not_empty_error, rules_changed_error, target_error},
    history::{list_removed_sources, release_switched_tables},
    manifest::invalid_manifest_error,
    overwrite::{ExistingRows, TargetWriters},
    plan::{Chunk, LoadPlan, LoadTable},
    target_queries::target_occupancies,
};

/// The SQL size of one batch, unless a single statement is longer.
const BATCH_BYTES: usize = 256 << 10;

/// The manifest for the load of a dump. The serialised field names are part of the stored format.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct RestoreManifest {
    /// See [`DumpDirectory::fingerprint`].
    files: u64,
    /// See [`rules_text`].
    rules: String,
    /// The batch size. It must not change during a load, because a file's batches are identified by their
    /// numbers.
    #[serde(rename = "piece_bytes")]
    pub batch_bytes: usize,
    /// The position at which replication starts. It is empty for a task without replication.
    pub start: ServerLocation,
    /// Identifies the source's binlog if `start` is a file position.
    #[serde(default, rename = "proof")]
    pub source_fingerprint: String,
}

/// Returns the dump's lookalike tables, except those that an earlier release has left out of an `interrupted` load.
pub(super) fn dumped_lookalikes(
    directory: &DumpDirectory,
    rules: &Rules,
    interrupted: Option<&LoadState>,
) -> BTreeSet<TableName> {
    let mut names = rules.find_lookalikes(directory.tables.keys());
    if let Some(state) = interrupted {
        names.retain(|name| {
            directory.tables[name].data_files.is_empty()
                || state.chunks.iter().any(|c| c.chunk.schema == name.schema && c.chunk.table == name.table)
        });
    }
    names
}

/// Plans the dump's migrated tables with one chunk per data file. Also returns the file for each chunk ID.
pub(super) async fn plan_from_dump(
    directory: &DumpDirectory,
    rules: &Rules,
) -> Result<(LoadPlan, BTreeMap<u64, DataFile>), Failure> {
    let mut plan = LoadPlan::default();
    let mut files = BTreeMap::new();
    let mut next_id = 0;

    for (source, table_files) in &directory.tables {
        let Some(target) = rules.target_of(source)? else { continue };
        let extracted = rules.extracted_columns(source)?;
        if !extracted.is_empty() {
            let message = format!(
                "cannot load table {source} from the dump: a route adds columns that the files do not contain"
            );
            return Err(Failure::new(Code::LoadFailed, message)
                .workaround("Load this table with `task-mode: all`, or remove `extract-*` from its route."));
        }

        let create = directory.read_table_definition(source, table_files).await?;
        let definition = TableDefinition::parse(create, source)?;
        if let Some(reason) = unsupported_table_reason(&definition.model) {
            return Err(Failure::new(
                Code::LoadFailed,
                format!("cannot load table {source} from the dump: {reason}"),
            )
            .workaround("Exclude the table with `block-allow-list`."));
        }

        let mut chunks = Vec::new();
        for file in &table_files.data_files {
            chunks.push(Chunk { id: next_id, condition: file.name(), ..Chunk::default() });
            files.insert(next_id, file.clone());
            next_id += 1;
        }
        let rows_estimate = directory.estimate_rows(table_files).await?;
        let table =
            LoadTable { rows_estimate, chunks, ..LoadTable::new(source.clone(), target.clone(), definition) };

        if !plan.databases.contains(&source.schema, &target.schema) {
            let create = directory.read_database_definition(&source.schema).await?;
            plan.databases.push(&source.schema, &target.schema, create);
        }
        plan.tables.push(table);
    }
    if plan.tables.is_empty() {
        return Err(directory.no_tables_error());
    }

    for schema in directory.databases() {
        for target in rules.databases_to_create(schema)? {
            if !plan.databases.contains(schema, &target) {
                plan.databases.push(schema, &target, directory.read_database_definition(schema).await?);
            }
        }
    }
    Ok((plan, files))
}

/// Marks the tables whose rows can safely replace existing target rows. When `resuming`, every target table
/// counts as non-empty.
pub(super) async fn mark_replacing_tables(
    context: &SubtaskContext,
    plan: &mut LoadPlan,
    rules: &Rules,
    resuming: bool,
) -> Result<(), Failure> {
    let own: Vec<(TableName, TableName)> =
        plan.tables.iter().map(|t| (t.source.clone(), t.target.clone())).collect();
    let writers = TargetWriters::new(context, own)?;
    let dialect = translation::binlog_dialect(context);
    let existing_rows = ExistingRows::new(rules, dialect, &list_removed_sources(context).await?);
    let mut target_catalog = TargetCatalog::new(context);

    let found = target_occupancies(context, &plan.targets()).await?;
    for (table, found) in plan.tables.iter_mut().zip(found) {
        if resuming || found == Occupancy::HasRows {
            table.replace_permit = existing_rows.replace_permit(table, &writers, &mut target_catalog).await?;
        }
    }
    Ok(())
}

/// Marks the tables whose target has rows, or can receive rows of another table.
pub(super) async fn mark_keeping_tables(
    context: &SubtaskContext,
    plan: &mut LoadPlan,
) -> Result<(), Failure> {
    let own = plan.tables.iter().map(|t| (t.source.clone(), t.target.clone())).collect();
    let writers = TargetWriters::new(context, own)?;
    let found = target_occupancies(context, &plan.targets()).await?;
    for (table, found) in plan.tables.iter_mut().zip(found) {
        table.keeps_rows =
            found == Occupancy::HasRows || !writers.is_sole_writer(&table.source, &table.target);
    }
    Ok(())
}

/// Stores the plan and the manifest of a new load on the target, and returns the manifest. Fails if a table
/// without a key already has rows there, or if replication could not start at the dump's position.
pub(super) async fn store_plan(
    context: &SubtaskContext,
    attachment: &Attachment,
    directory: &DumpDirectory,
    plan: &LoadPlan,
) -> Result<RestoreManifest, Failure> {
    let mut empty = Vec::new();
    for (table, found) in plan.tables.iter().zip(target_occupancies(context, &plan.targets()).await?) {
        if found != Occupancy::HasRows {
            empty.push(&table.target);
        } else if table.model().identity_key().is_none() {
            // Nothing would reject a second copy of its rows.
            return Err(keyless_table_not_empty_error(&table.target));
        }
    }
    Box::pin(release_switched_tables(context, &empty)).await?;

    let (start, source_fingerprint) = resolve_start_position(context, directory).await?;
    let manifest = RestoreManifest {
        files: directory.fingerprint(),
        rules: rules_text(&context.subtask),
        batch_bytes: BATCH_BYTES.min(context.profile.max_batch_bytes()),
        start,
        source_fingerprint,
    };

    let records: Vec<_> = plan.tables.iter().flat_map(|t| t.chunk_records()).collect();
    let text = serde_json::to_vec(&manifest).map_err(|e| Failure::internal(e.to_string()))?;
    attachment.plan_load(&records, &text).await.map_err(|e| target_error(context, &e))?;
    Ok(manifest)
}

/// Removes from `plan` what an interrupted load has already written, and returns that load's manifest. Fails if the
/// files or the task's rules have changed.
pub(super) async fn resume_plan(
    context: &SubtaskContext,
    state: &LoadState,
    directory: &DumpDirectory,
    plan: &mut LoadPlan,
) -> Result<RestoreManifest, Failure> {
    let mut manifest: RestoreManifest =
        serde_json::from_slice(&state.manifest).map_err(invalid_manifest_error)?;
    if manifest.rules != rules_text(&context.subtask) {
        return Err(rules_changed_error(context));
    }
    if manifest.files != directory.fingerprint() {
        return Err(directory.files_changed_error(&context.task));
    }
    apply_chunk_records(plan, state)?;

    // Since the last attempt, the task may have enabled replication or switched between GTIDs and file positions. The
    // stored start position is then unusable, so resolve it again.
    let by_gtid = !manifest.start.at.gtids.is_empty();
    if context.subtask.task_mode.syncs()
        && (manifest.start.server != context.identity.unique_id() || by_gtid != context.gtid_mode())
    {
        (manifest.start, manifest.source_fingerprint) = resolve_start_position(context, directory).await?;
    }
    Ok(manifest)
}

/// Removes the completely loaded files from the plan, and records how many batches of the other files are
/// committed.
fn apply_chunk_records(plan: &mut LoadPlan, state: &LoadState) -> Result<(), Failure> {
    for table in &mut plan.tables {
        let mut unfinished = Vec::new();
        for mut chunk in std::mem::take(&mut table.chunks) {
            let is_same_file = |state: &&ChunkState| {
                let record = &state.chunk;
                record.id == chunk.id
                    && record.schema == table.source.schema
                    && record.table == table.source.table
                    && record.bounds == chunk.condition.as_bytes()
            };
            let known = state.chunks.iter().find(is_same_file);
            let known = known.ok_or_else(|| {
                Failure::new(
                    Code::CheckpointBroken,
                    format!(
                        "the progress record of dump file {} is missing from the target's meta schema",
                        chunk.condition
                    ),
                )
            })?;

            table.previous_rows += known.rows;
            chunk.committed_batches = known.batches;
            if !known.done {
                unfinished.push(chunk);
            }
        }
        table.chunks = unfinished;
    }
    Ok(())
}

/// Resolves the dump's position on the source, and returns it with the source fingerprint. The fingerprint is
/// empty in GTID mode, and both are empty for a task without replication.
async fn resolve_start_position(
    context: &SubtaskContext,
    directory: &DumpDirectory,
) -> Result<(ServerLocation, String), Failure> {
    if !context.subtask.task_mode.syncs() {
        return Ok(Default::default());
    }
    let server = context.identity.unique_id();
    let SubtaskContext { source, identity, .. } = context;
    let BinlogLocation { position, gtids } = directory.snapshot.clone();

    if !context.gtid_mode() {
        if position.is_none() {
            return Err(directory.no_position_error());
        }
        // This fails if the source does not have the binlog file.
        let source_fingerprint = SourceFingerprint::read(source, identity, &position.file).await?.to_text();
        let at = BinlogLocation { position, gtids: String::new() };
        return Ok((ServerLocation { server, at }, source_fingerprint));
    }

    // The dump may come from a replica, which has different binlog files. The GTIDs therefore define the start, and the
    // file position is kept only if the source has a file of that name.
    if !gtids.is_empty() {
        let at = BinlogLocation { gtids, ..BinlogLocation::default() };
        let mut start = ServerLocation { server, at };
        check_binlog_retained(context, &start, "").await?;
        if !position.is_none() && SourceFingerprint::read(source, identity, &position.file).await.is_ok() {
            start.at.position = position;
        }
        return Ok((start, String::new()));
    }

    if position.is_none() {
        return Err(directory.no_position_error());
    }
    let gtids = gtids_at(source, identity, &position).await?;
    Ok((ServerLocation { server, at: BinlogLocation { position, gtids } }, String::new()))
}
