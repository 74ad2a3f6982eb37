//! The folder of one source's relay log, laid out as DM does: `server-uuid.index`, and a folder for each unbroken history.
use std::{
    fs::{self, DirBuilder, File, TryLockError},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use dm_binlog::file_number;
use parking_lot::Mutex;

use crate::{durable::replace, error::RelayError, meta::check_format, name};

const INDEX: &str = "server-uuid.index";
const LOCK: &str = "relay.lock";

/// One process has it at a time.
#[derive(Debug)]
pub(crate) struct Folder {
    path: PathBuf,
    /// Held while the index is read and written.
    index: Mutex<()>,
    _lock: File,
}

/// A binlog file on this disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogFile {
    pub name: String,
    pub size: u64,
    pub modified: SystemTime,
}

impl Folder {
    pub fn open(path: &Path) -> Result<Self, RelayError> {
        // Rows of the source are in it.
        let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
        made.map_err(RelayError::io("create", path))?;
        // Before anything in it is written, purged or removed.
        check_format(path)?;
        let file = path.join(LOCK);
        let lock = File::create(&file).map_err(RelayError::io("create", &file))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), index: Mutex::new(()), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(RelayError::InUse(path.to_owned())),
            Err(TryLockError::Error(cause)) => Err(RelayError::io("lock", &file)(cause)),
        }
    }

    /// Whether a relay log was ever kept there.
    pub fn is_one(path: &Path) -> bool {
        path.join(LOCK).is_file()
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Folders of the index that are there, oldest first.
    pub fn histories(&self) -> Result<Vec<String>, RelayError> {
        let path = self.path.join(INDEX);
        let text = match fs::read_to_string(&path) {
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            read => read.map_err(RelayError::io("read", &path))?,
        };
        let there = |name: &&str| name::parse(name).is_some() && self.path.join(name).is_dir();
        Ok(text.lines().map(str::trim).filter(there).map(str::to_owned).collect())
    }

    /// Makes the next folder, for a binlog of this server.
    pub fn begin(&self, server: &str) -> Result<String, RelayError> {
        let _guard = self.index.lock();
        let mut histories = self.histories()?;
        let number = histories.last().map_or(0, |last| file_number(last)) + 1;
        let name = name::folder(server, number);
        let dir = self.path.join(&name);
        if dir.exists() {
            // From before the index was written.
            fs::remove_dir_all(&dir).map_err(RelayError::io("remove", &dir))?;
        }
        fs::create_dir(&dir).map_err(RelayError::io("create", &dir))?;
        histories.push(name.clone());
        self.write_index(&histories)?;
        Ok(name)
    }

    /// Removes a folder with everything in it.
    pub fn remove(&self, history: &str) -> Result<(), RelayError> {
        let _guard = self.index.lock();
        let mut histories = self.histories()?;
        histories.retain(|h| h != history);
        self.write_index(&histories)?;
        let dir = self.path.join(history);
        fs::remove_dir_all(&dir).map_err(RelayError::io("remove", &dir))
    }

    fn write_index(&self, histories: &[String]) -> Result<(), RelayError> {
        let text: String = histories.iter().map(|h| format!("{h}\n")).collect();
        replace(&self.path.join(INDEX), &text)
    }

    /// Binlog files of a folder, in the source's order.
    pub fn files(&self, history: &str) -> Result<Vec<LogFile>, RelayError> {
        files(&self.path.join(history))
    }
}

pub(crate) fn files(dir: &Path) -> Result<Vec<LogFile>, RelayError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(RelayError::io("read", dir))? {
        let entry = entry.map_err(RelayError::io("read", dir))?;
        let Some(name) = entry.file_name().to_str().map(str::to_owned) else { continue };
        if name::parse(&name).is_none() {
            continue;
        }
        let data = entry.metadata().map_err(RelayError::io("read", &entry.path()))?;
        let modified = data.modified().map_err(RelayError::io("read", &entry.path()))?;
        found.push(LogFile { name, size: data.len(), modified });
    }
    found.sort_by_key(|file| file_number(&file.name));
    Ok(found)
}
