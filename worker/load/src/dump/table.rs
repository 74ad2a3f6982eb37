//! Writes one table's rows to files as `INSERT` statements.
use std::sync::atomic::AtomicU64;

use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{LoadWriter, TableName};
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::{Failure, RetryPolicy};
use dm_worker_scan::{Progress, RowQuery, RowReader, TableDefinition, Throttle, TruncationRisk, text_values};
use mysql_async::Conn;

use super::directory::{DataFile, DumpWriter};
use crate::errors::history_too_long_error;

/// Reports and limits the speed at which one table is written.
#[derive(Clone, Copy)]
pub(super) struct Pace<'a> {
    pub progress: &'a Progress,
    /// The table's index in `progress`.
    pub index: usize,
    pub throttle: &'a Throttle,
    /// See [`Throttle::pause_in_snapshot`].
    pub overdraft: &'a AtomicU64,
}

/// The writer of one table's data files.
pub(super) struct TableFileWriter<'a> {
    output: &'a DumpWriter,
    source: &'a TableName,
    writer: LoadWriter,
    /// The SQL condition that selects the rows to dump.
    condition: Option<String>,
    truncation_risk: TruncationRisk,
    /// The size at which a new file is started.
    max_file_bytes: u64,
    /// The size at which a new statement is started.
    max_statement_bytes: usize,
    file: Option<DataFile>,
    file_count: u64,
    statement: Vec<u8>,
    rows: u64,
    bytes: u64,
}

impl<'a> TableFileWriter<'a> {
    /// Creates a writer for the rows that match `condition`. Fails if the table's columns cannot be written
    /// as SQL.
    pub(super) fn new(
        context: &SubtaskContext,
        output: &'a DumpWriter,
        source: &'a TableName,
        definition: &TableDefinition,
        condition: Option<String>,
    ) -> Result<Self, Failure> {
        let model = &definition.model;
        // Omit the database name, so that the file can be loaded into any database.
        let mut target = model.clone();
        target.name = TableName::new("", &source.table);
        let writer = LoadWriter::new(model, &target).map_err(|e| encoding_error(source, &e))?;

        let settings = &context.subtask.mydumper;
        Ok(Self {
            output,
            source,
            writer,
            condition,
            truncation_risk: TruncationRisk::of_table(&context.identity, model, &definition.create),
            max_file_bytes: settings.file_bytes,
            max_statement_bytes: usize::try_from(settings.statement_size_bytes).unwrap_or(usize::MAX),
            file: None,
            file_count: 0,
            statement: Vec::new(),
            rows: 0,
            bytes: 0,
        })
    }

    /// Reads the table's rows on a snapshot connection and writes them to files.
    pub(super) async fn write(
        mut self,
        conn: &mut Conn,
        flavor: Flavor,
        pace: Pace<'_>,
    ) -> Result<(), Failure> {
        let source = self.source;
        let condition = self.condition.take();
        let query = RowQuery {
            flavor,
            table: source,
            select_list: self.writer.select_list().to_owned(),
            range: "",
            intervals: &[],
            filters: condition.as_slice(),
            key: None,
            key_positions: &[],
            truncation_risk: self.truncation_risk,
            limit: None,
            timeout_code: Code::DumpFailed,
        };

        let mut rows = RowReader::start(conn, query).await?;
        while let Some(row) = rows.next_row().await? {
            let values = text_values(&row, source)?;
            self.bytes += values.iter().flatten().map(|v| v.len() as u64).sum::<u64>();

            let first = self.rows == 0;
            if first {
                self.writer.push_insert_header(&mut self.statement);
            }
            self.writer
                .push_row(&mut self.statement, first, &values)
                .map_err(|e| encoding_error(source, &e))?;
            self.rows += 1;

            if self.statement.len() >= self.max_statement_bytes {
                self.flush_statement(pace).await?;
            }
        }
        drop(rows);

        self.flush_statement(pace).await?;
        match self.file.take() {
            Some(file) => file.close().await,
            None => Ok(()),
        }
    }

    /// Appends the buffered `INSERT` statement to the current file, or to a new file if the current one is
    /// full.
    async fn flush_statement(&mut self, pace: Pace<'_>) -> Result<(), Failure> {
        if self.rows == 0 {
            return Ok(());
        }

        let Pace { progress, index, throttle, overdraft } = pace;
        if !throttle.pause_in_snapshot(throttle.wait(), self.bytes, overdraft).await {
            return Err(history_too_long_error());
        }
        throttle.count(self.rows, self.bytes);

        self.statement.extend_from_slice(b";\n");
        if let Some(full) = self.file.take_if(|f| f.bytes >= self.max_file_bytes) {
            full.close().await?;
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => {
                let TableName { schema, table } = self.source;
                let file = self.output.create_data_file(schema, table, self.file_count).await?;
                self.file_count += 1;
                self.file.insert(file)
            }
        };
        file.write(&self.statement).await?;

        progress.add_read_rows(index, std::mem::take(&mut self.rows), std::mem::take(&mut self.bytes));
        self.statement.clear();
        Ok(())
    }
}

/// Returns the failure for a table or value that cannot be written as SQL.
fn encoding_error(table: &TableName, error: &dm_schema::WriteError) -> Failure {
    Failure::new(Code::DumpFailed, format!("cannot dump table {table}"))
        .scope(Scope::Upstream)
        .cause(error)
        .retry_policy(RetryPolicy::Manual)
        .workaround("Exclude the table with block-allow-list, or fix the value on the source.")
}
