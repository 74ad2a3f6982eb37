//! One table's rows, as INSERT statements in files.
use dm_binlog::Flavor;
use dm_proto::error::{Code, Scope};
use dm_schema::{LoadWriter, TableModel, TableName};
use mysql_async::Conn;

use super::directory::{DataFile, DumpWriter};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
    scan::{Progress, RowQuery, RowReader, text_values},
};

/// Writes a table.
pub struct TableDump<'a> {
    folder: &'a DumpWriter,
    source: &'a TableName,
    writer: LoadWriter,
    /// What holds for the rows that are wanted.
    condition: Option<String>,
    /// A file that is longer gets no more statements.
    file_bytes: u64,
    /// A statement that is longer gets no more rows.
    statement_bytes: usize,
    file: Option<DataFile>,
    files: u64,
    statement: Vec<u8>,
    rows: u64,
    bytes: u64,
}

impl<'a> TableDump<'a> {
    pub fn new(
        context: &SubtaskContext,
        folder: &'a DumpWriter,
        source: &'a TableName,
        model: &TableModel,
        condition: Option<String>,
    ) -> Result<Self, Failure> {
        // The database is that into which the file is loaded.
        let mut target = model.clone();
        target.name = TableName::new("", &source.table);
        let writer = LoadWriter::new(model, &target).map_err(|e| unwritable(source, &e))?;
        let settings = &context.subtask.mydumper;
        Ok(Self {
            folder,
            source,
            writer,
            condition,
            file_bytes: settings.file_bytes,
            statement_bytes: usize::try_from(settings.statement_size_bytes).unwrap_or(usize::MAX),
            file: None,
            files: 0,
            statement: Vec::new(),
            rows: 0,
            bytes: 0,
        })
    }

    /// Reads all rows from the snapshot's connection.
    pub async fn write(
        mut self,
        conn: &mut Conn,
        flavor: Flavor,
        progress: &Progress,
        index: usize,
    ) -> Result<(), Failure> {
        let source = self.source;
        let condition = self.condition.take();
        let query = RowQuery {
            flavor,
            table: source,
            select_list: self.writer.select_list().to_owned(),
            range: "",
            filters: condition.as_slice(),
            timeout_code: Code::DumpFailed,
        };
        let mut rows = RowReader::start(conn, query).await?;
        while let Some(row) = rows.next_row().await? {
            let values = text_values(&row, source)?;
            self.bytes += values.iter().flatten().map(|v| v.len() as u64).sum::<u64>();
            let first = self.rows == 0;
            if first {
                self.writer.begin(&mut self.statement);
            }
            self.writer.row(&mut self.statement, first, &values).map_err(|e| unwritable(source, &e))?;
            self.rows += 1;
            if self.statement.len() >= self.statement_bytes {
                self.end_statement(progress, index).await?;
            }
        }
        drop(rows);
        self.end_statement(progress, index).await?;
        match self.file.take() {
            Some(file) => file.close().await,
            None => Ok(()),
        }
    }

    async fn end_statement(&mut self, progress: &Progress, index: usize) -> Result<(), Failure> {
        if self.rows == 0 {
            return Ok(());
        }
        self.statement.extend_from_slice(b";\n");
        if let Some(full) = self.file.take_if(|f| f.bytes >= self.file_bytes) {
            full.close().await?;
        }
        if self.file.is_none() {
            self.file =
                Some(self.folder.data_file(&self.source.schema, &self.source.table, self.files).await?);
            self.files += 1;
        }
        if let Some(file) = &mut self.file {
            file.write(&self.statement).await?;
        }
        progress.add_read(index, std::mem::take(&mut self.rows), std::mem::take(&mut self.bytes));
        self.statement.clear();
        Ok(())
    }
}

fn unwritable(table: &TableName, error: &dm_schema::WriteError) -> Failure {
    Failure::new(Code::DumpFailed, format!("{table} can't be dumped"))
        .scope(Scope::Upstream)
        .cause(error)
        .next(Next::Person)
        .workaround("Please exclude the table with block-allow-list, or mend the value at the source.")
}
