//! Sends the statements of a dump's data files to the target.
use std::collections::BTreeMap;

use dm_proto::error::{Code, Scope};
use dm_schema::{Column, ColumnFit, LoadWriter, TableModel, TypeKind, normalise_charset};
use dm_target::{Attachment, Batch, ChunkMark};
use dm_worker_core::{context::SubtaskContext, tables::check_replicable, target_server::TargetCatalog};
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_scan::{Progress, Throttle};
use futures::{StreamExt, TryStreamExt, stream};
use tracing::info;

use super::{
    directory::DataFile,
    enum_zeros::EnumZeroCounter,
    statements::{Insert, StatementReader},
};
use crate::{
    errors::target_error,
    plan::{Chunk, LoadPlan, LoadTable, PREFETCH_TABLES, table_write_error},
};

/// The space that the fence, the guards and the chunk record need in a request.
const REQUEST_OVERHEAD_BYTES: usize = 128 << 10;

/// Loads the data files of a dump.
pub(super) struct FileLoader<'a> {
    pub context: &'a SubtaskContext,
    pub attachment: &'a Attachment,
    pub progress: &'a Progress,
    pub throttle: &'a Throttle,
    /// The batch size from the manifest.
    pub batch_bytes: usize,
    /// The target's `max_allowed_packet`.
    pub max_packet: usize,
}

impl FileLoader<'_> {
    /// Loads the plan's chunks concurrently, and waits until the target has committed them. `files` maps each chunk ID
    /// to its file.
    pub(super) async fn run(&self, plan: &LoadPlan, files: &BTreeMap<u64, DataFile>) -> Result<(), Failure> {
        let mut target = TargetCatalog::new(self.context);
        let mut writers = Vec::new();
        for (at, table) in plan.tables.iter().enumerate() {
            let upcoming = plan.tables[at..].iter().take(PREFETCH_TABLES).map(|table| &table.target);
            target.prefetch_definitions(upcoming.collect()).await?;
            let target_model = target.read_existing_model(&table.target).await?;
            writers.push(writer_for_matching_columns(table, &target_model)?);
        }

        let mut jobs = Vec::new();
        for (table, writer) in plan.tables.iter().zip(&writers) {
            let index =
                self.progress.add_table(&table.source.schema, &table.source.table, table.rows_estimate);
            self.progress.add_previous_rows(index, table.previous_rows);
            self.progress.start_table(index);
            jobs.extend(table.chunks.iter().map(|chunk| (table, index, chunk, writer)));
        }

        let readers = self.context.subtask.mydumper.threads as usize;
        let reading = stream::iter(jobs).map(Ok::<_, Failure>).try_for_each_concurrent(
            readers,
            async |(table, index, chunk, writer)| {
                let file = files.get(&chunk.id).ok_or_else(|| {
                    Failure::internal("the load plan contains a chunk that has no dump file")
                })?;
                self.load_file(table, index, chunk, file, writer).await
            },
        );
        tokio::select! {
            read = reading => read?,
            failure = self.throttle.pause_while_overloaded(|reason| self.progress.set_throttled(reason)) => return Err(failure),
        }

        for index in 0..plan.tables.len() {
            self.progress.mark_fully_read(index);
        }
        self.attachment.drain().await.map_err(|e| target_error(self.context, &e))?;
        info!(tables = plan.tables.len(), "loaded all dump files");
        Ok(())
    }

    /// Submits the `INSERT` statements of one file in batches, and skips the batches that are already
    /// committed. `index` identifies the table in the progress.
    async fn load_file(
        &self,
        table: &LoadTable,
        index: usize,
        chunk: &Chunk,
        file: &DataFile,
        writer: &LoadWriter,
    ) -> Result<(), Failure> {
        // With coarse keys REPLACE could remove another row of the dump, so a duplicate stops the load.
        let replace =
            table.replacing(self.context.subtask.loader.on_duplicate).is_some() && !writer.has_coarse_keys();
        let mut statements = StatementReader::open(file.path.clone()).await?;
        let zeros = EnumZeroCounter::new(table.model());

        let mut batch_index = 0;
        let mut submit = async |batch: &mut Batch, last: bool| {
            let mut full = std::mem::take(batch);
            // An earlier attempt has committed the batches with lower numbers.
            let is_new = batch_index >= chunk.committed_batches;
            full.chunk = Some(ChunkMark { chunk: chunk.id, batch_index, last, rows: full.rows });
            batch_index += 1;
            if is_new {
                let rows = full.rows;
                let bytes = full.sql_bytes() as u64;
                self.throttle.acquire(rows, bytes).await;
                self.attachment.wait_for_chunk_capacity(chunk.id).await;
                self.attachment.submit(full).await.map_err(|e| target_error(self.context, &e))?;
                self.progress.add_read_rows(index, rows, bytes);
            }
            Ok::<_, Failure>(())
        };

        let mut batch = Batch::new();
        // Measure the file's own text, so that batch boundaries do not depend on the target's table name or
        // limits.
        let mut length = 0;
        while let Some(text) = statements.next_statement().await? {
            let at = || format!("{}, byte {}", file.path.display(), statements.offset());
            let Some(insert) =
                Insert::parse(&text).map_err(|reason| unsupported_statement_error(&at(), &reason))?
            else {
                continue;
            };

            let mut sql = insert.for_table(&table.target, replace);
            writer.push_insert_suffix(&mut sql);
            if sql.len() + self.batch_bytes + REQUEST_OVERHEAD_BYTES > self.max_packet {
                return Err(statement_too_large_error(&at(), sql.len(), self.max_packet));
            }

            if length > 0 && length + text.len() > self.batch_bytes {
                submit(&mut batch, false).await?;
                length = 0;
            }

            length += text.len();
            // Verify the affected row count, except for REPLACE, which counts a replaced row twice.
            let expected_rows = if replace { None } else { Some(insert.rows) };
            batch.push_statement(&sql, expected_rows, true);

            let needs = writer.dump_strict_mode_needs(insert.rest, zeros.count(insert.rest));
            let terms = writer.execution_mode(needs);
            batch.expect_warnings(terms.warnings, terms.non_strict);
            batch.rows += insert.rows;
        }
        submit(&mut batch, true).await?;
        Ok(())
    }
}

/// Returns the row writer for a table, after checking that the target has the dump's columns in the same
/// order, with the same or wider types. Dumped rows name neither their columns nor their character sets.
fn writer_for_matching_columns(table: &LoadTable, target: &TableModel) -> Result<LoadWriter, Failure> {
    check_replicable(table.model(), target)?;
    let written = |model: &TableModel| {
        // A server may add an invisible primary key, for which the rows need no value, so the comparison ignores
        // invisible columns that the dump lacks.
        let own = |c: &Column| c.invisible && table.model().column(&c.name).is_none();
        model.columns.iter().filter(|c| !c.is_generated() && !own(c)).cloned().collect::<Vec<_>>()
    };
    let from = written(table.model());
    let to = written(target);
    let mismatch = |from: Option<&Column>, to: Option<&Column>| {
        let name =
            |column: Option<&Column>| column.map_or("no column".to_owned(), |c| format!("column {}", c.name));
        Failure::new(
            Code::LoadFailed,
            format!("the columns differ in name, order or type: {} in the dump has {} where {} on the target has {}", table.source, name(from), table.target, name(to)),
        )
        .scope(Scope::Downstream)
        .retry_policy(RetryPolicy::Manual)
        .workaround(format!(
            "If {} is empty, drop it on the target and run `resume-task`. The load then creates it.",
            table.target
        ))
    };

    for position in 0..from.len().max(to.len()) {
        let (Some(dumped), Some(on_target)) = (from.get(position), to.get(position)) else {
            return Err(mismatch(from.get(position), to.get(position)));
        };

        let charset = |column: &Column| column.charset.as_deref().map(normalise_charset);
        let kind = dumped.ty.kind;
        let is_utf8 = matches!(charset(dumped).as_deref(), None | Some("utf8mb4" | "utf8mb3" | "ascii"));
        if target.utf8_only && (kind == TypeKind::Vector || (kind.is_text() && !is_utf8)) {
            let message = format!(
                "cannot load column {} of table {}: the dump has it in the source's encoding, but the \
                 target accepts UTF-8 only",
                dumped.name, table.source
            );
            return Err(Failure::new(Code::LoadFailed, message)
                .workaround("Load this table with `task-mode: all`, which converts the values."));
        }

        let has_same_encoding =
            !kind.is_text() || kind == TypeKind::Json || charset(dumped) == charset(on_target);
        let fits = matches!(ColumnFit::between(dumped, on_target), Ok(ColumnFit::Same | ColumnFit::Wider));
        if !fits || !has_same_encoding || !dumped.name.eq_ignore_ascii_case(&on_target.name) {
            return Err(mismatch(Some(dumped), Some(on_target)));
        }
    }

    let writer = LoadWriter::new(table.model(), target).map_err(|e| table_write_error(table, &e))?;
    Ok(if table.keeps_rows { writer.keeping_existing_rows() } else { writer })
}

/// Returns the failure for a statement that cannot be loaded. `at` names the file and the offset.
fn unsupported_statement_error(at: &str, reason: &str) -> Failure {
    Failure::new(Code::LoadFailed, format!("cannot load dump file {at}: {reason}"))
        .retry_policy(RetryPolicy::Manual)
        .workaround(
            "Dump the table again with mydumper, dumpling or `task-mode: dump`, as SQL and with SET NAMES \
         binary.",
        )
}

/// Returns the failure for a statement that does not fit into `max_allowed_packet`. `at` names the file and
/// the offset.
fn statement_too_large_error(at: &str, bytes: usize, max_packet: usize) -> Failure {
    Failure::new(
        Code::LoadFailed,
        format!(
            "cannot load dump file {at}: a statement of {bytes} bytes is too large for the target's \
         max_allowed_packet of {max_packet}"
        ),
    )
    .scope(Scope::Downstream)
    .retry_policy(RetryPolicy::Manual)
    .workaround("Set `max_allowed_packet` to 1G on the target, then run `resume-task`.")
}
