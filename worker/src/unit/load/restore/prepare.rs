//! Plans the load of a dump, and stores or verifies its manifest.
use std::collections::BTreeMap;

use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_target::{Attachment, ChunkState, LoadState};
use serde::{Deserialize, Serialize};

use super::directory::{DumpDirectory, Rows};
use crate::{
    catalog::Occupancy,
    checkpoint::verify_source::still_has,
    context::SubtaskContext,
    failure::Failure,
    rules::{Rules, stored::rules_text},
    scan::TableDefinition,
    source::{ServerLocation, SourceProof, gtids_at},
    target::TargetDefinitions,
    translation::{self, unfit},
    unit::load::{
        errors::{not_twice, other_rules, target_error, unreadable_note},
        overwrite::{ExistingRows, TargetWriters, former_sources, target_occupancies},
        plan::{Chunk, LoadPlan, LoadTable},
    },
};

/// Text of one piece, unless one statement is longer.
const PIECE_BYTES: usize = 256 << 10;

/// What is stored with the plan. Its field names are part of the stored form.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreManifest {
    /// See [`DumpFolder::fingerprint`].
    files: u64,
    /// See [`rules_text`].
    rules: String,
    /// Where pieces end: those of a file are told by their numbers.
    pub piece_bytes: usize,
    /// Where the stream begins; empty for a task that has none.
    pub start: ServerLocation,
    /// By which the source's binlog is known again, where the start is a place in it.
    #[serde(default)]
    pub proof: String,
}

/// Every table of the dump that the task migrates, each file of it a chunk.
pub async fn of_files(
    folder: &DumpDirectory,
    rules: &Rules,
) -> Result<(LoadPlan, BTreeMap<u64, Rows>), Failure> {
    let (mut plan, mut files, mut next) = (LoadPlan::default(), BTreeMap::new(), 0);
    for (source, of_table) in &folder.tables {
        let Some(target) = rules.target_of(source)? else { continue };
        let extracted = rules.extracted(source)?;
        if !extracted.is_empty() {
            let message = format!("a route adds columns to the rows of {source}, which files do not have");
            return Err(Failure::new(Code::LoadFailed, message).workaround(
                "Please load this table with `task-mode: all`, or without `extract-*` in its route.",
            ));
        }
        let create = folder.create_table(source, of_table).await?;
        let definition = TableDefinition::parse(create, source)?;
        if let Some(why) = unfit(&definition.model) {
            return Err(Failure::new(Code::LoadFailed, format!("{source} can't be loaded: {why}")));
        }
        let mut chunks = Vec::new();
        for rows in &of_table.rows {
            chunks.push(Chunk { id: next, condition: rows.name(), pieces: 0, replace: false });
            files.insert(next, rows.clone());
            next += 1;
        }
        let rows_estimate = folder.estimate(of_table).await?;
        let table =
            LoadTable { rows_estimate, chunks, ..LoadTable::new(source.clone(), target.clone(), definition) };
        let (from, to) = (&source.schema, &target.schema);
        if !plan.databases.contains(from, to) {
            plan.databases.push(from, to, folder.create_database(from).await?);
        }
        plan.tables.push(table);
    }
    if plan.tables.is_empty() {
        return Err(folder.empty());
    }
    for schema in folder.databases() {
        for target in rules.databases_to_make(schema)? {
            if !plan.databases.contains(schema, &target) {
                plan.databases.push(schema, &target, folder.create_database(schema).await?);
            }
        }
    }
    Ok((plan, files))
}

/// The same for the tables of a dump. One that `goes_on` has rows of its own by now.
pub async fn replace_former(
    context: &SubtaskContext,
    plan: &mut LoadPlan,
    rules: &Rules,
    goes_on: bool,
) -> Result<(), Failure> {
    let own: Vec<(TableName, TableName)> =
        plan.tables.iter().map(|t| (t.source.clone(), t.target.clone())).collect();
    let writers = TargetWriters::new(context, own)?;
    let dialect = translation::of(context);
    let former = ExistingRows::new(rules, dialect, &former_sources(context).await?);
    let mut there = TargetDefinitions::new(context);
    let found = target_occupancies(context, &plan.targets()).await?;
    for (table, found) in plan.tables.iter_mut().zip(found) {
        table.replaces = (goes_on || found == Occupancy::HasRows)
            && writers.only(&table.source, &table.target)
            && former.give_way(table, &mut there).await?;
    }
    Ok(())
}

/// Stores the plan and the manifest of a new load on the target, and returns the manifest.
pub async fn store_plan(
    context: &SubtaskContext,
    attachment: &Attachment,
    folder: &DumpDirectory,
    plan: &LoadPlan,
) -> Result<RestoreManifest, Failure> {
    is_free(context, plan).await?;
    let (start, proof) = start_of(context, folder).await?;
    let note = RestoreManifest {
        files: folder.fingerprint(),
        rules: rules_text(&context.subtask),
        piece_bytes: PIECE_BYTES,
        start,
        proof,
    };
    let records: Vec<_> = plan.tables.iter().flat_map(|t| t.records()).collect();
    let text = serde_json::to_vec(&note).map_err(|e| Failure::internal(e.to_string()))?;
    attachment.plan_load(&records, &text).await.map_err(|e| target_error(context, &e))?;
    Ok(note)
}

/// Removes from `plan` what an interrupted load has already written, and returns that load's manifest. Fails if the
/// files or the task's rules have changed.
pub async fn resume_plan(
    context: &SubtaskContext,
    state: &LoadState,
    folder: &DumpDirectory,
    plan: &mut LoadPlan,
) -> Result<RestoreManifest, Failure> {
    let mut note: RestoreManifest = serde_json::from_slice(&state.note).map_err(unreadable_note)?;
    if note.rules != rules_text(&context.subtask) {
        return Err(other_rules(context));
    }
    if note.files != folder.fingerprint() {
        return Err(folder.changed(&context.task));
    }
    go_on(plan, state)?;
    // The task may follow the source only now, or name transactions in another way.
    let by_gtid = !note.start.at.gtids.is_empty();
    if context.subtask.task_mode.syncs()
        && (note.start.server != context.identity.text() || by_gtid != context.gtid_mode())
    {
        (note.start, note.proof) = start_of(context, folder).await?;
    }
    Ok(note)
}

/// What the target has of each file.
fn go_on(plan: &mut LoadPlan, state: &LoadState) -> Result<(), Failure> {
    for table in &mut plan.tables {
        let mut left = Vec::new();
        for mut chunk in std::mem::take(&mut table.chunks) {
            let same = |c: &&ChunkState| {
                let of = &c.chunk;
                of.id == chunk.id
                    && (&of.schema, &of.table) == (&table.source.schema, &table.source.table)
                    && of.bounds == chunk.condition.as_bytes()
            };
            let known = state.chunks.iter().find(same);
            let known = known.ok_or_else(|| {
                Failure::new(Code::CheckpointBroken, format!("the record of {} is missing", chunk.condition))
            })?;
            table.rows_before += known.rows;
            chunk.pieces = known.pieces;
            if !known.done {
                left.push(chunk);
            }
        }
        table.chunks = left;
    }
    Ok(())
}

/// Rows of a table without a key would come twice, unseen.
async fn is_free(context: &SubtaskContext, plan: &LoadPlan) -> Result<(), Failure> {
    let keyless = plan.tables.iter().filter(|t| t.model().identity_key().is_none());
    let keyless: Vec<&TableName> = keyless.map(|t| &t.target).collect();
    let found = target_occupancies(context, &keyless).await?;
    let filled = keyless.into_iter().zip(found).find(|(_, found)| *found == Occupancy::HasRows);
    filled.map_or(Ok(()), |(target, _)| Err(not_twice(target)))
}

/// Where the dump's snapshot stood, looked for before the first row is loaded, with a proof of the source's binlog; a task that
/// ends with the load needs neither.
async fn start_of(
    context: &SubtaskContext,
    folder: &DumpDirectory,
) -> Result<(ServerLocation, String), Failure> {
    if !context.subtask.task_mode.syncs() {
        return Ok(Default::default());
    }
    let server = context.identity.text();
    let (source, identity) = (&context.source, &context.identity);
    let BinlogLocation { position, gtids } = folder.snapshot.clone();
    if !context.gtid_mode() {
        if position.is_none() {
            return Err(folder.no_position());
        }
        // Fails where the source has no such file.
        let proof = SourceProof::read(source, identity, &position.file).await?.to_text();
        let at = BinlogLocation { position, gtids: String::new() };
        return Ok((ServerLocation { server, at }, proof));
    }
    // The dump may be a replica's, whose files are others.
    if !gtids.is_empty() {
        let at = BinlogLocation { gtids, ..BinlogLocation::default() };
        let mut start = ServerLocation { server, at };
        still_has(context, &start, "").await?;
        if !position.is_none() && SourceProof::read(source, identity, &position.file).await.is_ok() {
            start.at.position = position;
        }
        return Ok((start, String::new()));
    }
    if position.is_none() {
        return Err(folder.no_position());
    }
    let gtids = gtids_at(source, identity, &position).await?;
    Ok((ServerLocation { server, at: BinlogLocation { position, gtids } }, String::new()))
}
