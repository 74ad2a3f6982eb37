//! Reads a dump directory in the layouts of mydumper, dumpling, DM and this program.
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_core::{checkpoint::reload_instructions, context::SubtaskContext};
use dm_worker_db::failure::{Failure, RetryPolicy};
use serde_json::json;
use tokio::{fs, io::AsyncReadExt};

use super::statements::{Insert, StatementReader};
use crate::dump_files::{
    METADATA_FILE, check_dump_format, dump_directory, legacy_dump_directory, unescape_file_name,
};

/// How much of a table's first file is read to estimate the row length.
const SAMPLE_BYTES: u64 = 256 << 10;

/// A dump file that contains rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DataFile {
    pub path: PathBuf,
    pub bytes: u64,
}

impl DataFile {
    /// Returns the file name without its directory.
    pub(super) fn name(&self) -> String {
        self.path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
    }
}

/// The files of one table.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct TableFiles {
    definition: Option<PathBuf>,
    /// The data files, sorted by name.
    pub data_files: Vec<DataFile>,
}

/// The contents of a complete dump.
#[derive(Debug, Default)]
pub(super) struct DumpDirectory {
    pub path: PathBuf,
    databases: BTreeMap<String, PathBuf>,
    pub tables: BTreeMap<TableName, TableFiles>,
    /// The position of the dump's snapshot. It is empty if `metadata` does not contain one.
    pub snapshot: BinlogLocation,
}

/// The type of a dump file, according to its name.
#[derive(Debug, PartialEq, Eq)]
enum FileKind {
    Database(String),
    Table(TableName),
    Rows(TableName),
    /// A view. The dump also contains a placeholder table with the same name.
    View(TableName),
    /// A file that is not loaded, such as triggers or a tool's metadata.
    Other,
    /// A file of a table or database in an unknown format.
    Unknown,
}

impl DumpDirectory {
    /// Lists the subtask's dump directory and reads its `metadata`. Fails if the dump is incomplete or is not
    /// plain SQL.
    pub(super) async fn open(context: &SubtaskContext) -> Result<Self, Failure> {
        let mut path = dump_directory(context);
        let legacy = legacy_dump_directory(context);
        if !path.join(METADATA_FILE).exists() && legacy.join(METADATA_FILE).exists() {
            path = legacy;
        }
        check_dump_format(&path).await?;

        let mut directory = Self { path: path.clone(), ..Self::default() };
        let mut unknown_files = Vec::new();
        let mut views = Vec::new();
        let listing = async {
            let mut entries = fs::read_dir(&path).await?;
            while let Some(entry) = entries.next_entry().await? {
                let name = entry.file_name().to_string_lossy().into_owned();
                let file = entry.path();
                match classify_file(&name) {
                    FileKind::Database(schema) => {
                        directory.databases.insert(schema, file);
                    }
                    FileKind::Table(table) => {
                        directory.tables.entry(table).or_default().definition = Some(file)
                    }
                    FileKind::Rows(table) => {
                        let bytes = entry.metadata().await?.len();
                        let files = directory.tables.entry(table).or_default();
                        files.data_files.push(DataFile { path: file, bytes });
                    }
                    FileKind::View(name) => views.push(name),
                    FileKind::Other => {}
                    FileKind::Unknown => unknown_files.push(name),
                }
            }
            // Dump tools write this file last, so it proves that the dump is complete.
            fs::read_to_string(path.join(METADATA_FILE)).await
        };
        let metadata = listing.await.map_err(|e| read_error(&path, &e))?;
        directory.tables.retain(|table, _| !views.contains(table));

        if let Some(unknown) = unknown_files.first() {
            return Err(directory.unsupported_file_error(unknown));
        }

        let position = parse_position(&metadata).unwrap_or_default();
        directory.snapshot = BinlogLocation { position, gtids: parse_gtids(&metadata) };
        for files in directory.tables.values_mut() {
            files.data_files.sort_by(|a, b| a.path.cmp(&b.path));
        }

        let mut data_files = directory.tables.values().flat_map(|files| &files.data_files);
        if let Some(unsupported) =
            data_files.find(|file| file.path.extension().is_none_or(|end| end != "sql"))
        {
            return Err(directory.unsupported_file_error(&unsupported.name()));
        }
        Ok(directory)
    }

    /// Formats the dump's binlog position for logs and the progress report.
    pub(super) fn describe_position(&self) -> String {
        let position = &self.snapshot.position;
        if position.is_none() { "no binlog position".to_owned() } else { position.text() }
    }

    /// Hashes the dump's position and the names and sizes of its data files. The result is the same on every
    /// worker.
    pub(super) fn fingerprint(&self) -> u64 {
        let position = &self.snapshot.position;
        let files: Vec<_> =
            self.tables.values().flat_map(|f| &f.data_files).map(|r| json!([r.name(), r.bytes])).collect();
        xxhash_rust::xxh3::xxh3_64(json!([position.file, position.pos, files]).to_string().as_bytes())
    }

    /// Estimates a table's row count from its file sizes and the length of its first rows.
    pub(super) async fn estimate_rows(&self, files: &TableFiles) -> Result<u64, Failure> {
        let Some(first) = files.data_files.first() else { return Ok(0) };
        let mut sample = Vec::new();
        let reading =
            async { fs::File::open(&first.path).await?.take(SAMPLE_BYTES).read_to_end(&mut sample).await };
        reading.await.map_err(|e| read_error(&first.path, &e))?;

        let bytes: u64 = files.data_files.iter().map(|r| r.bytes).sum();
        let rows = Insert::count_rows(&sample).max(1);
        Ok((u128::from(bytes) * u128::from(rows) / (sample.len() as u128).max(1)) as u64)
    }

    /// Reads a table's `CREATE TABLE` statement from the dump.
    pub(super) async fn read_table_definition(
        &self,
        table: &TableName,
        files: &TableFiles,
    ) -> Result<String, Failure> {
        let Some(path) = &files.definition else {
            let message = format!(
                "the dump in {} contains rows of table {table}, but not its definition",
                self.path.display()
            );
            return Err(Failure::new(Code::LoadFailed, message)
                .retry_policy(RetryPolicy::Manual)
                .workaround("Dump the table with its definition, or exclude it with block-allow-list."));
        };

        // Remove IF NOT EXISTS, because the load adds it to every statement.
        let create = find_statement(path, "CREATE TABLE").await?;
        Ok(create.replacen("CREATE TABLE IF NOT EXISTS ", "CREATE TABLE ", 1))
    }

    /// Returns the names of the databases whose definitions are in the dump.
    pub(super) fn databases(&self) -> impl Iterator<Item = &String> {
        self.databases.keys()
    }

    /// Reads a database's `CREATE DATABASE` statement. Returns a statement without options if the dump has
    /// none.
    pub(super) async fn read_database_definition(&self, schema: &str) -> Result<String, Failure> {
        let Some(path) = self.databases.get(schema) else {
            return Ok(format!("CREATE DATABASE {}", dm_schema::quote_identifier(schema)));
        };

        // Remove IF NOT EXISTS, because the load adds it to every statement.
        let create = find_statement(path, "CREATE DATABASE").await?;
        Ok(create.replacen("/*!32312 IF NOT EXISTS*/ ", "", 1).replacen("IF NOT EXISTS ", "", 1))
    }

    /// Returns the failure for a file that is compressed or is not SQL.
    fn unsupported_file_error(&self, file: &str) -> Failure {
        let message = format!("dump file {file} in {} is not plain SQL", self.path.display());
        Failure::new(Code::LoadFailed, message)
            .retry_policy(RetryPolicy::Manual)
            .workaround("Decompress the files, or dump again as uncompressed SQL. Then run `resume-task`.")
    }

    /// Returns the failure for a dump without any table that the task migrates.
    pub(super) fn no_tables_error(&self) -> Failure {
        let message = format!("the dump in {} has no table that the task migrates", self.path.display());
        Failure::new(Code::LoadFailed, message).retry_policy(RetryPolicy::Manual).workaround(
            "Check the block-allow-list, and that `dir` in the task's `loaders` refers to the right dump.",
        )
    }

    /// Returns the failure for a dump whose files differ from those that the interrupted load read.
    pub(super) fn files_changed_error(&self, task: &str) -> Failure {
        let message = format!(
            "cannot resume the load of task {task}: the dump files in {} have changed",
            self.path.display()
        );
        Failure::new(Code::LoadNotRestartable, message).reload_workaround(format!(
            "Restore the previous files, or start over. {}",
            reload_instructions()
        ))
    }

    /// Returns the failure for a dump that lacks the position at which replication must start.
    pub(super) fn no_position_error(&self) -> Failure {
        let message = format!(
            "the {} file of the dump in {} has no binlog position at which to start replication",
            METADATA_FILE,
            self.path.display()
        );
        Failure::new(Code::LoadFailed, message)
            .retry_policy(RetryPolicy::Manual)
            .workaround("Use `task-mode: load`, or restore the dump's original `metadata` file.")
    }
}

/// Returns the failure for a dump directory or file that cannot be read. It is not retried automatically.
fn read_error(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Code::LoadFailed, format!("cannot read the dump at {}", path.display()))
        .cause(error)
        .retry_policy(RetryPolicy::Manual)
        .workaround(
            "Copy the dump to the worker that serves the source (`query-status` shows it), then run \
         `resume-task`.",
        )
}

/// Returns the first statement in a file that starts with `head`, ignoring case.
async fn find_statement(path: &Path, head: &str) -> Result<String, Failure> {
    let mut statements = StatementReader::open(path.to_owned()).await?;
    while let Some(text) = statements.next_statement().await? {
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        if text.get(..head.len()).is_some_and(|start| start.eq_ignore_ascii_case(head)) {
            return Ok(text);
        }
    }
    Err(Failure::new(Code::LoadFailed, format!("dump file {} has no {head} statement", path.display()))
        .workaround("Copy the file again, or create the dump again.")
        .retry_policy(RetryPolicy::Manual))
}

/// Determines from a file's name what it contains, and to which database or table it belongs.
fn classify_file(name: &str) -> FileKind {
    let extensions = ["sql", "sql.gz", "sql.zst", "sql.snappy", "csv", "dat"];
    let Some(stem) = extensions.iter().find_map(|end| name.strip_suffix(&format!(".{end}"))) else {
        // Ignore `metadata` and mydumper's per-table metadata files.
        let is_metadata = name.starts_with(METADATA_FILE)
            || ["-metadata", "-checksum"].iter().any(|end| name.ends_with(end));
        return if is_metadata || name.matches('.').count() < 2 {
            FileKind::Other
        } else {
            FileKind::Unknown
        };
    };

    if let Some(schema) = stem.strip_suffix("-schema-create") {
        return FileKind::Database(unescape_file_name(schema));
    }

    let parts: Vec<&str> = stem.split('.').collect();
    let (is_definition, schema, name) = match parts.as_slice() {
        [schema, name] => match name.strip_suffix("-schema") {
            Some(name) => (true, schema, name),
            None => (false, schema, *name),
        },
        [schema, name, numbers @ ..] if numbers.iter().all(|n| n.parse::<u64>().is_ok()) => {
            (false, schema, *name)
        }
        // The file contains a database's routines and events.
        [_] => return FileKind::Other,
        _ => return FileKind::Unknown,
    };

    if let Some(name) = name.strip_suffix("-schema-view") {
        return FileKind::View(TableName::new(unescape_file_name(schema), unescape_file_name(name)));
    }
    if ["-schema-triggers", "-schema-post", "-schema-sequence"].iter().any(|end| name.ends_with(end)) {
        return FileKind::Other;
    }
    let found = TableName::new(unescape_file_name(schema), unescape_file_name(name));
    if is_definition { FileKind::Table(found) } else { FileKind::Rows(found) }
}

/// Extracts the snapshot's binlog position from `metadata`. Tools write either `Log: x` or `File = x`.
fn parse_position(metadata: &str) -> Option<BinlogPosition> {
    let value = |names: &[&str]| {
        metadata.lines().find_map(|line| {
            let (name, value) = line.trim().split_once([':', '='])?;
            let value = value.trim().trim_matches(['"', '\'']);
            (names.contains(&name.trim()) && !value.is_empty()).then(|| value.to_owned())
        })
    };
    let file = value(&["Log", "File", "SOURCE_LOG_FILE"])?;
    let offset = value(&["Pos", "Position", "SOURCE_LOG_POS"])?.parse().ok()?;
    Some(BinlogPosition::new(file, offset))
}

/// Extracts the snapshot's GTID set from `metadata`, or returns an empty string. A MySQL set may span several
/// lines.
fn parse_gtids(metadata: &str) -> String {
    let old = metadata.split_once("GTID:").map(|(_, rest)| rest.split("\n\n").next().unwrap_or_default());
    let new = || {
        let (_, rest) = metadata.split_once("Executed_Gtid_Set")?;
        let value = rest.trim_start_matches([' ', '=']);
        match value.strip_prefix(['"', '\'']) {
            Some(quoted) => quoted.split(['"', '\'']).next(),
            None => value.lines().next(),
        }
    };
    old.or_else(new).unwrap_or_default().split_whitespace().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_classified_by_name() {
        let rows = |schema: &str, name: &str| FileKind::Rows(TableName::new(schema, name));
        for (name, expected) in [
            ("shop-schema-create.sql", FileKind::Database("shop".to_owned())),
            ("shop.t-schema.sql", FileKind::Table(TableName::new("shop", "t"))),
            ("shop.t.sql", rows("shop", "t")),
            ("shop.t.00001.sql", rows("shop", "t")),
            ("shop.t.0000000000001.sql", rows("shop", "t")),
            ("shop.t.00000.00001.sql", rows("shop", "t")),
            ("a%2Eb.c%25%d.0.sql.gz", rows("a.b", "c%%d")),
            ("shop.v-schema-view.sql", FileKind::View(TableName::new("shop", "v"))),
            ("shop.t-schema-triggers.sql", FileKind::Other),
            ("metadata", FileKind::Other),
            ("shop.t-metadata", FileKind::Other),
            ("shop-schema-post.sql", FileKind::Other),
            ("shop.t.00001.csv.gz", FileKind::Unknown),
            ("shop.t.x.sql", FileKind::Unknown),
        ] {
            assert_eq!(classify_file(name), expected, "{name}");
        }
    }

    #[test]
    fn the_position_is_parsed_in_every_metadata_format() {
        let old = "Started dump at: 2026-12-18 10:00:00\nSHOW MASTER STATUS:\n\tLog: binlog.000003\n\tPos: 4711\n\tGTID:0-1-5\n";
        assert_eq!(parse_position(old), Some(BinlogPosition::new("binlog.000003", 4711)));
        let new = "[source]\nFile = \"binlog.000003\"\nPosition = 4711\nExecuted_Gtid_Set = \"0-1-5\"\n";
        assert_eq!(parse_position(new), Some(BinlogPosition::new("binlog.000003", 4711)));
        assert_eq!(parse_position("Started dump at: now\n"), None);
        assert_eq!((parse_gtids(old).as_str(), parse_gtids(new).as_str()), ("0-1-5", "0-1-5"));
        let several = "\tGTID:a:1-5,\nb:1-3\n\nFinished dump at: now";
        assert_eq!(parse_gtids(several), "a:1-5,b:1-3");
    }
}
