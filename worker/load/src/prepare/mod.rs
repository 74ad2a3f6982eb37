//! The first phase of a load: opens the snapshot, and stores a new or updated plan on the target.
mod foreign_key_groups;
mod new_load;
mod nontransactional;
mod resume;

use std::{collections::BTreeSet, sync::Arc};

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_schema::TableName;
use dm_target::{Attachment, LoadState, ResumePoint, ResumeState};
use dm_worker_core::{
    checkpoint::{lookalikes::source_lookalikes, rule_history::BaseStream},
    context::SubtaskContext,
    guards::loops::LoopGuard,
    rules::{Rules, stored::load_rules_text},
    scan::{Progress, ReadLock, Snapshot, Throttle},
};
use dm_worker_db::{
    failure::Failure,
    source::{ServerLocation, SourceFingerprint},
};
use tracing::info;

use self::{
    new_load::NewLoadPlanner,
    nontransactional::NontransactionalTables,
    resume::{ResumePlanner, read_resumable_manifest},
};
use super::{
    binlog_hold::BinlogHold,
    duplicates::{keeps_target_rows, report_keeping_tables},
    manifest::{LoadManifest, ManifestTable, SnapshotPoint},
    plan::LoadPlan,
};

/// A load that is ready to copy rows.
pub struct PreparedLoad {
    pub snapshot: Snapshot,
    pub plan: Arc<LoadPlan>,
    pub manifest: LoadManifest,
    pub read_lock: ReadLock,
    pub binlog_hold: BinlogHold,
}

/// Prepares a new load, or the rest of an interrupted load.
pub struct Preparer<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub rules: &'a Rules,
    pub progress: &'a Progress,
    pub throttle: &'a Throttle,
    /// Whether loaded rows may replace target rows that have the same key.
    pub replaces: bool,
    /// Set if the load copies only tables that were added to an existing task.
    pub added: Option<&'a BaseStream>,
}

impl Preparer<'_> {
    /// Opens a snapshot, plans what to read from it, and stores the plan on the target. When a load resumes,
    /// also empties or drops the target tables that must be copied again.
    pub async fn run(&self, resume: &ResumeState) -> Result<PreparedLoad, Failure> {
        let Self { context, attachment, rules, progress, throttle, replaces, added } = *self;
        let interrupted = match resume.load.as_ref().filter(|state| self.can_resume(state)) {
            Some(state) => Some((state, read_resumable_manifest(context, &state.manifest).await?)),
            None => None,
        };
        let previous = interrupted.as_ref().map(|(state, manifest)| (*state, manifest));

        // The source must keep its binlog during the wait for the InnoDB purge too.
        let first_point =
            previous.and_then(|(_, manifest)| manifest.snapshots.first()).map(|first| first.point.clone());
        let binlog_hold = match replication_position(resume)?.or(first_point) {
            Some(since) => Some(BinlogHold::open(context, &since).await),
            None => None,
        };
        throttle.wait_for_purge().await?;

        rules.set_loaded_lookalikes(match previous {
            Some((_, manifest)) => manifest
                .tables
                .iter()
                .map(ManifestTable::source)
                .filter(|name| rules.may_be_lookalike(name))
                .collect(),
            None => source_lookalikes(context, rules).await?,
        });
        let loops = LoopGuard::new(context);
        let wanted = |name: &TableName| loops.copies(rules, name);
        let nontransactional = NontransactionalTables::classify(context, rules, replaces, previous).await?;
        let readers = context.subtask.mydumper.threads;
        let mut snapshot = Snapshot::open(context, readers, wanted, &nontransactional.lock).await?;
        let (at, readers) = (&snapshot.location, 1 + snapshot.extra_conns.len());
        info!(file = %at.position.file, pos = at.position.pos, gtid = %at.gtids, method = snapshot.method, readers, "snapshot opened");
        progress.set_snapshot(snapshot.describe());
        let start = SnapshotPoint::new(context, at);
        let binlog_hold = match binlog_hold {
            Some(hold) => hold,
            None => BinlogHold::open(context, &start.point).await,
        };
        progress.set_binlog_expiry(binlog_hold.expires);
        let mut points = vec![start];
        points.extend(snapshot.upper_bound.as_ref().map(|end| SnapshotPoint::new(context, end)));

        let (manifest, mut plan) = match interrupted {
            Some((state, manifest)) => {
                let planner =
                    ResumePlanner { context, attachment, rules, nontransactional: &nontransactional, state };
                let (manifest, mut plan) = planner.plan(manifest, points, &mut snapshot).await?;
                plan.share_tables(&mut snapshot, |table| table.chunks.len() > 1).await?;
                throttle.set_previous_rows(plan.previous_rows());
                (manifest, plan)
            }
            None => {
                let nontransactional = &nontransactional;
                let planner =
                    NewLoadPlanner { context, attachment, rules, nontransactional, replaces, added };
                planner.plan(points, &mut snapshot).await?
            }
        };
        nontransactional.apply_to_plan(&mut plan)?;
        apply_manifest(&manifest, &mut plan);
        if keeps_target_rows(context) {
            mark_keeping_tables(&manifest, &mut plan);
            report_keeping_tables(context, &plan).await?;
        }
        Ok(PreparedLoad {
            snapshot,
            plan: Arc::new(plan),
            manifest,
            read_lock: nontransactional.lock,
            binlog_hold,
        })
    }

    /// Returns whether `state` belongs to an interrupted attempt of this load, rather than to an earlier load
    /// of the task.
    fn can_resume(&self, state: &LoadState) -> bool {
        let own = |manifest: LoadManifest| {
            manifest.added.as_ref() == self.added
                && manifest.rules == Some(load_rules_text(&self.context.subtask))
        };
        state.planned
            && !state.finished
            && (self.added.is_none() || LoadManifest::parse(&state.manifest).is_ok_and(own))
    }
}

/// Marks in the plan which tables replace existing rows and which have deferred indexes, as the manifest records it.
fn apply_manifest(manifest: &LoadManifest, plan: &mut LoadPlan) {
    let deferred = manifest.tables.iter().filter(|t| t.defers_indexes).map(ManifestTable::source);
    let deferred: BTreeSet<_> = deferred.collect();
    let replacing = manifest.tables.iter().filter(|t| t.replaces).map(ManifestTable::source);
    let replacing: BTreeSet<_> = replacing.collect();
    for table in &mut plan.tables {
        table.replaces = replacing.contains(&table.source);
        // A table that was altered after planning may need its indexes for a foreign key.
        table.defers_indexes = deferred.contains(&table.source) && table.model().foreign_keys.is_empty();
    }
}

/// Marks the tables whose target can have rows of another origin. The others keep the faster `LOAD DATA`.
fn mark_keeping_tables(manifest: &LoadManifest, plan: &mut LoadPlan) {
    let exclusive: BTreeSet<_> =
        manifest.tables.iter().filter(|t| t.may_empty).map(ManifestTable::source).collect();
    for table in &mut plan.tables {
        table.keeps_rows = !exclusive.contains(&table.source);
    }
}

/// Returns the position from which replication needs the binlog, if the task already has a checkpoint.
fn replication_position(resume: &ResumeState) -> Result<Option<ServerLocation>, Failure> {
    let Some(checkpoint) = &resume.checkpoint else { return Ok(None) };
    let position = match &resume.resume_point {
        ResumePoint::Position(position) => position.clone(),
        ResumePoint::Gtid(_) => {
            SourceFingerprint::parse(&checkpoint.source_fingerprint)?.map(|fingerprint| {
                BinlogPosition::new(fingerprint.reached.map_or(fingerprint.file, |reached| reached.file), 4)
            })
        }
    };
    let at = position.map(|position| BinlogLocation { position, gtids: String::new() });
    Ok(at.map(|at| ServerLocation { server: checkpoint.source_identity.clone(), at }))
}
