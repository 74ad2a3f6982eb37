//! `task-mode: load` and `load&sync`: the tables come out of the files of a dump, by this program, DM, dumpling or mydumper.
//!
//! Each file of rows is a chunk. Where a load was cut it goes on behind the last piece of a file that the target has: files do
//! not change, and are cut into the same pieces every time.
mod folder;
mod statements;
mod zeros;

use std::collections::BTreeMap;

use dm_binlog::BinlogLocation;
use dm_proto::{
    config::OnDuplicate,
    error::{Code, Scope},
};
use dm_schema::{Column, Fit, LoadWriter, TableModel, TableName, TypeKind, normalise_charset};
use dm_target::{Batch, ChunkMark, ChunkState, LoadState, Resume};
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use tracing::info;

use self::{
    folder::{DumpFolder, Rows},
    statements::{Insert, Statements},
    zeros::Zeros,
};
use super::{
    binlog_hold::BinlogHold,
    definitions,
    found::{Found, look_at_all, not_twice},
    job::Load,
    jobs::AHEAD,
    note::unreadable_note,
    pieces::unwritable,
    plan::Plan,
    source_tables::{parse, unfit},
    table::{Chunk, LoadTable},
    throttle::Throttle,
};
use crate::{
    failure::{Failure, Next},
    rules::Rules,
    source::{ServerLocation, SourceProof, gtids_at},
    target::TargetDefinitions,
    unit::{UnitEnd, rules_text, start_point, sync::usable, verify_source::still_has},
};

/// Text of one piece, unless one statement is longer.
const PIECE_BYTES: usize = 256 << 10;
/// What the fence, the guards and the chunk's record add to a packet.
const REST_BYTES: usize = 128 << 10;

/// What is stored with the plan. Its field names are part of the stored form.
#[derive(Debug, Serialize, Deserialize)]
struct Noted {
    /// See [`DumpFolder::fingerprint`].
    files: u64,
    /// See [`rules_text`].
    rules: String,
    /// Where pieces end: those of a file are told by their numbers.
    piece_bytes: usize,
    /// Where the stream begins; empty for a task that has none.
    start: ServerLocation,
    /// By which the source's binlog is known again, where the start is a place in it.
    #[serde(default)]
    proof: String,
}

/// How a file is read.
struct File<'a> {
    rows: &'a Rows,
    /// Knows what the target could cut.
    writer: &'a LoadWriter,
    piece_bytes: usize,
    packet_bytes: usize,
}

impl Load<'_> {
    pub(super) async fn restore(&self, resume: Resume) -> Result<UnitEnd, Failure> {
        let rules = Rules::new(&self.context.subtask)?;
        if let Some(record) = &resume.unfinished_ddl {
            self.attachment.forget_ddl(record).await.map_err(|e| self.target(&e))?;
        }
        let folder = DumpFolder::open(self.context).await?;
        info!(folder = %folder.path.display(), place = %folder.position(), "loading a dump");
        self.progress.set_snapshot(format!("files of {}: {}", folder.path.display(), folder.position()));
        let (mut plan, files) = self.of_files(&folder, &rules).await?;
        let goes_on = resume.load.as_ref().is_some_and(|state| state.planned);
        self.replace_former(&mut plan, &rules, goes_on).await?;
        let note = match resume.load.as_ref().filter(|state| state.planned) {
            Some(state) => {
                let mut note: Noted = serde_json::from_slice(&state.note).map_err(unreadable_note)?;
                if note.rules != rules_text(&self.context.subtask) {
                    return Err(self.other_rules());
                }
                if note.files != folder.fingerprint() {
                    return Err(folder.changed(&self.context.task));
                }
                go_on(&mut plan, state)?;
                // The task may follow the source only now, or name transactions in another way.
                let by_gtid = !note.start.at.gtids.is_empty();
                if self.context.subtask.task_mode.syncs()
                    && (note.start.server != self.context.identity.text()
                        || by_gtid != self.context.gtid_mode())
                {
                    (note.start, note.proof) = self.start_of(&folder).await?;
                }
                note
            }
            None => {
                self.is_free(&plan).await?;
                let (start, proof) = self.start_of(&folder).await?;
                let note = Noted {
                    files: folder.fingerprint(),
                    rules: rules_text(&self.context.subtask),
                    piece_bytes: PIECE_BYTES,
                    start,
                    proof,
                };
                let records: Vec<_> = plan.tables.iter().flat_map(|t| t.records()).collect();
                let text = serde_json::to_vec(&note).map_err(|e| Failure::internal(e.to_string()))?;
                self.attachment.plan_load(&records, &text).await.map_err(|e| self.target(&e))?;
                note
            }
        };
        let hold = BinlogHold::open(self.context, &note.start).await;
        definitions::create(self.context, self.attachment, &plan, &rules, drop).await?;
        let mut target = TargetDefinitions::new(self.context);
        let mut writers = Vec::new();
        for (at, table) in plan.tables.iter().enumerate() {
            target.read_ahead(plan.tables[at..].iter().take(AHEAD).map(|t| &t.target).collect()).await?;
            writers.push(same_columns(table, &target.existing(&table.target).await?)?);
        }
        let mut jobs = Vec::new();
        for (table, writer) in plan.tables.iter().zip(&writers) {
            let index =
                self.progress.add_table(&table.source.schema, &table.source.table, table.rows_estimate);
            self.progress.add_before(index, table.rows_before);
            self.progress.begin(index);
            jobs.extend(table.chunks.iter().map(|chunk| (table, index, chunk, writer)));
        }
        let throttle = &self.throttle;
        let readers = self.context.subtask.mydumper.threads as usize;
        let reading = stream::iter(jobs).map(Ok::<_, Failure>).try_for_each_concurrent(
            readers,
            async |(table, index, chunk, writer)| {
                let rows = files.get(&chunk.id).ok_or_else(|| Failure::internal("a chunk without a file"))?;
                let file = File {
                    rows,
                    writer,
                    piece_bytes: note.piece_bytes,
                    packet_bytes: resume.max_allowed_packet,
                };
                self.read_file(table, (index, chunk), file, throttle).await
            },
        );
        tokio::select! {
            read = reading => read?,
            failure = throttle.watch() => return Err(failure),
        }
        (0..plan.tables.len()).for_each(|index| self.progress.read_whole(index));
        self.attachment.drain().await.map_err(|e| self.target(&e))?;
        info!(tables = plan.tables.len(), "the files are loaded");
        if self.context.subtask.task_mode.syncs() {
            // It may have been reset meanwhile, and have another file of that name.
            still_has(self.context, &note.start, &note.proof).await?;
        }
        let models = plan.tables.iter().map(|t| (t.source.clone(), t.create.clone()));
        let mut begin = note.start.at.clone();
        begin.position.pos = begin.position.pos.max(4);
        let mut start = start_point(self.context, self.attachment, &begin, models).await?;
        if !self.context.subtask.task_mode.syncs() {
            // No binlog position is recorded for the tables: no stream may begin.
            start.source_identity.clear();
        }
        self.attachment.finish_load(start).await.map_err(|e| self.target(&e))?;
        hold.close().await;
        Ok(UnitEnd::Finished)
    }

    /// Every table of the dump that the task migrates, each file of it a chunk.
    async fn of_files(
        &self,
        folder: &DumpFolder,
        rules: &Rules,
    ) -> Result<(Plan, BTreeMap<u64, Rows>), Failure> {
        let (mut plan, mut files, mut next) = (Plan::default(), BTreeMap::new(), 0);
        for (source, of_table) in &folder.tables {
            let Some(target) = rules.target_of(source)? else { continue };
            let extracted = rules.extracted(source)?;
            if !extracted.is_empty() {
                let message =
                    format!("a route adds columns to the rows of {source}, which files do not have");
                return Err(Failure::new(Code::LoadFailed, message).workaround(
                    "Please load this table with `task-mode: all`, or without `extract-*` in its route.",
                ));
            }
            let create = folder.create_table(source, of_table).await?;
            let model = parse(&create, source)?;
            if let Some(why) = unfit(&model) {
                return Err(Failure::new(Code::LoadFailed, format!("{source} can't be loaded: {why}")));
            }
            let mut chunks = Vec::new();
            for rows in &of_table.rows {
                chunks.push(Chunk { id: next, condition: rows.name(), pieces: 0, replace: false });
                files.insert(next, rows.clone());
                next += 1;
            }
            let rows_estimate = folder.estimate(of_table).await?;
            let table = LoadTable {
                source: source.clone(),
                target: target.clone(),
                create,
                printed: None,
                unreadable: Vec::new(),
                model,
                extracted,
                rows_estimate,
                row_bytes: 0,
                chunks,
                rows_before: 0,
                keys_later: false,
                moves: false,
                replaces: false,
                reader: None,
            };
            let (from, to) = (&source.schema, &target.schema);
            if !plan.databases.iter().any(|(s, t, _)| s == from && t == to) {
                plan.databases.push((from.clone(), to.clone(), folder.create_database(from).await?));
            }
            plan.tables.push(table);
        }
        if plan.tables.is_empty() {
            return Err(folder.empty());
        }
        for schema in folder.databases() {
            for target in rules.databases_to_make(schema)? {
                if !plan.databases.iter().any(|(s, t, _)| s == schema && *t == target) {
                    plan.databases.push((schema.clone(), target, folder.create_database(schema).await?));
                }
            }
        }
        Ok((plan, files))
    }

    /// Rows of a table without a key would come twice, unseen.
    async fn is_free(&self, plan: &Plan) -> Result<(), Failure> {
        let keyless = plan.tables.iter().filter(|t| t.model.identity_key().is_none());
        let keyless: Vec<&TableName> = keyless.map(|t| &t.target).collect();
        let found = look_at_all(self.context, &keyless).await?;
        let filled = keyless.into_iter().zip(found).find(|(_, found)| *found == Found::Rows);
        filled.map_or(Ok(()), |(target, _)| Err(not_twice(target)))
    }

    async fn read_file(
        &self,
        table: &LoadTable,
        (index, chunk): (usize, &Chunk),
        file: File<'_>,
        throttle: &Throttle<'_>,
    ) -> Result<(), Failure> {
        let File { rows, writer, piece_bytes, packet_bytes } = file;
        // With coarse keys REPLACE could remove another row of the dump, so a duplicate stops the load.
        let replace = (table.replaces || self.context.subtask.loader.on_duplicate == OnDuplicate::Replace)
            && !writer.has_coarse_keys();
        let mut statements = Statements::open(rows.path.clone()).await?;
        let zeros = Zeros::new(&table.model);
        // Of the file's own text: the same whatever the target is called, and takes.
        let mut length = 0;
        let (mut piece, mut batch) = (0, Batch::new());
        let mut submit = async |batch: &mut Batch, last: bool| {
            let mut full = std::mem::take(batch);
            // Those before are at the target.
            let due = piece >= chunk.pieces;
            full.chunk = Some(ChunkMark { chunk: chunk.id, piece, last, rows: full.rows });
            piece += 1;
            if due {
                let (rows, bytes) = (full.rows, full.sql_bytes() as u64);
                throttle.pass(rows, bytes).await;
                self.attachment.room_for_piece(chunk.id).await;
                self.attachment.submit(full).await.map_err(|e| self.target(&e))?;
                self.progress.add_read(index, rows, bytes);
            }
            Ok::<_, Failure>(())
        };
        while let Some(text) = statements.next().await? {
            let at = || format!("{}, byte {}", rows.path.display(), statements.offset());
            let Some(insert) = Insert::of(&text).map_err(|why| unreadable(&at(), &why))? else { continue };
            let sql = insert.for_table(&table.target, replace);
            if sql.len() + piece_bytes + REST_BYTES > packet_bytes {
                return Err(too_large(&at(), sql.len(), packet_bytes));
            }
            if length > 0 && length + text.len() > piece_bytes {
                submit(&mut batch, false).await?;
                length = 0;
            }
            length += text.len();
            // One that takes another's place counts twice.
            batch.push_statement(&sql, (!replace).then_some(insert.rows), true);
            let needs = writer.needs_of_text(insert.rest, zeros.count(insert.rest));
            let terms = writer.terms(needs);
            batch.expect_warnings(terms.warnings, terms.non_strict);
            batch.rows += insert.rows;
        }
        submit(&mut batch, true).await?;
        Ok(())
    }

    /// Where the dump's snapshot stood, looked for before the first row is loaded, with a proof of the source's binlog; a task that
    /// ends with the load needs neither.
    async fn start_of(&self, folder: &DumpFolder) -> Result<(ServerLocation, String), Failure> {
        if !self.context.subtask.task_mode.syncs() {
            return Ok(Default::default());
        }
        let server = self.context.identity.text();
        let (source, identity) = (&self.context.source, &self.context.identity);
        let BinlogLocation { position, gtids } = folder.snapshot.clone();
        if !self.context.gtid_mode() {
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
            still_has(self.context, &start, "").await?;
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
}

/// Rows of files name no columns, and their strings no character set: the target's have to be the dump's, one by one, or wider.
fn same_columns(table: &LoadTable, target: &TableModel) -> Result<LoadWriter, Failure> {
    usable(&table.model, target)?;
    let written = |model: &TableModel| {
        // A server may add an invisible key of its own, which rows need not name.
        let own = |c: &Column| c.invisible && table.model.column(&c.name).is_none();
        model.columns.iter().filter(|c| !c.is_generated() && !own(c)).cloned().collect::<Vec<_>>()
    };
    let (from, to) = (written(&table.model), written(target));
    let other = |from: Option<&Column>, to: Option<&Column>| {
        let name =
            |column: Option<&Column>| column.map_or("nothing".to_owned(), |c| format!("column {}", c.name));
        Failure::new(
            Code::LoadFailed,
            format!("{} has {} where {} at the target has {}, or they are of other types", table.source, name(from), table.target, name(to)),
        )
        .scope(Scope::Downstream)
        .next(Next::Person)
        .workaround(format!(
            "Please remove {} at the target if it holds nothing, then execute `resume-task`: the load makes it anew.",
            table.target
        ))
    };
    for n in 0..from.len().max(to.len()) {
        let (Some(a), Some(b)) = (from.get(n), to.get(n)) else { return Err(other(from.get(n), to.get(n))) };
        let charset = |column: &Column| column.charset.as_deref().map(normalise_charset);
        let is_utf8 = matches!(charset(a).as_deref(), None | Some("utf8mb4" | "utf8mb3" | "ascii"));
        if target.utf8_only && (a.ty.kind == TypeKind::Vector || (a.ty.kind.is_text() && !is_utf8)) {
            let message = format!(
                "the files have column {} of {} as the source stores it, and the target takes UTF-8 only",
                a.name, table.source
            );
            return Err(Failure::new(Code::LoadFailed, message)
                .workaround("Please load this table with `task-mode: all`, which converts its values."));
        }
        let strings = !a.ty.kind.is_text() || a.ty.kind == TypeKind::Json || charset(a) == charset(b);
        match Fit::of(a, b) {
            Ok(Fit::Same | Fit::Wider) if strings && a.name.eq_ignore_ascii_case(&b.name) => {}
            _ => return Err(other(Some(a), Some(b))),
        }
    }
    LoadWriter::new(&table.model, target).map_err(|e| unwritable(table, &e))
}

/// What the target has of each file.
fn go_on(plan: &mut Plan, state: &LoadState) -> Result<(), Failure> {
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

fn unreadable(at: &str, why: &str) -> Failure {
    Failure::new(Code::LoadFailed, format!("{at}: {why}")).next(Next::Person).workaround(
        "Please dump the table anew with mydumper, dumpling or `task-mode: dump`, as SQL in a session with SET NAMES binary.",
    )
}

fn too_large(at: &str, bytes: usize, packet: usize) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!("{at}: a statement of {bytes} bytes, and max_allowed_packet of the target is {packet}"),
    )
    .scope(Scope::Downstream)
    .next(Next::Person)
    .workaround("Please set max_allowed_packet of the target to 1G and resume the task.")
}
