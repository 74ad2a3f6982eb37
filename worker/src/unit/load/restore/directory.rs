//! The folder of a dump, in the forms that mydumper, dumpling, DM and this program write.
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

/// So much of a table's first file tells how long its rows are.
const SAMPLE: u64 = 256 << 10;

/// A file of rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rows {
    pub path: PathBuf,
    pub bytes: u64,
}

impl Rows {
    pub fn name(&self) -> String {
        self.path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
    }
}

/// What there is of one table.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TableFiles {
    definition: Option<PathBuf>,
    /// In the order of their names.
    pub rows: Vec<Rows>,
}

/// A whole dump.
#[derive(Debug, Default)]
pub struct DumpDirectory {
    pub path: PathBuf,
    databases: BTreeMap<String, PathBuf>,
    pub tables: BTreeMap<TableName, TableFiles>,
    /// Where the snapshot was taken; empty where `metadata` does not say.
    pub snapshot: BinlogLocation,
}

/// What a file is, by its name.
#[derive(Debug, PartialEq, Eq)]
enum Kind {
    Database(String),
    Table(TableName),
    Rows(TableName),
    /// Beside it stands what looks like a table of this name.
    View(TableName),
    /// A trigger and the like, or notes of a tool.
    Other,
    /// Of a table or database, in a form that is not known.
    Unknown,
}

impl DumpDirectory {
    /// Looks at what is in the task's folder.
    pub async fn open(context: &SubtaskContext) -> Result<Self, Failure> {
        let mut path = folder_of(context);
        let former = former_folder_of(context);
        if !path.join(METADATA).exists() && former.join(METADATA).exists() {
            path = former;
        }
        check_format(&path).await?;
        let mut folder = Self { path: path.clone(), ..Self::default() };
        let (mut strangers, mut views) = (Vec::new(), Vec::new());
        let listing = async {
            let mut entries = fs::read_dir(&path).await?;
            while let Some(entry) = entries.next_entry().await? {
                let (name, file) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
                match kind(&name) {
                    Kind::Database(schema) => drop(folder.databases.insert(schema, file)),
                    Kind::Table(table) => folder.tables.entry(table).or_default().definition = Some(file),
                    Kind::Rows(table) => {
                        let bytes = entry.metadata().await?.len();
                        folder.tables.entry(table).or_default().rows.push(Rows { path: file, bytes });
                    }
                    Kind::View(name) => views.push(name),
                    Kind::Other => {}
                    Kind::Unknown => strangers.push(name),
                }
            }
            // What dumps it writes this last.
            fs::read_to_string(path.join(METADATA)).await
        };
        let metadata = listing.await.map_err(|e| unreadable(&path, &e))?;
        folder.tables.retain(|table, _| !views.contains(table));
        if let Some(stranger) = strangers.first() {
            return Err(folder.not_plain(stranger));
        }
        let position = position_in(&metadata).unwrap_or_default();
        folder.snapshot = BinlogLocation { position, gtids: gtids_in(&metadata) };
        folder.tables.values_mut().for_each(|files| files.rows.sort_by(|a, b| a.path.cmp(&b.path)));
        let mut rows = folder.tables.values().flat_map(|files| &files.rows);
        if let Some(packed) = rows.find(|r| r.path.extension().is_none_or(|end| end != "sql")) {
            return Err(folder.not_plain(&packed.name()));
        }
        Ok(folder)
    }

    /// For people.
    pub fn position(&self) -> String {
        let position = &self.snapshot.position;
        if position.is_none() { "no binlog position".to_owned() } else { position.text() }
    }

    /// The same for the same files, whichever worker has them.
    pub fn fingerprint(&self) -> u64 {
        let position = &self.snapshot.position;
        let files: Vec<_> =
            self.tables.values().flat_map(|f| &f.rows).map(|r| json!([r.name(), r.bytes])).collect();
        xxhash_rust::xxh3::xxh3_64(json!([position.file, position.pos, files]).to_string().as_bytes())
    }

    /// Rows of a table, by the length of the first ones.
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

    /// The table's definition.
    pub async fn create_table(&self, table: &TableName, files: &TableFiles) -> Result<String, Failure> {
        let Some(path) = &files.definition else {
            let message = format!("{} has rows of {table} and not its definition", self.path.display());
            return Err(Failure::new(Code::LoadFailed, message).next(Next::Person).workaround(
                "Please dump it with its definition, or exclude the table with block-allow-list.",
            ));
        };
        // That is added where it is executed.
        Ok(definition(path, "CREATE TABLE").await?.replacen(
            "CREATE TABLE IF NOT EXISTS ",
            "CREATE TABLE ",
            1,
        ))
    }

    /// Names of the databases that the dump has definitions of.
    pub fn databases(&self) -> impl Iterator<Item = &String> {
        self.databases.keys()
    }

    /// The database's definition; a plain one where the dump has none.
    pub async fn create_database(&self, schema: &str) -> Result<String, Failure> {
        let plain = format!("CREATE DATABASE {}", dm_schema::quote_identifier(schema));
        match self.databases.get(schema) {
            // That is added where it is executed.
            Some(path) => {
                let create = definition(path, "CREATE DATABASE").await?;
                Ok(create.replacen("/*!32312 IF NOT EXISTS*/ ", "", 1).replacen("IF NOT EXISTS ", "", 1))
            }
            None => Ok(plain),
        }
    }

    fn not_plain(&self, file: &str) -> Failure {
        let message = format!("{file} in {} is not plain SQL", self.path.display());
        Failure::new(Code::LoadFailed, message).next(Next::Person).workaround(
            "Please unpack the files, or dump without compression and as SQL, then execute `resume-task`.",
        )
    }

    /// Nothing in it is the task's.
    pub fn empty(&self) -> Failure {
        let message = format!("{} has no table that the task migrates", self.path.display());
        Failure::new(Code::LoadFailed, message).next(Next::Person).workaround(
            "Please put the dump there (`dir` in the task's `loaders`, then a dot and the task's name), or check the block-allow-list.",
        )
    }

    /// Its files are not those that a part was loaded from.
    pub fn changed(&self, task: &str) -> Failure {
        let message =
            format!("{} has other files than when the load of task {task} was cut", self.path.display());
        Failure::new(Code::LoadNotRestartable, message)
            .reload_workaround(format!("Please put the former files back. Or: {}", load_anew()))
    }

    /// Nobody knows where the stream has to begin.
    pub fn no_position(&self) -> Failure {
        let message =
            format!("{} in {} names no binlog position to follow from", METADATA, self.path.display());
        Failure::new(Code::LoadFailed, message)
            .next(Next::Person)
            .workaround("Please take `task-mode: load`, or put the dump's own `metadata` there.")
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Code::LoadFailed, format!("fail to read {}", path.display()))
        .cause(error)
        .next(Next::Person)
        .workaround("Please put the dump on the worker that has the source (`query-status` names it), then execute `resume-task`.")
}

/// The statement of a file that begins with these words.
async fn definition(path: &Path, head: &str) -> Result<String, Failure> {
    let mut statements = StatementReader::open(path.to_owned()).await?;
    while let Some(text) = statements.next().await? {
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        if text.get(..head.len()).is_some_and(|start| start.eq_ignore_ascii_case(head)) {
            return Ok(text);
        }
    }
    Err(Failure::new(Code::LoadFailed, format!("{} has no {head}", path.display())).next(Next::Person))
}

fn kind(name: &str) -> Kind {
    let plain = ["sql", "sql.gz", "sql.zst", "sql.snappy", "csv", "dat"];
    let Some(stem) = plain.iter().find_map(|end| name.strip_suffix(&format!(".{end}"))) else {
        // `metadata`, and mydumper's notes about a table.
        let notes =
            name.starts_with(METADATA) || ["-metadata", "-checksum"].iter().any(|end| name.ends_with(end));
        return if notes || name.matches('.').count() < 2 { Kind::Other } else { Kind::Unknown };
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
        // Routines and events of a database.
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

/// Position of a dump's snapshot, from `metadata` as the tools write it: `Log: x`, or `File = x`, each with its position.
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

/// The GTID set of the snapshot; those of MySQL may go over several lines.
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
    fn files_are_known_by_their_names() {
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
    fn the_place_of_every_tool_is_read() {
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
