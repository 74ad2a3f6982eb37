//! Going on with a load that was cut, on whichever worker, from a second snapshot.
//!
//! What is at the target whole stays. Of a table that was cut only the missing chunks are read, and the stream writes what
//! lies between the snapshots so that it does not matter whether a row has it. Where that can't be done the table is copied
//! anew, and stands at the second snapshot.
use std::ops::Range;

use dm_proto::error::{Code, Scope};
use dm_schema::TableName;
use dm_target::{Attachment, ChunkState, DdlClass, DdlStep, LoadState, without_counter};
use mysql_async::Conn;
use tracing::{info, warn};

use super::{foreign_key_groups::keep_families, nontransactional::NontransactionalTables};
use crate::{
    catalog::{Occupancy, TableSize},
    checkpoint::{reload_advice::load_anew, verify_source::still_has},
    context::SubtaskContext,
    failure::{Failure, Next},
    rules::{Rules, stored::copy_rules_text},
    scan::{Snapshot, TableFingerprints, list_tables},
    target::TargetDefinitions,
    unit::load::{
        errors::{other_rules, target_error},
        manifest::{LoadManifest, ManifestTable, SnapshotPoint},
        overwrite::{TargetWriters, check_replayable, former_sources, replaceable, target_occupancies},
        plan::{Chunk, LoadPlan, LoadTable},
    },
};

/// A table that is not whole, as it is now at both ends.
pub struct PartialTable {
    /// In the note.
    pub index: usize,
    pub table: LoadTable,
    /// Rows of it may be at the target.
    pub touched: bool,
    /// Its definition is what it was.
    pub same: bool,
    /// It is copied from this snapshot alone. Else its rows and changes are written with REPLACE over what is there.
    pub anew: bool,
    /// Why what is copied from this snapshot alone needs it to have an exact place, which it has not.
    pub inexact: Option<Failure>,
}

/// Both ends as they are now.
pub struct CurrentTables<'a> {
    pub conn: &'a mut Conn,
    before: &'a TableFingerprints,
    pub rules: &'a Rules,
    listed: Vec<TableSize>,
    target: TargetDefinitions,
}

/// What an earlier attempt has noted, where the load may go on from there.
pub async fn remembered(context: &SubtaskContext, note: &[u8]) -> Result<LoadManifest, Failure> {
    let note = LoadManifest::parse(note)?;
    if note.rules.as_ref().is_some_and(|rules| *rules != copy_rules_text(&context.subtask)) {
        return Err(other_rules(context));
    }
    if let Some(first) = note.snapshots.first() {
        still_has(context, &first.point, &note.proof).await?;
    }
    Ok(note)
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
    /// Says what is left to read, and stores it; what has to go from the target first has gone.
    pub async fn plan(
        &self,
        mut note: LoadManifest,
        taken: Vec<SnapshotPoint>,
        snapshot: &mut Snapshot,
    ) -> Result<(LoadManifest, LoadPlan), Failure> {
        let Self { rules, state, .. } = *self;
        if let Some(taken) = taken.first() {
            self.contains(taken, note.snapshots.last())?;
        }
        let exact = taken.len() == 1;
        if !note.snapshots.ends_with(&taken) {
            note.snapshots.extend(taken);
        }
        let now = note.snapshots.len().saturating_sub(1);
        let since = if exact { now } else { now.saturating_sub(1) };
        let (conn, before) = (&mut snapshot.conn, &snapshot.before);
        let listed = list_tables(conn).await?;
        let target = TargetDefinitions::new(self.context);
        let mut ends = CurrentTables { conn, before, rules, listed, target };
        self.look_for_others(&mut note, &ends).await?;
        self.look_for_emptied(&mut note).await?;
        let mut plan = LoadPlan::default();
        let mut removed = unnamed(state, &note);
        let mut cut = self.find_partial_tables(&mut note, &mut ends, &mut plan, &mut removed).await?;
        keep_families(self.context, &mut cut, &note, &mut plan, &mut ends).await?;
        let mut next = state.chunks.iter().map(|c| c.chunk.id + 1).max().unwrap_or(0);
        let mut added = Vec::new();
        for PartialTable { index, mut table, touched, same, anew, inexact } in cut {
            let noted = &mut note.tables[index];
            if touched && anew && !noted.may_empty {
                return Err(self.not_alone(noted));
            }
            let made_anew = noted.made && noted.may_empty;
            if !same && !made_anew {
                return Err(self.altered(noted, &table.definition.create));
            }
            noted.to = now;
            noted.moves = self.nontransactional.moves(&table.source);
            if anew {
                // A locked one is the same at all places of the snapshot.
                let locked = self.nontransactional.lock.has(&table.source);
                if let Some(failure) = inexact.filter(|_| !exact && !locked) {
                    return Err(failure);
                }
                noted.from = if locked { now } else { since };
                noted.empty |= touched || !same;
                noted.create.clone_from(&table.definition.create);
            }
            if anew && (touched || !same) {
                removed.push(noted.chunks());
                noted.first = next;
                table.cut(ends.conn, self.context.identity.flavor, &mut next).await?;
                noted.end = next;
                added.extend(table.records());
            } else {
                let chunks: Vec<&ChunkState> = of(state, noted).collect();
                table.rows_before = chunks.iter().filter(|c| c.done).map(|c| c.rows).sum();
                let left = chunks.into_iter().filter(|c| !c.done);
                table.chunks = left.map(|c| left_over(c, !anew)).collect::<Result<_, _>>()?;
            }
            info!(table = %table.source, chunks = table.chunks.len(), anew, "the load goes on");
            plan.add(ends.conn, table).await?;
        }
        plan.databases.read_remaining(ends.conn, |schema| rules.databases_to_make(schema)).await?;
        let encoded = note.encode(self.attachment.max_packet())?;
        self.attachment
            .change_load(&added, &removed, &encoded)
            .await
            .map_err(|e| target_error(self.context, &e))?;
        self.remove_former(&mut note).await?;
        Ok((note, plan))
    }

    /// Returns the tables that are not completely copied. Adds the complete tables to `plan`, and the chunks of
    /// tables that the source has dropped to `removed`.
    async fn find_partial_tables(
        &self,
        note: &mut LoadManifest,
        ends: &mut CurrentTables<'_>,
        plan: &mut LoadPlan,
        removed: &mut Vec<Range<u64>>,
    ) -> Result<Vec<PartialTable>, Failure> {
        let now = note.snapshots.len().saturating_sub(1);
        let mut cut = Vec::new();
        for index in 0..note.tables.len() {
            if note.tables[index].moves {
                // Its rows may be from any moment until now.
                note.tables[index].to = now;
            }
            let noted = note.tables[index].clone();
            let chunks: Vec<&ChunkState> = of(self.state, &noted).collect();
            if noted.gone {
                continue;
            }
            if chunks.len() as u64 != noted.end - noted.first {
                let message = format!("records of the load of {} are missing at the target", noted.source());
                return Err(Failure::new(Code::CheckpointBroken, message).reload_workaround(load_anew()));
            }
            if !noted.empty && chunks.iter().all(|c| c.done) {
                if noted.from < noted.to && !noted.may_repeat() {
                    // The stream has still to write over it.
                    return Err(self.not_alone(&noted));
                }
                plan.before.push((noted.source(), chunks.iter().map(|c| c.rows).sum()));
                continue;
            }
            let whole_rows = note.snapshots.iter().skip(noted.from).all(|s| s.whole_rows);
            let read = ends.read(self.context, index, &noted, &chunks, whole_rows).await?;
            match read {
                Some(table) => cut.push(table),
                None => {
                    warn!(table = %noted.source(), "a table that was being copied does not exist at the source any more");
                    removed.push(noted.chunks());
                    let noted = &mut note.tables[index];
                    (noted.gone, noted.to, noted.end) = (true, now, noted.first);
                }
            }
        }
        Ok(cut)
    }

    /// The second snapshot has to have what the first one has.
    fn contains(&self, taken: &SnapshotPoint, before: Option<&SnapshotPoint>) -> Result<(), Failure> {
        let Some(before) = before else { return Ok(()) };
        let (old, new) = (&before.point, &taken.point);
        let other = || {
            Failure::new(
                Code::SourceIdentityChanged,
                format!(
                    "the load was cut at {} of server {}, and positions of it mean nothing on {}, which is behind the source's address now",
                    old.at.position.text(), old.server, new.server
                ),
            )
            .reload_workaround(load_anew())
        };
        if old.at.gtids.is_empty() != new.at.gtids.is_empty() {
            return Err(other());
        }
        if new.at.gtids.is_empty() {
            let later = new.at.position >= old.at.position;
            return if new.server == old.server && later { Ok(()) } else { Err(other()) };
        }
        let parse = |text: &str| {
            dm_binlog::GtidSet::parse(self.context.identity.flavor, text).map_err(|e| {
                Failure::new(Code::GtidUnparseable, format!("{text:?} is not a GTID set")).cause(e)
            })
        };
        if parse(&old.at.gtids)?.is_subset_of(&parse(&new.at.gtids)?) {
            return Ok(());
        }
        Err(Failure::new(
            Code::SourceLacksTransactions,
            format!(
                "the source has {} and lacks transactions of the load's first part, which has {}",
                new.at.gtids, old.at.gtids
            ),
        )
        .next(Next::Retry))
    }

    /// Others may have begun to write to the target's tables since the load began.
    async fn look_for_others(
        &self,
        note: &mut LoadManifest,
        ends: &CurrentTables<'_>,
    ) -> Result<(), Failure> {
        let writers = TargetWriters::new(self.context, ends.migrated()?)?;
        let unknown = former_sources(self.context).await?.iter().any(|s| !note.strangers.contains(s));
        for noted in &mut note.tables {
            let alone = !unknown && writers.only(&noted.source(), &noted.target());
            noted.may_empty &= alone;
            noted.replaces &= alone;
        }
        Ok(())
    }

    /// A person may have dropped or emptied a table since: its chunks are recorded, and their rows are gone.
    async fn look_for_emptied(&self, note: &mut LoadManifest) -> Result<(), Failure> {
        let mut begun: Vec<_> =
            note.tables.iter_mut().filter(|t| of(self.state, t).any(|c| c.done && c.rows > 0)).collect();
        let targets: Vec<TableName> = begun.iter().map(|noted| noted.target()).collect();
        let found = target_occupancies(self.context, &targets.iter().collect::<Vec<_>>()).await?;
        for (noted, found) in begun.iter_mut().zip(found) {
            noted.empty |= found != Occupancy::HasRows;
        }
        Ok(())
    }

    fn not_alone(&self, noted: &ManifestTable) -> Failure {
        let (task, source) = (&self.context.task, &self.context.source_id);
        Failure::new(
            Code::LoadNotRestartable,
            format!(
                "the load of task {task} from source {source} was cut while {} was being copied. {} held rows before the load, \
                 or another table or source of the task may write to it: its rows can't be told apart, and are neither removed \
                 nor written over",
                noted.source(),
                noted.target()
            ),
        )
    }

    /// The stream passes over what the snapshot has.
    fn altered(&self, noted: &ManifestTable, create: &str) -> Failure {
        let (before, after) = (without_counter(&noted.create), without_counter(create));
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
                "the load of task {task} from source {source} was cut, and {} was altered since: it had [{}] and has [{}] now. \
                 {} at the target lacks that, and can't be made anew: the load has not made it, or others may write to it",
                noted.source(),
                only(&before, &after),
                only(&after, &before),
                noted.target()
            ),
        )
    }

    /// Tables that are copied anew lose what an earlier snapshot has left in them. Until it is noted that they have, it is done
    /// again.
    async fn remove_former(&self, note: &mut LoadManifest) -> Result<(), Failure> {
        let former: Vec<ManifestTable> = note.tables.iter().filter(|t| t.empty && !t.gone).cloned().collect();
        if former.is_empty() {
            return Ok(());
        }
        for noted in &former {
            let target = noted.target();
            warn!(table = %target, "the table is copied anew: what was copied before is removed");
            let removed = if noted.made {
                let step = DdlStep {
                    txn: None,
                    ordinal: 0,
                    last: false,
                    sql: format!("DROP TABLE IF EXISTS {}", target.quoted()).into_bytes(),
                    class: DdlClass::Repeatable,
                    objects: Vec::new(),
                    session: vec!["SET SESSION foreign_key_checks = 0".to_owned()],
                    beside: false,
                };
                self.attachment.ddl(step).await
            } else {
                self.attachment.empty_table(&target.schema, &target.table).await
            };
            removed.map_err(|e| target_error(self.context, &e).scope(Scope::Downstream))?;
        }
        note.tables.iter_mut().for_each(|t| t.empty = false);
        let encoded = note.encode(self.attachment.max_packet())?;
        self.attachment.change_load(&[], &[], &encoded).await.map_err(|e| target_error(self.context, &e))
    }
}

impl CurrentTables<'_> {
    /// The source's tables that are migrated, each with its name at the target.
    pub fn migrated(&self) -> Result<Vec<(TableName, TableName)>, Failure> {
        self.rules.feeders(self.listed.iter().map(|listed| &listed.name))
    }

    /// `None` for a table that is not there any more.
    pub async fn read(
        &mut self,
        context: &SubtaskContext,
        index: usize,
        noted: &ManifestTable,
        chunks: &[&ChunkState],
        whole_rows: bool,
    ) -> Result<Option<PartialTable>, Failure> {
        let target = self.rules.copied_as(&noted.source())?.filter(|t| *t == noted.target());
        let there = self.listed.iter().find(|l| l.name == noted.source());
        let Some((there, target)) = there.zip(target) else { return Ok(None) };
        let table = LoadTable::read(self.conn, self.before, self.rules, there, target).await?;
        let touched = noted.empty || chunks.iter().any(|c| c.pieces > 0);
        let same = without_counter(&table.definition.create) == without_counter(&noted.create);
        let target = self.target.model(&table.target).await?;
        let inexact = check_replayable(context, self.rules, &table, noted, target.as_ref(), whole_rows).err();
        let able = touched && same && whole_rows && !noted.empty && noted.may_repeat();
        let able = able
            && self.rules.keeps_all_rows(&table.source)
            && target.is_some_and(|there| replaceable(table.model(), &there, noted.made));
        Ok(Some(PartialTable { index, table, touched, same, anew: !able, inexact }))
    }
}

/// Numbers of chunks that no table of the note has: a plan was being changed when its worker died.
fn unnamed(state: &LoadState, note: &LoadManifest) -> Vec<Range<u64>> {
    let mut out: Vec<Range<u64>> = Vec::new();
    for id in state.chunks.iter().map(|c| c.chunk.id) {
        if note.tables.iter().any(|t| t.chunks().contains(&id)) {
            continue;
        }
        match out.last_mut().filter(|last| last.end == id) {
            Some(last) => last.end += 1,
            None => out.push(id..id + 1),
        }
    }
    out
}

fn of<'s>(state: &'s LoadState, noted: &ManifestTable) -> impl Iterator<Item = &'s ChunkState> + use<'s> {
    let ids = noted.chunks();
    let before = |id: u64| state.chunks.partition_point(|c| c.chunk.id < id);
    state.chunks.get(before(ids.start)..before(ids.end)).unwrap_or_default().iter()
}

fn left_over(state: &ChunkState, replace: bool) -> Result<Chunk, Failure> {
    let condition = String::from_utf8(state.chunk.bounds.clone()).map_err(|e| {
        Failure::new(Code::CheckpointBroken, "the bounds of a chunk of the load can't be read").cause(e)
    })?;
    Ok(Chunk { id: state.chunk.id, condition, pieces: state.pieces, replace })
}
