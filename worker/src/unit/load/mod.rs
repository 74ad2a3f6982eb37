//! The load unit: copies the tables as one consistent snapshot of the source sees them.
//!
//! Readers stream the tables chunk by chunk from the snapshot's connections; the target's lanes write them. Every piece
//! commits with the record of its chunk, under the fence. When everything is in, one packet says "load finished, the main
//! stream starts at the snapshot's position". A load that was cut goes on from a second snapshot with the chunks that are
//! missing, see `resume.rs`. Where the task has a dump's files instead of a source, see `restore`.
mod added;
mod before;
mod begin;
mod binlog_hold;
mod chunk_reader;
mod chunks;
mod copy;
mod cut_key;
mod deadline;
mod definitions;
mod families;
mod former_rows;
mod found;
mod job;
mod jobs;
mod late_keys;
mod locked;
mod nontransactional;
mod note;
mod open_snapshot;
mod other_writers;
mod pieces;
mod plan;
mod progress;
mod read_lock;
mod restore;
mod resume;
mod sequences;
mod session;
mod snapshot;
mod source_tables;
mod table;
mod text_row;
mod throttle;
mod turns;
mod unlocked;

use std::{collections::BTreeSet, iter, sync::Arc, time::Duration};

use dm_binlog::BinlogLocation;
use dm_proto::{config::OnDuplicate, error::Code};
use dm_schema::TableName;
use dm_target::{Attachment, Feature, Resume, StartPoint, TargetError};
use tokio::sync::{mpsc::unbounded_channel, watch};
use tracing::{info, warn};

pub use self::found::{Found, look}; // SHIM
use self::{
    binlog_hold::BinlogHold,
    copy::{Copied, Copy},
    job::Load,
    note::{Note, NotedTable},
    throttle::Throttle,
};
/// What the dump unit reads with, too.
pub(super) use self::{
    chunk_reader::{ROW_DEADLINE, WRONG_CONDITION},
    chunks::unhindered,
    plan::Plan,
    progress::Progress,
    read_lock::lock_of_all,
    snapshot::Snapshot,
    source_tables::list,
    table::LoadTable,
    text_row::text_values,
};
use super::{Unit, UnitEnd, added::AddedTo, start_point, target_failure, verify_source::still_has};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
};
pub use crate::{
    scan::SEQUENCES,
    translation::{self as dialect, no_extract_target, translate, unfit},
}; // SHIM

const PROGRESS_EVERY: Duration = Duration::from_millis(100);

/// DM's dump and load units in one.
pub struct LoadUnit {
    /// It copies only the tables that are added to a task which has run.
    pub added: Option<AddedTo>,
}

#[tonic::async_trait]
impl Unit for LoadUnit {
    fn name(&self) -> &'static str {
        "Load"
    }

    async fn run(
        self: Box<Self>,
        context: &SubtaskContext,
        attachment: Attachment,
        resume: Resume,
    ) -> Result<UnitEnd, Failure> {
        let asked = context.subtask.loader.on_duplicate == OnDuplicate::Replace;
        let load = Load {
            context,
            attachment: &attachment,
            progress: Arc::new(Progress::new()),
            throttle: Throttle::new(context),
            replaces: asked || resume.begun_anew,
            added: self.added,
        };
        let end = tokio::select! {
            biased;
            () = context.drain.cancelled() => Ok(UnitEnd::Drained),
            error = attachment.failed() => Err(load.target(&error)),
            end = load.run(resume) => end,
        };
        load.show();
        let closed = attachment.close().await.map_err(|e| load.target(&e));
        let end = end.map_err(|failure| load.ask_for_the_reason(failure))?;
        closed?;
        Ok(end)
    }
}

impl Load<'_> {
    async fn run(&self, resume: Resume) -> Result<UnitEnd, Failure> {
        let reporter = async {
            loop {
                self.show();
                tokio::time::sleep(PROGRESS_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            end = self.load(resume) => end,
            () = reporter => Ok(UnitEnd::Drained),
        }
    }

    async fn load(&self, resume: Resume) -> Result<UnitEnd, Failure> {
        if self.context.subtask.task_mode.reads_files() {
            return self.restore(resume).await;
        }
        let rules = self.rules()?;
        if let Some(record) = &resume.unfinished_ddl {
            // Of the load's own: it looks again what is missing.
            self.attachment.forget_ddl(record).await.map_err(|e| self.target(&e))?;
        }
        let cut = match resume.load.as_ref().filter(|state| self.goes_on_with(state)) {
            Some(state) => Some((state, self.remembered(&state.note).await?)),
            None => None,
        };
        // Also while the source cleans up, it has to keep what the first snapshot needs.
        let first =
            cut.as_ref().and_then(|(_, note)| note.snapshots.first()).map(|first| first.point.clone());
        let kept = match self.stream_position(&resume)?.or(first) {
            Some(first) => Some(BinlogHold::open(self.context, &first).await),
            None => None,
        };
        let throttle = &self.throttle;
        throttle.purged().await?;
        let loops = crate::guards::loops::LoopGuard::new(self.context);
        let wanted = |name: &TableName| loops.copies(&rules, name);
        let readers = self.context.subtask.mydumper.threads;
        let plain = self.nontransactional(&rules, cut.as_ref().map(|(state, note)| (*state, note))).await?;
        let mut snapshot = Snapshot::open(self.context, readers, wanted, &plain.lock).await?;
        let (at, readers) = (&snapshot.at, 1 + snapshot.more.len());
        info!(file = %at.position.file, pos = at.position.pos, gtid = %at.gtids, method = snapshot.method, readers, "snapshot opened");
        self.progress.set_snapshot(snapshot.shown());
        let taken: Vec<_> = iter::once(at).chain(&snapshot.until).map(|at| self.taken(at)).collect();
        let hold = match (kept, taken.first()) {
            (Some(kept), _) => kept,
            (None, Some(first)) => BinlogHold::open(self.context, &first.point).await,
            (None, None) => return Err(Failure::internal("a snapshot without a position")),
        };
        self.progress.set_expiry(hold.expires);
        let (note, mut plan) = match cut {
            Some((state, note)) => {
                let mut left = self.go_on(state, note, taken, &mut snapshot, &rules, &plain).await?;
                left.1.share(&mut snapshot, |table| table.chunks.len() > 1).await?;
                throttle.begins_with(left.1.kept());
                left
            }
            None => self.begin(taken, &mut snapshot, &rules, &plain).await?,
        };
        plain.mark(&mut plan)?;
        let later = note.tables.iter().filter(|t| t.keys_later).map(NotedTable::source);
        let later: BTreeSet<_> = later.collect();
        let replacing = note.tables.iter().filter(|t| t.replaces).map(NotedTable::source);
        let replacing: BTreeSet<_> = replacing.collect();
        for table in &mut plan.tables {
            table.replaces = replacing.contains(&table.source);
            // One that was altered since the plan may need them for a foreign key.
            table.keys_later = later.contains(&table.source) && table.model.foreign_keys.is_empty();
        }
        let plan = Arc::new(plan);
        let (told, created) = watch::channel(0);
        // Lines cost the target less than statements.
        let lines =
            self.context.profile.load_data == Some(true) && !self.context.lessons.loads_with_statements();
        let (whole, tables) = unbounded_channel();
        let copying = async {
            let copy = Copy {
                context: self.context,
                attachment: self.attachment,
                progress: &self.progress,
                resume: &resume,
                throttle,
                rules: &rules,
                lines,
                lock: &plain.lock,
                whole,
                created,
            };
            let (conns, Copied { rows, bytes }) = tokio::select! {
                copied = copy.run(snapshot.into_conns(), &plan) => copied?,
                failure = throttle.watch() => return Err(failure),
            };
            plain.lock.all_read();
            self.attachment.drain().await.map_err(|e| self.target(&e))?;
            // While nobody can alter them.
            let end = match note.tables.iter().any(|t| t.moves) {
                true => Some(open_snapshot::end_of_binlog(self.context).await?),
                false => None,
            };
            Snapshot::close(conns).await?;
            info!(rows, bytes, tables = plan.tables.len(), "all rows are copied");
            Ok(end)
        };
        let defining = async {
            let tell = |tables| _ = told.send_replace(tables);
            definitions::create(self.context, self.attachment, &plan, &rules, tell).await?;
            // Not before: a key may take hours, and there is one connection for DDL.
            self.make_keys(&note, &rules, tables).await
        };
        let (changed_until, (), ()) = tokio::try_join!(copying, Box::pin(defining), plain.lock.hold())?;
        let end = self.finish(note, changed_until, &resume).await?;
        hold.close().await;
        Ok(end)
    }

    /// What another attempt does in another way. Of rows that `LOAD DATA` brings the target only says how many warnings there
    /// were; of a statement it names the row. Keys are sorted in the target's `tmpdir`, which may be small.
    fn ask_for_the_reason(&self, failure: Failure) -> Failure {
        let refused = self.attachment.failure().is_some_and(|error| error.refuses_ddl());
        let can_copy = !self.context.profile.lacks.contains(&Feature::AlterAlgorithms);
        if refused && can_copy && self.progress.makes_keys() && self.context.lessons.make_keys_by_copy() {
            warn!(%failure, "the target could not sort a table's keys: it makes them with a copy of the table");
            return failure.next(Next::Retry);
        }
        let warned = matches!(self.attachment.failure(), Some(TargetError::Warned { .. }));
        if !warned || !self.context.lessons.load_with_statements() {
            return failure;
        }
        warn!(%failure, "the target refused rows of LOAD DATA: the load goes on with statements");
        failure.next(Next::Retry)
    }

    /// The stream begins at the first snapshot, and knows what came from later ones.
    async fn finish(
        &self,
        mut note: Note,
        changed_until: Option<BinlogLocation>,
        resume: &Resume,
    ) -> Result<UnitEnd, Failure> {
        let (Some(first), Some(last)) = (note.snapshots.first(), note.snapshots.last()) else {
            return Err(Failure::new(Code::CheckpointBroken, "the record of the load names no snapshot"));
        };
        // It may have been reset while tables were read.
        still_has(self.context, &first.point, &note.proof).await?;
        // By GTID the first one's file may be another server's.
        let with_file = if self.context.gtid_mode() { last } else { first };
        let begin = BinlogLocation {
            position: with_file.point.at.position.clone(),
            gtids: first.point.at.gtids.clone(),
        };
        if let Some(until) = changed_until {
            note.changed_until(self.taken(&until));
        }
        if let Some((added, checkpoint)) = self.added.as_ref().zip(resume.checkpoint.as_ref()) {
            self.join_stream(&note, added, checkpoint).await?;
        } else {
            let models = note.tables.iter().map(|t| (t.source(), t.create.clone()));
            let mut start: StartPoint = start_point(self.context, self.attachment, &begin, models).await?;
            start.windows = note.loaded();
            self.attachment.finish_load(start).await.map_err(|e| self.target(&e))?;
        }
        info!(snapshots = note.snapshots.len(), "load finished");
        Ok(UnitEnd::Finished)
    }

    fn show(&self) {
        let report = self.progress.report(self.attachment.stats().rows);
        let (limit, pause) = self.throttle.state();
        self.context.status.set_load(progress::within_limit(report, &limit, pause));
    }

    fn target(&self, error: &dm_target::TargetError) -> Failure {
        target_failure(&self.context.process, &self.context.task, &self.context.source_id, error)
    }
}
