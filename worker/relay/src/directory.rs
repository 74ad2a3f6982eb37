//! The relay directory of one source, in DM's layout: `server-uuid.index`, and a subdirectory for each
//! continuous binlog history.
use std::{
    fs::{self, DirBuilder, File, TryLockError},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use dm_binlog::file_number;
use parking_lot::Mutex;

use crate::{durable::write_atomically, error::RelayError, meta::check_format, name};

const INDEX_FILE: &str = "server-uuid.index";
const LOCK_FILE: &str = "relay.lock";

/// The relay directory of one source, locked for the exclusive use of this process.
#[derive(Debug)]
pub(crate) struct RelayDir {
    path: PathBuf,
    /// Serialises updates of the index file.
    index: Mutex<()>,
    _lock: File,
}

/// A binlog file in the relay directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LogFile {
    pub name: String,
    pub size: u64,
    pub modified: SystemTime,
}

impl RelayDir {
    /// Creates the relay directory if necessary and locks it. Fails if it is in use or has a newer format.
    pub(crate) fn open(path: &Path) -> Result<Self, RelayError> {
        // Only the owner gets access, because the files contain the source's rows.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(RelayError::io("create", path))?;
        // Check the format before anything is written, purged or removed.
        check_format(path)?;

        let file = path.join(LOCK_FILE);
        let lock = File::create(&file).map_err(RelayError::io("create", &file))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), index: Mutex::new(()), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(RelayError::InUse(path.to_owned())),
            Err(TryLockError::Error(cause)) => Err(RelayError::io("lock", &file)(cause)),
        }
    }

    /// Returns whether `path` has ever been used as a relay directory.
    pub(crate) fn is_relay_dir(path: &Path) -> bool {
        path.join(LOCK_FILE).is_file()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the subdirectories that are listed in the index file and exist on disk, oldest first.
    pub(crate) fn list_subdirs(&self) -> Result<Vec<String>, RelayError> {
        let path = self.path.join(INDEX_FILE);
        let text = match fs::read_to_string(&path) {
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            read => read.map_err(RelayError::io("read", &path))?,
        };
        let exists = |name: &&str| name::parse(name).is_some() && self.path.join(name).is_dir();
        Ok(text.lines().map(str::trim).filter(exists).map(str::to_owned).collect())
    }

    /// Creates the next numbered subdirectory for the binlog of `server`, adds it to the index file and
    /// returns its name.
    pub(crate) fn create_subdir(&self, server: &str) -> Result<String, RelayError> {
        let _guard = self.index.lock();
        let mut subdirs = self.list_subdirs()?;
        let number = subdirs.last().map_or(0, |last| file_number(last)) + 1;
        let name = name::subdir_name(server, number);

        let dir = self.path.join(&name);
        if dir.exists() {
            // An earlier attempt created the directory but did not write the index.
            fs::remove_dir_all(&dir).map_err(RelayError::io("remove", &dir))?;
        }
        fs::create_dir(&dir).map_err(RelayError::io("create", &dir))?;

        subdirs.push(name.clone());
        self.write_index(&subdirs)?;
        Ok(name)
    }

    /// Removes a subdirectory from the index file, and then deletes it with its contents.
    pub(crate) fn remove_subdir(&self, subdir: &str) -> Result<(), RelayError> {
        let _guard = self.index.lock();
        let mut subdirs = self.list_subdirs()?;
        subdirs.retain(|h| h != subdir);
        self.write_index(&subdirs)?;
        let dir = self.path.join(subdir);
        fs::remove_dir_all(&dir).map_err(RelayError::io("remove", &dir))
    }

    /// Atomically rewrites `server-uuid.index` with the given subdirectory names.
    fn write_index(&self, subdirs: &[String]) -> Result<(), RelayError> {
        let text: String = subdirs.iter().map(|h| format!("{h}\n")).collect();
        write_atomically(&self.path.join(INDEX_FILE), &text)
    }

    /// Returns the binlog files of a subdirectory, oldest first.
    pub(crate) fn list_files(&self, subdir: &str) -> Result<Vec<LogFile>, RelayError> {
        list_binlog_files(&self.path.join(subdir))
    }
}

/// Returns the binlog files in `dir`, ordered by sequence number.
pub(crate) fn list_binlog_files(dir: &Path) -> Result<Vec<LogFile>, RelayError> {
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
