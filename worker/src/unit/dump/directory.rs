//! The folder of one dump.
use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use chrono::Utc;
use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use tokio::{fs, io::AsyncWriteExt};

use crate::{
    context::SubtaskContext,
    dump_files::{METADATA, check_format, file_name, folder_of},
    failure::{Failure, Next},
};

/// Between the name of a dump and the epoch of whoever writes it.
const UNFINISHED: &str = ".unfinished-";

/// How rows are stored as they were: bytes without conversion.
const ROWS: &str = "binary";
/// What the source prints a definition in.
const DEFINITIONS: &str = "utf8mb4";

/// What a file begins with: a session that stores times in UTC, and zero as a value of AUTO_INCREMENT.
fn header(names: &str) -> String {
    format!(
        "/*!40101 SET NAMES {names}*/;\n/*!40014 SET FOREIGN_KEY_CHECKS=0*/;\n\
         /*!40101 SET SQL_MODE='NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'*/;\n/*!40103 SET TIME_ZONE='+00:00' */;\n"
    )
}

/// The folder of one dump, see [`folder_of`].
pub struct DumpWriter {
    /// The name that a whole dump has.
    path: PathBuf,
    /// Where this one is written: a former owner of the source that still writes has another.
    draft: PathBuf,
}

impl DumpWriter {
    /// Makes it, and removes a former dump and what earlier attempts have left. Anything else is not ours to remove.
    pub async fn prepare(context: &SubtaskContext) -> Result<Self, Failure> {
        let path = folder_of(context);
        check_format(&path).await?;
        let draft = PathBuf::from(format!("{}{UNFINISHED}{}", path.display(), context.epoch));
        for former in former_drafts(&path, context.epoch).await? {
            remove(&former).await?;
        }
        remove(&path).await?;
        remove(&draft).await?;
        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder.create(&draft).await.map_err(|e| not_written(&draft, &e))?;
        Ok(Self { path, draft })
    }

    /// `<schema>-schema-create.sql`, or `<schema>.<table>-schema.sql`.
    pub async fn write_definition(
        &self,
        schema: &str,
        table: Option<&str>,
        create: &str,
    ) -> Result<(), Failure> {
        let schema = file_name(schema);
        let (name, text) = match table {
            None => (
                format!("{schema}-schema-create.sql"),
                create.replacen("CREATE DATABASE ", "CREATE DATABASE IF NOT EXISTS ", 1),
            ),
            Some(table) => (format!("{schema}.{}-schema.sql", file_name(table)), create.to_owned()),
        };
        self.write_file(&name, &format!("{}{text};\n", header(DEFINITIONS))).await
    }

    /// An empty file for rows; `number` counts a table's files.
    pub async fn data_file(&self, schema: &str, table: &str, number: u64) -> Result<DataFile, Failure> {
        let path = self.draft.join(format!("{}.{}.{number:013}.sql", file_name(schema), file_name(table)));
        let file = fs::File::create(&path).await.map_err(|e| not_written(&path, &e))?;
        let mut file = DataFile { path, file, bytes: 0 };
        file.write(header(ROWS).as_bytes()).await?;
        Ok(file)
    }

    /// Everything is in: `metadata` says where the snapshot stands, and the folder gets its name.
    pub async fn finish(self, started: &str, at: &BinlogLocation) -> Result<PathBuf, Failure> {
        let text = format!(
            "Started dump at: {started}\nSHOW MASTER STATUS:\n\tLog: {}\n\tPos: {}\n\tGTID:{}\n\nFinished dump at: {}\n",
            at.position.file,
            at.position.pos,
            at.gtids,
            now()
        );
        self.write_file(METADATA, &text).await?;
        let named = async {
            fs::File::open(&self.draft).await?.sync_all().await?;
            // Refused where another owner of the source has finished meanwhile.
            fs::rename(&self.draft, &self.path).await?;
            // The masters are about to remember that it is done.
            fs::File::open(parent(&self.path)).await?.sync_all().await
        };
        named.await.map_err(|e| not_written(&self.path, &e))?;
        Ok(self.path)
    }

    async fn write_file(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.draft.join(name);
        let file = fs::File::create(&path).await.map_err(|e| not_written(&path, &e))?;
        let mut file = DataFile { path, file, bytes: 0 };
        file.write(text.as_bytes()).await?;
        file.close().await
    }
}

impl fmt::Display for DumpWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

/// One file of rows.
pub struct DataFile {
    path: PathBuf,
    file: fs::File,
    /// Its length.
    pub bytes: u64,
}

impl DataFile {
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).await.map_err(|e| not_written(&self.path, &e))?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    /// It is on the disk.
    pub async fn close(mut self) -> Result<(), Failure> {
        let synced = match self.file.flush().await {
            Ok(()) => self.file.sync_all().await,
            Err(e) => Err(e),
        };
        synced.map_err(|e| not_written(&self.path, &e))
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Folders of attempts with a lower epoch than this one.
async fn former_drafts(path: &Path, epoch: u64) -> Result<Vec<PathBuf>, Failure> {
    let ours =
        path.file_name().map(|name| format!("{}{UNFINISHED}", name.to_string_lossy())).unwrap_or_default();
    let mut former = Vec::new();
    for entry in entries(parent(path)).await? {
        let name = entry.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let of = name.strip_prefix(&ours).and_then(|epoch| epoch.parse::<u64>().ok());
        if of.is_some_and(|of| of < epoch) {
            former.push(entry);
        }
    }
    Ok(former)
}

/// What is in a folder; nothing if it is not there.
async fn entries(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    let reading = async {
        let mut entries = fs::read_dir(path).await?;
        let mut all = Vec::new();
        while let Some(entry) = entries.next_entry().await? {
            all.push(entry.path());
        }
        Ok::<_, io::Error>(all)
    };
    match reading.await {
        Ok(all) => Ok(all),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(e) => Err(unreadable(path, &e)),
    }
}

/// Removes the folder of a dump, or nothing where somebody else's file is in it.
async fn remove(folder: &Path) -> Result<(), Failure> {
    let files = entries(folder).await?;
    let ours = |path: &&PathBuf| path.ends_with(METADATA) || path.extension().is_some_and(|e| e == "sql");
    if let Some(stranger) = files.iter().find(|path| !ours(path)) {
        let (stranger, folder) = (stranger.display(), folder.display());
        return Err(Failure::new(
            Code::DumpFailed,
            format!(
                "{stranger} is in the way: no dump has written it, and {folder} has to be the dump's own"
            ),
        )
        .next(Next::Person)
        .workaround(
            "Please move it away, or set another `dir` in the task's `loaders`, and resume the task.",
        ));
    }
    match fs::remove_dir_all(folder).await {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(not_written(folder, &e)),
        _ => Ok(()),
    }
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Code::DumpFailed, format!("fail to read {}", path.display())).cause(error).next(Next::Person)
}

/// The time in UTC, as `metadata` has it.
pub fn now() -> String {
    Utc::now().format("%Y-%m-%d %H:%M:%S").to_string()
}

/// What could not be written where; a person has to look at the disk.
pub fn not_written(path: &std::path::Path, error: &std::io::Error) -> Failure {
    Failure::new(Code::DumpFailed, format!("fail to write the dump file {}", path.display()))
        .cause(error)
        .next(Next::Person)
        .workaround(
            "Please make room there, or set another `dir` in the task's `loaders`, and resume the task.",
        )
}
