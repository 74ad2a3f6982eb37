//! Reads a dump directory in the layouts of mydumper, dumpling, DM and this program.
use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
};

use dm_binlog::{BinlogLocation, BinlogPosition};
use dm_proto::error::Code;
use dm_schema::TableName;
use serde_json::json;
use tokio::{fs, io::AsyncReadExt};

use super::statements::{Insert, StatementReader};
use crate::{
    checkpoint::reload_advice::load_anew,
    context::SubtaskContext,
    dump_files::{METADATA, check_format, decoded, folder_of, former_folder_of},
    failure::{Failure, Next},
};

/// How much of a table's first file is read to estimate the row length.
const SAMPLE: u64 = 256 << 10;

/// A dump file that contains rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rows {
    pub path: PathBuf,
    pub bytes: u64,
}

impl Rows {
    /// Returns the file name without its directory.
    pub fn name(&self) -> String {
        self.path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
    }
}

/// The files of one table.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TableFiles {
    definition: Option<PathBuf>,
    /// The data files, sorted by name.
    pub rows: Vec<Rows>,
}

/// The contents of a complete dump.
#[derive(Debug, Default)]
pub struct DumpDirectory {
    pub path: PathBuf,
    databases: BTreeMap<String, PathBuf>,
    pub tables: BTreeMap<TableName, TableFiles>,
    /// The position of the dump's snapshot. It is empty if `metadata` does not contain one.
    pub snapshot: BinlogLocation,
}

/// The type of a dump file, according to its name.
#[derive(Debug, PartialEq, Eq)]
enum Kind {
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
    pub async fn open(context: &SubtaskContext) -> Result<Self, Failure> {
        let mut path = folder_of(context);
        let legacy = former_folder_of(context);
        if !path.join(METADATA).exists() && legacy.join(METADATA).exists() {
            path = legacy;
        }
        check_format(&path).await?;
        let mut directory = Self { path: path.clone(), ..Self::default() };
        let (mut unknown_files, mut views) = (Vec::new(), Vec::new());
        let listing = async {
            let mut entries = fs::read_dir(&path).await?;
            while let Some(entry) = entries.next_entry().await? {
                let (name, file) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
                match kind(&name) {
                    Kind::Database(schema) => drop(directory.databases.insert(schema, file)),
                    Kind::Table(table) => directory.tables.entry(table).or_default().definition = Some(file),
                    Kind::Rows(table) => {
                        let bytes = entry.metadata().await?.len();
                        directory.tables.entry(table).or_default().rows.push(Rows { path: file, bytes });
                    }
                    Kind::View(name) => views.push(name),
                    Kind::Other => {}
                    Kind::Unknown => unknown_files.push(name),
                }
            }
            // Dump tools write this file last, so it proves that the dump is complete.
            fs::read_to_string(path.join(METADATA)).await
        };
        let metadata = listing.await.map_err(|e| unreadable(&path, &e))?;
        directory.tables.retain(|table, _| !views.contains(table));
        if let Some(unknown) = unknown_files.first() {
            return Err(directory.not_plain(unknown));
        }
        let position = position_in(&metadata).unwrap_or_default();
        directory.snapshot = BinlogLocation { position, gtids: gtids_in(&metadata) };
        directory.tables.values_mut().for_each(|files| files.rows.sort_by(|a, b| a.path.cmp(&b.path)));
        let mut rows = directory.tables.values().flat_map(|files| &files.rows);
        if let Some(unsupported) = rows.find(|r| r.path.extension().is_none_or(|end| end != "sql")) {
            return Err(directory.not_plain(&unsupported.name()));
        }
        Ok(directory)
    }

    /// Formats the dump's binlog position for logs and the progress report.
    pub fn position(&self) -> String {
        let position = &self.snapshot.position;
        if position.is_none() { "no binlog position".to_owned() } else { position.text() }
    }

    /// Hashes the dump's position and the names and sizes of its data files. The result is the same on every
    /// worker.
    pub fn fingerprint(&self) -> u64 {
        let position = &self.snapshot.position;
        let files: Vec<_> =
            self.tables.values().flat_map(|f| &f.rows).map(|r| json!([r.name(), r.bytes])).collect();
        xxhash_rust::xxh3::xxh3_64(json!([position.file, position.pos, files]).to_string().as_bytes())
    }

    /// Estimates a table's row count from its file sizes and the length of its first rows.
    pub async fn estimate(&self, files: &TableFiles) -> Result<u64, Failure> {
        let Some(first) = files.rows.first() else { return Ok(0) };
        let mut sample = Vec::new();
        let reading =
            async { fs::File::open(&first.path).await?.take(SAMPLE).read_to_end(&mut sample).await };
        reading.await.map_err(|e| unreadable(&first.path, &e))?;
        let bytes: u64 = files.rows.iter().map(|r| r.bytes).sum();
        let rows = Insert::count(&sample).max(1);
        Ok((u128::from(bytes) * u128::from(rows) / (sample.len() as u128).max(1)) as u64)
    }

    /// Reads a table's `CREATE TABLE` statement from the dump.
    pub async fn create_table(&self, table: &TableName, files: &TableFiles) -> Result<String, Failure> {
        let Some(path) = &files.definition else {
            let message = format!(
                "the dump in {} contains rows of table {table}, but not its definition",
                self.path.display()
            );
            return Err(Failure::new(Code::LoadFailed, message)
                .next(Next::Person)
                .workaround("Dump the table with its definition, or exclude it with block-allow-list."));
        };
        // The load adds IF NOT EXISTS itself.
        Ok(definition(path, "CREATE TABLE").await?.replacen(
            "CREATE TABLE IF NOT EXISTS ",
            "CREATE TABLE ",
            1,
        ))
    }

    /// Returns the names of the databases whose definitions are in the dump.
    pub fn databases(&self) -> impl Iterator<Item = &String> {
        self.databases.keys()
    }

    /// Reads a database's `CREATE DATABASE` statement. Returns a statement without options if the dump has
    /// none.
    pub async fn create_database(&self, schema: &str) -> Result<String, Failure> {
        let plain = format!("CREATE DATABASE {}", dm_schema::quote_identifier(schema));
        match self.databases.get(schema) {
            // The load adds IF NOT EXISTS itself.
            Some(path) => {
                let create = definition(path, "CREATE DATABASE").await?;
                Ok(create.replacen("/*!32312 IF NOT EXISTS*/ ", "", 1).replacen("IF NOT EXISTS ", "", 1))
            }
            None => Ok(plain),
        }
    }

    /// Returns the failure for a file that is compressed or is not SQL.
    fn not_plain(&self, file: &str) -> Failure {
        let message = format!("dump file {file} in {} is not plain SQL", self.path.display());
        Failure::new(Code::LoadFailed, message)
            .next(Next::Person)
            .workaround("Decompress the files, or dump again as uncompressed SQL. Then run `resume-task`.")
    }

    /// Returns the failure for a dump without any table that the task migrates.
    pub fn empty(&self) -> Failure {
        let message = format!("the dump in {} has no table that the task migrates", self.path.display());
        Failure::new(Code::LoadFailed, message).next(Next::Person).workaround(
            "Check the block-allow-list, and that `dir` in the task's `loaders` refers to the right dump.",
        )
    }

    /// Returns the failure for a dump whose files differ from those that the interrupted load read.
    pub fn changed(&self, task: &str) -> Failure {
        let message = format!(
            "cannot resume the load of task {task}: the dump files in {} have changed",
            self.path.display()
        );
        Failure::new(Code::LoadNotRestartable, message)
            .reload_workaround(format!("Restore the previous files, or start over. {}", load_anew()))
    }

    /// Returns the failure for a dump that lacks the position at which replication must start.
    pub fn no_position(&self) -> Failure {
        let message = format!(
            "the {} file of the dump in {} has no binlog position at which to start replication",
            METADATA,
            self.path.display()
        );
        Failure::new(Code::LoadFailed, message)
            .next(Next::Person)
            .workaround("Use `task-mode: load`, or restore the dump's original `metadata` file.")
    }
}

/// Returns the failure for a dump directory or file that cannot be read. It is not retried automatically.
fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Code::LoadFailed, format!("cannot read the dump at {}", path.display()))
        .cause(error)
        .next(Next::Person)
        .workaround(
            "Copy the dump to the worker that serves the source (`query-status` shows it), then run \
         `resume-task`.",
        )
}

/// Returns the first statement in a file that starts with `head`, ignoring case.
async fn definition(path: &Path, head: &str) -> Result<String, Failure> {
    let mut statements = StatementReader::open(path.to_owned()).await?;
    while let Some(text) = statements.next().await? {
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        if text.get(..head.len()).is_some_and(|start| start.eq_ignore_ascii_case(head)) {
            return Ok(text);
        }
    }
    Err(Failure::new(Code::LoadFailed, format!("dump file {} has no {head} statement", path.display()))
        .next(Next::Person))
}

/// Determines from a file's name what it contains, and to which database or table it belongs.
fn kind(name: &str) -> Kind {
    let extensions = ["sql", "sql.gz", "sql.zst", "sql.snappy", "csv", "dat"];
    let Some(stem) = extensions.iter().find_map(|end| name.strip_suffix(&format!(".{end}"))) else {
        // Ignore `metadata` and mydumper's per-table metadata files.
        let is_metadata =
            name.starts_with(METADATA) || ["-metadata", "-checksum"].iter().any(|end| name.ends_with(end));
        return if is_metadata || name.matches('.').count() < 2 { Kind::Other } else { Kind::Unknown };
    };
    if let Some(schema) = stem.strip_suffix("-schema-create") {
        return Kind::Database(decoded(schema));
    }
    let parts: Vec<&str> = stem.split('.').collect();
    let (definition, schema, name) = match parts.as_slice() {
        [schema, name] => match name.strip_suffix("-schema") {
            Some(name) => (true, schema, name),
            None => (false, schema, *name),
        },
        [schema, name, numbers @ ..] if numbers.iter().all(|n| n.parse::<u64>().is_ok()) => {
            (false, schema, *name)
        }
        // The file contains a database's routines and events.
        [_] => return Kind::Other,
        _ => return Kind::Unknown,
    };
    if let Some(name) = name.strip_suffix("-schema-view") {
        return Kind::View(TableName::new(decoded(schema), decoded(name)));
    }
    if ["-schema-triggers", "-schema-post", "-schema-sequence"].iter().any(|end| name.ends_with(end)) {
        return Kind::Other;
    }
    let found = TableName::new(decoded(schema), decoded(name));
    if definition { Kind::Table(found) } else { Kind::Rows(found) }
}

/// Extracts the snapshot's binlog position from `metadata`. Tools write either `Log: x` or `File = x`.
fn position_in(metadata: &str) -> Option<BinlogPosition> {
    let value = |names: &[&str]| {
        metadata.lines().find_map(|line| {
            let (name, value) = line.trim().split_once([':', '='])?;
            let value = value.trim().trim_matches(['"', '\'']);
            (names.contains(&name.trim()) && !value.is_empty()).then(|| value.to_owned())
        })
    };
    let file = value(&["Log", "File", "SOURCE_LOG_FILE"])?;
    Some(BinlogPosition::new(file, value(&["Pos", "Position", "SOURCE_LOG_POS"])?.parse().ok()?))
}

/// Extracts the snapshot's GTID set from `metadata`, or returns an empty string. A MySQL set may span several
/// lines.
fn gtids_in(metadata: &str) -> String {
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
        let rows = |schema: &str, name: &str| Kind::Rows(TableName::new(schema, name));
        for (name, expected) in [
            ("shop-schema-create.sql", Kind::Database("shop".to_owned())),
            ("shop.t-schema.sql", Kind::Table(TableName::new("shop", "t"))),
            ("shop.t.sql", rows("shop", "t")),
            ("shop.t.00001.sql", rows("shop", "t")),
            ("shop.t.0000000000001.sql", rows("shop", "t")),
            ("shop.t.00000.00001.sql", rows("shop", "t")),
            ("a%2Eb.c%25%d.0.sql.gz", rows("a.b", "c%%d")),
            ("shop.v-schema-view.sql", Kind::View(TableName::new("shop", "v"))),
            ("shop.t-schema-triggers.sql", Kind::Other),
            ("metadata", Kind::Other),
            ("shop.t-metadata", Kind::Other),
            ("shop-schema-post.sql", Kind::Other),
            ("shop.t.00001.csv.gz", Kind::Unknown),
            ("shop.t.x.sql", Kind::Unknown),
        ] {
            assert_eq!(kind(name), expected, "{name}");
        }
    }

    #[test]
    fn the_position_is_parsed_in_every_metadata_format() {
        let old = "Started dump at: 2026-12-18 10:00:00\nSHOW MASTER STATUS:\n\tLog: binlog.000003\n\tPos: 4711\n\tGTID:0-1-5\n";
        assert_eq!(position_in(old), Some(BinlogPosition::new("binlog.000003", 4711)));
        let new = "[source]\nFile = \"binlog.000003\"\nPosition = 4711\nExecuted_Gtid_Set = \"0-1-5\"\n";
        assert_eq!(position_in(new), Some(BinlogPosition::new("binlog.000003", 4711)));
        assert_eq!(position_in("Started dump at: now\n"), None);
        assert_eq!((gtids_in(old).as_str(), gtids_in(new).as_str()), ("0-1-5", "0-1-5"));
        let several = "\tGTID:a:1-5,\nb:1-3\n\nFinished dump at: now";
        assert_eq!(gtids_in(several), "a:1-5,b:1-3");
    }
}
