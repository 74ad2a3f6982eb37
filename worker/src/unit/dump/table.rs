//! One table's rows, as INSERT statements in files.
use dm_binlog::Flavor;
use dm_dial::Query as _;
use dm_proto::error::{Code, Scope};
use dm_schema::{LoadWriter, TableName};
use mysql_async::Conn;

use super::folder::{DataFile, Folder};
use crate::{
    context::SubtaskContext,
    failure::{Failure, Next, from_mysql},
    unit::load::{LoadTable, Progress, ROW_DEADLINE, WRONG_CONDITION, text_values, unhindered},
};

/// Writes a table.
pub struct TableDump<'a> {
    folder: &'a Folder,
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
        folder: &'a Folder,
        table: &'a LoadTable,
        condition: Option<String>,
    ) -> Result<Self, Failure> {
        // The database is that into which the file is loaded.
        let mut target = table.model.clone();
        target.name = TableName::new("", &table.source.table);
        let writer = LoadWriter::new(&table.model, &target).map_err(|e| unwritable(&table.source, &e))?;
        let settings = &context.subtask.mydumper;
        Ok(Self {
            folder,
            source: &table.source,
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
        let wanted = self.condition.as_ref().map(|c| format!(" WHERE {c}")).unwrap_or_default();
        let sql = format!("SELECT {}{} FROM {source}{wanted}", unhindered(flavor), self.writer.select_list());
        let failed = |e: &mysql_async::Error| {
            let failure = from_mysql(e, Scope::Upstream, format!("read {source}"));
            match e {
                mysql_async::Error::Server(e) if matches!(e.code, 1054 | 1064) => {
                    failure.workaround(WRONG_CONDITION)
                }
                _ => failure,
            }
        };
        let asked = tokio::time::timeout(ROW_DEADLINE, conn.query_iter(sql)).await;
        let mut result = asked.map_err(|_| silent(source))?.map_err(|e| failed(&e))?;
        loop {
            let next = tokio::time::timeout(ROW_DEADLINE, result.next()).await;
            let Some(row) = next.map_err(|_| silent(source))?.map_err(|e| failed(&e))? else { break };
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
        drop(result);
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

fn silent(table: &TableName) -> Failure {
    Failure::new(Code::DumpFailed, format!("read {table}"))
        .scope(Scope::Upstream)
        .cause(format!("no row within {ROW_DEADLINE:?}"))
        .next(Next::Unreachable)
}
