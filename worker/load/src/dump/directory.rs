//! Writes the files of a dump into a temporary directory, and renames the directory when the dump is
//! complete.
use std::{
    fmt, io,
    path::{Path, PathBuf},
};

use chrono::Utc;
use dm_binlog::BinlogLocation;
use dm_proto::error::Code;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::{Failure, RetryPolicy};
use tokio::{fs, io::AsyncWriteExt};

use crate::dump_files::{METADATA_FILE, check_dump_format, dump_directory, escape_file_name};

/// The text between the dump's name and the writer's epoch in the name of a temporary directory.
const UNFINISHED_INFIX: &str = ".unfinished-";

/// Rows are written as the source stores them, without conversion.
const ROWS_CHARSET: &str = "binary";
/// The character set in which the source prints definitions.
const DEFINITIONS_CHARSET: &str = "utf8mb4";

/// Returns the statements at the start of each file. They set the character set and UTC, disable foreign key
/// checks, and allow 0 in an `AUTO_INCREMENT` column.
fn file_header(charset: &str) -> String {
    format!(
        "/*!40101 SET NAMES {charset}*/;\n/*!40014 SET FOREIGN_KEY_CHECKS=0*/;\n\
         /*!40101 SET SQL_MODE='NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'*/;\n/*!40103 SET TIME_ZONE='+00:00' */;\n"
    )
}

/// A dump that is being written to [`dump_directory`].
pub(super) struct DumpWriter {
    /// The directory of the complete dump.
    path: PathBuf,
    /// The temporary directory. It includes the epoch, because the source's previous worker may still be
    /// writing.
    temporary_path: PathBuf,
}

impl DumpWriter {
    /// Creates the temporary directory, and removes the previous dump and the remains of earlier attempts.
    /// Fails rather than remove files that are not part of a dump.
    pub(super) async fn prepare(context: &SubtaskContext) -> Result<Self, Failure> {
        let path = dump_directory(context);
        check_dump_format(&path).await?;
        let temporary_path = PathBuf::from(format!("{}{UNFINISHED_INFIX}{}", path.display(), context.epoch));

        for stale in list_stale_directories(&path, context.epoch).await? {
            remove_dump(&stale).await?;
        }
        remove_dump(&path).await?;
        remove_dump(&temporary_path).await?;

        let mut builder = fs::DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder.create(&temporary_path).await.map_err(|e| write_error(&temporary_path, &e))?;
        Ok(Self { path, temporary_path })
    }

    /// Writes a database's definition to `<schema>-schema-create.sql`, or a table's to
    /// `<schema>.<table>-schema.sql`.
    pub(super) async fn write_definition(
        &self,
        schema: &str,
        table: Option<&str>,
        create: &str,
    ) -> Result<(), Failure> {
        let schema = escape_file_name(schema);
        let (name, text) = match table {
            None => (
                format!("{schema}-schema-create.sql"),
                create.replacen("CREATE DATABASE ", "CREATE DATABASE IF NOT EXISTS ", 1),
            ),
            Some(table) => (format!("{schema}.{}-schema.sql", escape_file_name(table)), create.to_owned()),
        };
        self.write_file(&name, &format!("{}{text};\n", file_header(DEFINITIONS_CHARSET))).await
    }

    /// Creates a table's data file with the sequence number `number`, and writes its header.
    pub(super) async fn create_data_file(
        &self,
        schema: &str,
        table: &str,
        number: u64,
    ) -> Result<DataFile, Failure> {
        let name = format!("{}.{}.{number:013}.sql", escape_file_name(schema), escape_file_name(table));
        let mut file = DataFile::create(self.temporary_path.join(name)).await?;
        file.write(file_header(ROWS_CHARSET).as_bytes()).await?;
        Ok(file)
    }

    /// Writes the snapshot's position to `metadata`, durably renames the directory to its final name, and
    /// returns that path.
    pub(super) async fn finish(self, started: &str, at: &BinlogLocation) -> Result<PathBuf, Failure> {
        let text = format!(
            "Started dump at: {started}\nSHOW MASTER STATUS:\n\tLog: {}\n\tPos: {}\n\tGTID:{}\n\nFinished dump at: {}\n",
            at.position.file,
            at.position.pos,
            at.gtids,
            metadata_timestamp()
        );
        self.write_file(METADATA_FILE, &text).await?;

        let renaming = async {
            fs::File::open(&self.temporary_path).await?.sync_all().await?;
            // The rename fails if another worker has finished a dump of this source in the meantime.
            fs::rename(&self.temporary_path, &self.path).await?;
            // Make the rename durable before the masters record that the dump has finished.
            fs::File::open(parent(&self.path)).await?.sync_all().await
        };
        renaming.await.map_err(|e| write_error(&self.path, &e))?;
        Ok(self.path)
    }

    /// Writes a file into the temporary directory and syncs it to disk.
    async fn write_file(&self, name: &str, text: &str) -> Result<(), Failure> {
        let mut file = DataFile::create(self.temporary_path.join(name)).await?;
        file.write(text.as_bytes()).await?;
        file.close().await
    }
}

impl fmt::Display for DumpWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

/// An open file of a dump.
pub(super) struct DataFile {
    path: PathBuf,
    file: fs::File,
    /// The number of bytes written so far.
    pub bytes: u64,
}

impl DataFile {
    async fn create(path: PathBuf) -> Result<Self, Failure> {
        let file = fs::File::create(&path).await.map_err(|e| write_error(&path, &e))?;
        Ok(Self { path, file, bytes: 0 })
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.write_all(bytes).await.map_err(|e| write_error(&self.path, &e))?;
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    /// Syncs the file to disk and closes it.
    pub(super) async fn close(mut self) -> Result<(), Failure> {
        self.file.flush().await.map_err(|e| write_error(&self.path, &e))?;
        self.file.sync_all().await.map_err(|e| write_error(&self.path, &e))
    }
}

/// Returns the parent directory of `path`, or `.` for a bare name.
fn parent(path: &Path) -> &Path {
    path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Lists the temporary directories that attempts with a lower epoch have left for this dump.
async fn list_stale_directories(path: &Path, epoch: u64) -> Result<Vec<PathBuf>, Failure> {
    let prefix = path
        .file_name()
        .map(|name| format!("{}{UNFINISHED_INFIX}", name.to_string_lossy()))
        .unwrap_or_default();

    let mut stale = Vec::new();
    for entry in list_directory(parent(path)).await? {
        let name = entry.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let writer_epoch = name.strip_prefix(&prefix).and_then(|epoch| epoch.parse::<u64>().ok());
        if writer_epoch.is_some_and(|writer_epoch| writer_epoch < epoch) {
            stale.push(entry);
        }
    }
    Ok(stale)
}

/// Lists the entries of a directory. A missing directory counts as empty.
async fn list_directory(path: &Path) -> Result<Vec<PathBuf>, Failure> {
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
        Err(e) => Err(read_directory_error(path, &e)),
    }
}

/// Removes a dump directory. Fails without removing anything if it contains a file that is not part of a
/// dump.
async fn remove_dump(directory: &Path) -> Result<(), Failure> {
    let files = list_directory(directory).await?;
    let is_dump_file =
        |path: &&PathBuf| path.ends_with(METADATA_FILE) || path.extension().is_some_and(|e| e == "sql");
    if let Some(foreign_file) = files.iter().find(|path| !is_dump_file(path)) {
        let foreign_file = foreign_file.display();
        let directory = directory.display();
        return Err(Failure::new(
            Code::DumpFailed,
            format!("cannot replace the dump directory {directory}: {foreign_file} is not a dump file"),
        )
        .retry_policy(RetryPolicy::Manual)
        .workaround(
            "Move the file away, or set another `dir` in the task's `loaders`. Then run `resume-task`.",
        ));
    }

    match fs::remove_dir_all(directory).await {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(write_error(directory, &e)),
        _ => Ok(()),
    }
}

fn read_directory_error(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Code::DumpFailed, format!("cannot read directory {} for the dump", path.display()))
        .workaround(
            "Make the directory readable for dm-worker, or set another `dir` in the task's `loaders`. \
             Then run `resume-task`.",
        )
        .cause(error)
        .retry_policy(RetryPolicy::Manual)
}

/// Returns the current UTC time in the format of the `metadata` file.
pub(super) fn metadata_timestamp() -> String {
    Utc::now().format("%Y-%m-%d %H:%M:%S").to_string()
}

/// Returns the failure for a dump file that cannot be written. It is not retried automatically.
fn write_error(path: &Path, error: &io::Error) -> Failure {
    Failure::new(Code::DumpFailed, format!("cannot write dump file {}", path.display()))
        .cause(error)
        .retry_policy(RetryPolicy::Manual)
        .workaround(
            "Free disk space on the worker, or set another `dir` in the task's `loaders`. Then run \
             `resume-task`.",
        )
}
