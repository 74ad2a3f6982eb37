//! Sends the statements of a dump's data files to the target.
use std::collections::BTreeMap;

use dm_proto::{
    config::OnDuplicate,
    error::{Code, Scope},
};
use dm_schema::{Column, Fit, LoadWriter, TableModel, TypeKind, normalise_charset};
use dm_target::{Attachment, Batch, ChunkMark};
use futures::{StreamExt, TryStreamExt, stream};
use tracing::info;

use super::{
    directory::Rows,
    enum_zeros::EnumZeroCounter,
    statements::{Insert, StatementReader},
};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    scan::{Progress, Throttle},
    tables::usable,
    target::TargetDefinitions,
    unit::load::{
        errors::{target_error, unwritable},
        plan::{AHEAD, Chunk, LoadPlan, LoadTable},
    },
};

/// What the fence, the guards and the chunk's record add to a packet.
const REST_BYTES: usize = 128 << 10;

/// Loads the data files of a dump.
pub struct FileLoader<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: &'a Progress,
    pub throttle: &'a Throttle<'a>,
    /// The batch size from the manifest.
    pub batch_bytes: usize,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
}

impl FileLoader<'_> {
    /// Loads the plan's chunks concurrently, and waits until the target has committed them. `files` maps each chunk ID
    /// to its file.
    pub async fn run(&self, plan: &LoadPlan, files: &BTreeMap<u64, Rows>) -> Result<(), Failure> {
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
        let readers = self.context.subtask.mydumper.threads as usize;
        let reading = stream::iter(jobs).map(Ok::<_, Failure>).try_for_each_concurrent(
            readers,
            async |(table, index, chunk, writer)| {
                let rows = files.get(&chunk.id).ok_or_else(|| Failure::internal("a chunk without a file"))?;
                self.read_file(table, index, chunk, rows, writer).await
            },
        );
        tokio::select! {
            read = reading => read?,
            failure = self.throttle.watch() => return Err(failure),
        }
        (0..plan.tables.len()).for_each(|index| self.progress.read_whole(index));
        self.attachment.drain().await.map_err(|e| target_error(self.context, &e))?;
        info!(tables = plan.tables.len(), "the files are loaded");
        Ok(())
    }

    async fn read_file(
        &self,
        table: &LoadTable,
        index: usize,
        chunk: &Chunk,
        rows: &Rows,
        writer: &LoadWriter,
    ) -> Result<(), Failure> {
        // With coarse keys REPLACE could remove another row of the dump, so a duplicate stops the load.
        let replace = (table.replaces || self.context.subtask.loader.on_duplicate == OnDuplicate::Replace)
            && !writer.has_coarse_keys();
        let mut statements = StatementReader::open(rows.path.clone()).await?;
        let zeros = EnumZeroCounter::new(table.model());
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
                self.throttle.pass(rows, bytes).await;
                self.attachment.room_for_piece(chunk.id).await;
                self.attachment.submit(full).await.map_err(|e| target_error(self.context, &e))?;
                self.progress.add_read(index, rows, bytes);
            }
            Ok::<_, Failure>(())
        };
        while let Some(text) = statements.next().await? {
            let at = || format!("{}, byte {}", rows.path.display(), statements.offset());
            let Some(insert) = Insert::of(&text).map_err(|why| unreadable(&at(), &why))? else { continue };
            let sql = insert.for_table(&table.target, replace);
            if sql.len() + self.batch_bytes + REST_BYTES > self.max_packet {
                return Err(too_large(&at(), sql.len(), self.max_packet));
            }
            if length > 0 && length + text.len() > self.batch_bytes {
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
}

/// Rows of files name no columns, and their strings no character set: the target's have to be the dump's, one by one, or wider.
fn same_columns(table: &LoadTable, target: &TableModel) -> Result<LoadWriter, Failure> {
    usable(table.model(), target)?;
    let written = |model: &TableModel| {
        // A server may add an invisible key of its own, which rows need not name.
        let own = |c: &Column| c.invisible && table.model().column(&c.name).is_none();
        model.columns.iter().filter(|c| !c.is_generated() && !own(c)).cloned().collect::<Vec<_>>()
    };
    let (from, to) = (written(table.model()), written(target));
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
    LoadWriter::new(table.model(), target).map_err(|e| unwritable(table, &e))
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
