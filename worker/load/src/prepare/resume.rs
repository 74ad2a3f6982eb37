//! Resumes an interrupted load from a new snapshot, on any worker.
//!
//! Complete tables are kept. For a partially copied table, only the missing chunks are read, and replication
//! idempotently replays the changes between the snapshots. If that is unsafe, the table is copied again from
//! the new snapshot.
use std::ops::Range;

use dm_proto::{
    config::OnDuplicate,
    error::{Code, Scope},
};
use dm_schema::TableName;
use dm_target::{Attachment, ChunkState, DdlClass, DdlObject, DdlStep, LoadState, strip_auto_increment};
use dm_worker_core::{
    checkpoint::{reload_advice::reload_instructions, verify_source::check_binlog_retained},
    context::SubtaskContext,
    rules::{Rules, stored::load_rules_text},
    scan::{Snapshot, TableFingerprints, list_tables},
    target_server::TargetCatalog,
};
use dm_worker_db::{
    catalog::{Occupancy, TableSize},
    failure::{Failure, RetryPolicy, UNPARSEABLE_GTIDS_WORKAROUND},
};
use mysql_async::Conn;
use tracing::{info, warn};

use super::{foreign_key_groups::restart_foreign_key_groups, nontransactional::NontransactionalTables};
use crate::{
    errors::{rules_changed_error, target_error},
    manifest::{LoadManifest, ManifestTable, SnapshotPoint},
    overwrite::{TargetWriters, check_replayable, is_replace_safe, list_removed_sources, target_occupancies},
    plan::{Chunk, LoadPlan, LoadTable},
};

/// The current state of a table that is not completely copied.
pub struct PartialTable {
    /// The table's index in the manifest.
    pub index: usize,
    pub table: LoadTable,
    /// Whether the target may contain rows of the table.
    pub started: bool,
    /// Whether the definition is the same as in the manifest.
    pub unchanged: bool,
    /// Whether the table is copied from the new snapshot only. Otherwise its remaining rows and its changes
    /// are written with `REPLACE`.
    pub restart: bool,
    /// The failure to report if the table restarts from a snapshot with an inexact position.
    pub inexact_error: Option<Failure>,
}

/// The tables in the new snapshot and on the target.
pub struct CurrentTables<'a> {
    pub conn: &'a mut Conn,
    fingerprints: &'a TableFingerprints,
    pub rules: &'a Rules,
    listed: Vec<TableSize>,
    target: TargetCatalog,
}

/// Parses the manifest of an interrupted load. Fails if the task's rules have changed, or if the source no
/// longer has the binlog since the first snapshot.
pub async fn read_resumable_manifest(
    context: &SubtaskContext,
    manifest: &[u8],
) -> Result<LoadManifest, Failure> {
    let manifest = LoadManifest::parse(manifest)?;
    if manifest.rules.as_ref().is_some_and(|rules| *rules != load_rules_text(&context.subtask)) {
        return Err(rules_changed_error(context));
    }
    if let Some(first) = manifest.snapshots.first() {
        check_binlog_retained(context, &first.point, &manifest.source_fingerprint).await?;
    }
    Ok(manifest)
}

/// Plans the rest of an interrupted load.
pub struct ResumePlanner<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub nontransactional: &'a NontransactionalTables,
    /// The chunk records of the interrupted load.
    pub state: &'a LoadState,
}

impl ResumePlanner<'_> {
    /// Plans what remains to be read, stores the updated plan, and empties the target tables that restart.
    ///
    /// `points` contains the new snapshot's position, followed by its upper bound if the position is inexact.
    pub async fn plan(
        &self,
        mut manifest: LoadManifest,
        points: Vec<SnapshotPoint>,
        snapshot: &mut Snapshot,
    ) -> Result<(LoadManifest, LoadPlan), Failure> {
        let Self { rules, state, .. } = *self;
        if let Some(start) = points.first() {
            self.check_snapshot_order(start, manifest.snapshots.last())?;
        }
        let exact = points.len() == 1;
        if !manifest.snapshots.ends_with(&points) {
            manifest.snapshots.extend(points);
        }
        let latest = manifest.snapshots.len().saturating_sub(1);
        let lower_bound = if exact { latest } else { latest.saturating_sub(1) };
        let (conn, fingerprints) = (&mut snapshot.conn, &snapshot.fingerprints);
        let listed = list_tables(conn).await?;
        let target = TargetCatalog::new(self.context);
        let mut current = CurrentTables { conn, fingerprints, rules, listed, target };
        self.protect_shared_tables(&mut manifest, &current).await?;
        self.detect_emptied_tables(&mut manifest).await?;
        let mut plan = LoadPlan::default();
        let mut removed = orphaned_chunk_ids(state, &manifest);
        let mut partial =
            self.find_partial_tables(&mut manifest, &mut current, &mut plan, &mut removed).await?;
        restart_foreign_key_groups(self.context, &mut partial, &manifest, &mut plan, &mut current).await?;
        let mut next_id = state.chunks.iter().map(|c| c.chunk.id + 1).max().unwrap_or(0);
        let mut added = Vec::new();
        for PartialTable { index, mut table, started, unchanged, restart, inexact_error } in partial {
            let entry = &mut manifest.tables[index];
            if started && restart && !entry.may_empty {
                return Err(self.shared_table_error(entry));
            }
            let may_recreate = entry.created_by_load && entry.may_empty;
            if !unchanged && !may_recreate {
                return Err(self.altered_table_error(entry, &table.definition.create));
            }
            entry.last_snapshot = latest;
            entry.changes_during_read = self.nontransactional.changes_during_read(&table.source);
            if restart {
                // A locked table does not change between the snapshot's bounds.
                let locked = self.nontransactional.lock.covers(&table.source);
                if let Some(failure) = inexact_error.filter(|_| !exact && !locked) {
                    return Err(failure);
                }
                entry.first_snapshot = if locked { latest } else { lower_bound };
                entry.must_empty |= started || !unchanged;
                entry.create.clone_from(&table.definition.create);
            }
            if restart && (started || !unchanged) {
                removed.push(entry.chunk_ids());
                entry.first_chunk = next_id;
                table.split(current.conn, self.context.identity.flavor, &mut next_id).await?;
                entry.end_chunk = next_id;
                added.extend(table.chunk_records());
            } else {
                let chunks: Vec<&ChunkState> = stored_chunks(state, entry).collect();
                table.previous_rows = chunks.iter().filter(|c| c.done).map(|c| c.rows).sum();
                let unfinished = chunks.into_iter().filter(|c| !c.done);
                table.chunks =
                    unfinished.map(|c| chunk_from_record(c, !restart)).collect::<Result<_, _>>()?;
            }
            info!(table = %table.source, chunks = table.chunks.len(), anew = restart, "resuming the load of a table");
            plan.add_table(current.conn, table).await?;
        }
        plan.databases.read_remaining(current.conn, |schema| rules.databases_to_create(schema)).await?;
        let encoded = manifest.encode(self.attachment.max_packet())?;
        self.attachment
            .change_load(&added, &removed, &encoded)
            .await
            .map_err(|e| target_error(self.context, &e))?;
        self.clear_restarted_tables(&mut manifest).await?;
        Ok((manifest, plan))
    }

    /// Returns the tables that are not completely copied, and adds the complete tables to `plan`. A partial
    /// table that the source has dropped is marked in `manifest`, and its chunk IDs are added to `removed`.
    async fn find_partial_tables(
        &self,
        manifest: &mut LoadManifest,
        current: &mut CurrentTables<'_>,
        plan: &mut LoadPlan,
        removed: &mut Vec<Range<u64>>,
    ) -> Result<Vec<PartialTable>, Failure> {
        let latest = manifest.snapshots.len().saturating_sub(1);
        let mut partial = Vec::new();
        for index in 0..manifest.tables.len() {
            if manifest.tables[index].changes_during_read {
                // The table's rows may be from any time up to the new snapshot.
                manifest.tables[index].last_snapshot = latest;
            }
            let entry = manifest.tables[index].clone();
            let chunks: Vec<&ChunkState> = stored_chunks(self.state, &entry).collect();
            if entry.dropped {
                continue;
            }
            if chunks.len() as u64 != entry.end_chunk - entry.first_chunk {
                let message = format!(
                    "chunk records for the load of table {} are missing from the target's meta schema",
                    entry.source()
                );
                return Err(
                    Failure::new(Code::CheckpointBroken, message).reload_workaround(reload_instructions())
                );
            }
            if !entry.must_empty && chunks.iter().all(|c| c.done) {
                if entry.first_snapshot < entry.last_snapshot && !entry.may_overwrite() {
                    // Replication would still have to overwrite rows of this table.
                    return Err(self.shared_table_error(&entry));
                }
                plan.completed_tables.push((entry.source(), chunks.iter().map(|c| c.rows).sum()));
                continue;
            }
            let full_row_images =
                manifest.snapshots.iter().skip(entry.first_snapshot).all(|s| s.full_row_images);
            let read = current.inspect_table(self.context, index, &entry, &chunks, full_row_images).await?;
            match read {
                Some(table) => partial.push(table),
                None => {
                    warn!(table = %entry.source(), "a partially copied table no longer exists on the source");
                    removed.push(entry.chunk_ids());
                    let entry = &mut manifest.tables[index];
                    (entry.dropped, entry.last_snapshot, entry.end_chunk) = (true, latest, entry.first_chunk);
                }
            }
        }
        Ok(partial)
    }

    /// Fails unless the new snapshot contains all transactions of the previous snapshot.
    fn check_snapshot_order(
        &self,
        snapshot: &SnapshotPoint,
        previous: Option<&SnapshotPoint>,
    ) -> Result<(), Failure> {
        let Some(previous) = previous else { return Ok(()) };
        let (old, new) = (&previous.point, &snapshot.point);
        let server_changed = || {
            Failure::new(
                Code::SourceIdentityChanged,
                format!(
                    "cannot resume the load: its snapshot at {} of server {} cannot be compared with the \
                     binlog of the current source server {}",
                    old.at.position.text(),
                    old.server,
                    new.server
                ),
            )
            .reload_workaround(reload_instructions())
        };
        if old.at.gtids.is_empty() != new.at.gtids.is_empty() {
            return Err(server_changed());
        }
        // Without `gtid_strict_mode`, a later snapshot of MariaDB can have lower GTIDs.
        if new.at.gtids.is_empty() || (new.server == old.server && !self.context.identity.enforces_gtids()) {
            let later = new.at.position >= old.at.position;
            return if new.server == old.server && later { Ok(()) } else { Err(server_changed()) };
        }
        let parse = |text: &str| {
            dm_binlog::GtidSet::parse(self.context.identity.flavor, text).map_err(|e| {
                Failure::new(Code::GtidUnparseable, format!("cannot parse the snapshot's GTID set {text:?}"))
                    .workaround(UNPARSEABLE_GTIDS_WORKAROUND)
                    .cause(e)
            })
        };
        if parse(&old.at.gtids)?.is_subset_of(&parse(&new.at.gtids)?) {
            return Ok(());
        }
        Err(Failure::new(
            Code::SourceLacksTransactions,
            format!(
                "cannot resume the load: the source (GTID set {}) lacks transactions of the previous \
                 snapshot (GTID set {})",
                new.at.gtids, old.at.gtids
            ),
        )
        .retry_policy(RetryPolicy::Retry))
    }

    /// Revokes the permission to empty or overwrite each target table that another source table may write to.
    /// If a source has left the task since the load started, revokes it for all tables.
    async fn protect_shared_tables(
        &self,
        manifest: &mut LoadManifest,
        current: &CurrentTables<'_>,
    ) -> Result<(), Failure> {
        let writers = TargetWriters::new(self.context, current.routed_tables()?)?;
        let unknown =
            list_removed_sources(self.context).await?.iter().any(|s| !manifest.removed_sources.contains(s));
        for entry in &mut manifest.tables {
            let sole_writer = !unknown && writers.is_sole_writer(&entry.source(), &entry.target());
            entry.may_empty &= sole_writer;
            // The operator may have changed the setting after a duplicate key stopped the load.
            let setting = self.context.subtask.loader.on_duplicate;
            entry.replaces |=
                setting == OnDuplicate::Replace && !entry.may_empty && manifest.removed_sources.is_empty();
            entry.replaces &= sole_writer;
            entry.keeps_rows = setting == OnDuplicate::Ignore && !entry.may_empty && sole_writer;
        }
        Ok(())
    }

    /// Marks tables for a restart if their chunks are recorded as copied, but the operator has since emptied
    /// or dropped the target table.
    async fn detect_emptied_tables(&self, manifest: &mut LoadManifest) -> Result<(), Failure> {
        let mut started: Vec<_> = manifest
            .tables
            .iter_mut()
            .filter(|t| stored_chunks(self.state, t).any(|c| c.done && c.rows > 0))
            .collect();
        let targets: Vec<TableName> = started.iter().map(|entry| entry.target()).collect();
        let found = target_occupancies(self.context, &targets.iter().collect::<Vec<_>>()).await?;
        for (entry, found) in started.iter_mut().zip(found) {
            entry.must_empty |= found != Occupancy::HasRows;
        }
        Ok(())
    }

    /// Returns the failure for a table that would have to be emptied or overwritten, but may contain rows of
    /// another origin.
    fn shared_table_error(&self, entry: &ManifestTable) -> Failure {
        let (task, source) = (&self.context.task, &self.context.source_id);
        Failure::new(
            Code::LoadNotRestartable,
            format!(
                "cannot resume the load of task {task} from source {source}: it was interrupted while \
                 copying {}, and target table {} cannot be emptied or overwritten, because it had rows \
                 before the load or another table or source of the task may write to it",
                entry.source(),
                entry.target()
            ),
        )
    }

    /// Returns the failure for a table that was altered during the load and cannot be recreated on the
    /// target. Replication would skip the `ALTER TABLE`, because the new snapshot contains it.
    fn altered_table_error(&self, entry: &ManifestTable, create: &str) -> Failure {
        let (before, after) = (strip_auto_increment(&entry.create), strip_auto_increment(create));
        let lines = |text: &str| -> Vec<String> {
            text.lines().map(|l| l.trim().trim_end_matches(',').to_owned()).collect()
        };
        let (before, after) = (lines(&before), lines(&after));
        let only = |a: &[String], b: &[String]| {
            a.iter().filter(|l| !b.contains(l)).map(String::as_str).collect::<Vec<_>>().join(", ")
        };
        let (task, source) = (&self.context.task, &self.context.source_id);
        Failure::new(
            Code::LoadNotRestartable,
            format!(
                "cannot resume the load of task {task} from source {source}: table {} was altered from \
                 [{}] to [{}], and target table {} cannot be recreated, because the load did not create \
                 it or other tables may write to it",
                entry.source(),
                only(&before, &after),
                only(&after, &before),
                entry.target()
            ),
        )
    }

    /// Drops or empties the target tables that restart, then records that in the manifest. After a crash in
    /// between, the next attempt repeats the step.
    async fn clear_restarted_tables(&self, manifest: &mut LoadManifest) -> Result<(), Failure> {
        let restarted: Vec<ManifestTable> =
            manifest.tables.iter().filter(|t| t.must_empty && !t.dropped).cloned().collect();
        if restarted.is_empty() {
            return Ok(());
        }
        for entry in &restarted {
            let target = entry.target();
            warn!(table = %target, "removing the partial copy of a table to copy it again");
            let removed = if entry.created_by_load {
                let step = DdlStep {
                    txn: None,
                    ordinal: 0,
                    last: false,
                    sql: format!("DROP TABLE IF EXISTS {}", target.quoted()).into_bytes(),
                    class: DdlClass::Repeatable,
                    objects: vec![DdlObject {
                        schema: target.schema.clone(),
                        table: Some(target.table.clone()),
                    }],
                    session: vec!["SET SESSION foreign_key_checks = 0".to_owned()],
                    concurrent: false,
                };
                self.attachment.execute_ddl(step).await
            } else {
                self.attachment.truncate_table(&target.schema, &target.table).await
            };
            removed.map_err(|e| target_error(self.context, &e).scope(Scope::Downstream))?;
        }
        manifest.tables.iter_mut().for_each(|t| t.must_empty = false);
        let encoded = manifest.encode(self.attachment.max_packet())?;
        self.attachment.change_load(&[], &[], &encoded).await.map_err(|e| target_error(self.context, &e))
    }
}

impl CurrentTables<'_> {
    /// Returns the migrated source tables, each with its target name.
    pub fn routed_tables(&self) -> Result<Vec<(TableName, TableName)>, Failure> {
        self.rules.routed_tables(self.listed.iter().map(|listed| &listed.name))
    }

    /// Reads a table's current definitions on the source and the target, and decides whether its copy can
    /// continue or must restart. Returns `None` if the source no longer has the table, or if the rules no
    /// longer load it into the same target table.
    pub async fn inspect_table(
        &mut self,
        context: &SubtaskContext,
        index: usize,
        entry: &ManifestTable,
        chunks: &[&ChunkState],
        full_row_images: bool,
    ) -> Result<Option<PartialTable>, Failure> {
        let target = self.rules.load_target_of(&entry.source())?.filter(|t| *t == entry.target());
        let found = self.listed.iter().find(|l| l.name == entry.source());
        let Some((found, target)) = found.zip(target) else { return Ok(None) };
        let table = LoadTable::read(self.conn, self.fingerprints, self.rules, found, target).await?;
        let started = entry.must_empty || chunks.iter().any(|c| c.batches > 0);
        let unchanged = strip_auto_increment(&table.definition.create) == strip_auto_increment(&entry.create);
        let target = self.target.read_model(&table.target).await?;
        let inexact_error =
            check_replayable(context, self.rules, &table, entry, target.as_ref(), full_row_images).err();
        let resumable = started && unchanged && full_row_images && !entry.must_empty && entry.may_overwrite();
        let resumable = resumable
            && self.rules.keeps_all_rows(&table.source)
            && target.is_some_and(|found| is_replace_safe(table.model(), &found, entry.created_by_load));
        Ok(Some(PartialTable { index, table, started, unchanged, restart: !resumable, inexact_error }))
    }
}

/// Returns the ID ranges of the chunks that belong to no table in the manifest. They remain if a worker
/// crashed while it was changing the plan.
fn orphaned_chunk_ids(state: &LoadState, manifest: &LoadManifest) -> Vec<Range<u64>> {
    let mut out: Vec<Range<u64>> = Vec::new();
    for id in state.chunks.iter().map(|c| c.chunk.id) {
        if manifest.tables.iter().any(|t| t.chunk_ids().contains(&id)) {
            continue;
        }
        match out.last_mut().filter(|last| last.end == id) {
            Some(last) => last.end += 1,
            None => out.push(id..id + 1),
        }
    }
    out
}

/// Returns the stored chunk records of one table.
fn stored_chunks<'s>(
    state: &'s LoadState,
    entry: &ManifestTable,
) -> impl Iterator<Item = &'s ChunkState> + use<'s> {
    let ids = entry.chunk_ids();
    let before = |id: u64| state.chunks.partition_point(|c| c.chunk.id < id);
    state.chunks.get(before(ids.start)..before(ids.end)).unwrap_or_default().iter()
}

/// Converts the record of an unfinished chunk into a chunk to read. `replace` allows its rows to overwrite
/// existing rows.
fn chunk_from_record(state: &ChunkState, replace: bool) -> Result<Chunk, Failure> {
    let condition = String::from_utf8(state.chunk.bounds.clone()).map_err(|e| {
        Failure::new(
            Code::CheckpointBroken,
            "cannot parse the key range of a load chunk in the target's meta schema",
        )
        .cause(e)
    })?;
    Ok(Chunk { id: state.chunk.id, condition, committed_batches: state.batches, replace })
}
