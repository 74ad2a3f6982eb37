//! The directory of `cluster init`. Changes stay in memory until all of them are known to be valid.

use super::authority::CURRENT_CA;
use crate::files::{is_absent, read_file};
use dm_proto::error::{Code, Error, shell_word};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// A directory and its pending changes. Files are named by their relative paths.
pub(super) struct Directory {
    root: PathBuf,
    changes: BTreeMap<String, String>,
}

impl Directory {
    /// Prepares the directory of a new cluster. Fails unless it is empty or absent.
    pub(super) fn create(root: &Path) -> Result<Self, Error> {
        match fs::read_dir(root).map(Iterator::count) {
            Ok(1..) => {
                let error = Code::ClusterFiles
                    .error(format!("{} is not empty, and nothing is overwritten", root.display()));
                Err(error.with_workaround(
                    "For another cluster, set --dir. To extend this one, run `dmctl cluster add-host HOST`.",
                ))
            }
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(access_error(root, &error)),
            _ => Ok(Self::open(root)),
        }
    }

    pub(super) fn open(root: &Path) -> Self {
        Self { root: root.to_owned(), changes: BTreeMap::new() }
    }

    /// Returns the directory as it is on the disk, without the pending changes.
    pub(super) fn saved(&self) -> Self {
        Self::open(&self.root)
    }

    /// Returns the command line that runs `dmctl cluster ARGUMENTS` on this directory.
    pub(super) fn command(&self, arguments: &str) -> String {
        if self.root == Path::new("cluster") {
            return format!("dmctl cluster {arguments}");
        }
        format!("dmctl cluster {arguments} --dir {}", shell_word(&self.root.to_string_lossy()))
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.root.join(file)
    }

    pub(super) fn has(&self, file: &str) -> bool {
        self.changes.contains_key(file) || !is_absent(&self.path(file))
    }

    /// Returns the sorted names of the saved directories in `parent`.
    pub(super) fn list(&self, parent: &str) -> Result<Vec<String>, Error> {
        let path = self.path(parent);
        let entries: io::Result<Vec<_>> = fs::read_dir(&path).and_then(Iterator::collect);
        let entries = entries.map_err(|error| access_error(&path, &error))?;
        let directories = entries.iter().filter(|entry| entry.path().is_dir());
        let mut names: Vec<_> =
            directories.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        Ok(names)
    }

    pub(super) fn read(&self, file: &str) -> Result<String, Error> {
        if let Some(text) = self.changes.get(file) {
            return Ok(text.clone());
        }
        read_file(&self.path(file).to_string_lossy()).map_err(|failure| {
            Code::ClusterFiles.error(failure.text()).with_workaround(self.advice_for_unreadable(file))
        })
    }

    fn advice_for_unreadable(&self, file: &str) -> String {
        if !self.path("hosts").is_dir() {
            return "Set --dir to the directory with the cluster's files, including ca.key.".to_owned();
        }
        let restore = "Check the file's permissions, or restore it from your backup of the directory.";
        if file == CURRENT_CA.key {
            return format!(
                "{restore} If the key is lost, change the CA, starting with `{}`.",
                self.command("change-ca trust")
            );
        }
        restore.to_owned()
    }

    pub(super) fn write(&mut self, file: &str, text: String) {
        self.changes.insert(file.to_owned(), text);
    }

    /// Deletes a file from the disk at once, if it exists.
    pub(super) fn delete_file(&mut self, file: &str) -> Result<(), Error> {
        self.changes.remove(file);
        let path = self.path(file);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(access_error(&path, &error)),
            _ => Ok(()),
        }
    }

    /// Writes each changed file atomically, with access for its owner only.
    pub(super) fn save(&self) -> Result<(), Error> {
        // New files come last, so that an interrupted command does not find its host or user already present.
        let mut changes: Vec<_> = self.changes.iter().map(|(file, text)| (self.path(file), text)).collect();
        changes.sort_by_key(|(path, _)| !path.exists());
        for (path, text) in changes {
            replace_file(&path, text).map_err(|error| access_error(&path, &error))?;
        }
        Ok(())
    }
}

fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    let parent = path.parent().unwrap_or(Path::new("."));
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let mut file = NamedTempFile::new_in(parent)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    // The steps of a CA change rely on the order in which their files reach the disk.
    fs::File::open(parent)?.sync_all()
}

fn access_error(path: &Path, error: &io::Error) -> Error {
    let error = Code::ClusterFiles.error(format!("cannot access {}: {error}", path.display()));
    error.with_workaround("Check the path in --dir, its permissions and its free space.")
}
