//! A log file with size-based rotation.
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    path::{Path, PathBuf},
};

/// The size at which a file is rotated, as in DM.
const MAX_FILE_BYTES: u64 = 512 << 20;
const MAX_ROTATED_FILES: u32 = 7;

/// Appends complete lines to a file. A full file is renamed to `FILE.1`, `FILE.1` to `FILE.2` and so on, and
/// the oldest file is dropped.
pub(crate) struct RotatingFile {
    path: PathBuf,
    file: File,
    bytes: u64,
    max_bytes: u64,
}

impl RotatingFile {
    /// Opens the log file for appending, and creates it and its directory if necessary.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }

        let file = append_to(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path: path.to_owned(), file, bytes, max_bytes: MAX_FILE_BYTES })
    }

    /// Returns whether `line` would take a non-empty file over the size limit.
    fn is_full(&self, line: &[u8]) -> bool {
        self.bytes > 0 && self.bytes + line.len() as u64 > self.max_bytes
    }

    fn rotate(&mut self) -> io::Result<()> {
        for number in (1..MAX_ROTATED_FILES).rev() {
            rename_if_exists(&self.rotated_path(number), &self.rotated_path(number + 1))?;
        }
        rename_if_exists(&self.path, &self.rotated_path(1))?;
        self.file = append_to(&self.path)?;
        Ok(())
    }

    fn rotated_path(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }
}

impl Write for RotatingFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.is_full(line) {
            // Another program may have truncated the file, as logrotate's `copytruncate` does.
            self.bytes = self.file.metadata().map_or(self.bytes, |file| file.len());
        }
        if self.is_full(line) {
            // If rotation fails, keep the current file and retry after another full file's worth of bytes.
            if let Err(error) = self.rotate() {
                eprintln!("cannot rotate the log file {}: {error}", self.path.display());
            }
            self.bytes = 0;
        }

        let written = self.file.write(line)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// Renames `from` to `to`. A missing file is not an error.
fn rename_if_exists(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path) -> RotatingFile {
        RotatingFile { max_bytes: 20, ..RotatingFile::open(path).unwrap() }
    }

    #[test]
    fn rotation_keeps_complete_lines_in_a_bounded_number_of_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("logs/dm-worker.log");
        for lines in [0..50, 50..100] {
            // After a restart, logging continues in the same file.
            let mut log = open(&path);
            lines.for_each(|n| log.write_all(format!("line {n:03}\n").as_bytes()).unwrap());
        }
        let read = |name: &str| fs::read_to_string(dir.path().join("logs").join(name)).unwrap();
        assert_eq!(read("dm-worker.log"), "line 098\nline 099\n");
        assert_eq!(read("dm-worker.log.1"), "line 096\nline 097\n");
        assert_eq!(read("dm-worker.log.7"), "line 084\nline 085\n");
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 8);
    }

    #[test]
    fn externally_truncated_file_is_not_rotated_early() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dm-worker.log");
        let mut log = open(&path);
        log.write_all(b"line 001\nline 002\n").unwrap();
        fs::write(&path, "").unwrap();
        log.write_all(b"line 003\nline 004\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "line 003\nline 004\n");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        log.write_all(b"line 005\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "line 005\n");
    }

    #[test]
    fn logging_survives_a_removed_file_and_a_failed_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dm-worker.log");
        let mut log = open(&path);
        log.write_all(b"longer than the limit of a file\n").unwrap();
        fs::remove_file(&path).unwrap();
        log.write_all(b"after somebody removed it\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "after somebody removed it\n");
        // Renaming a file onto a directory fails.
        fs::write(dir.path().join("dm-worker.log.6"), "old").unwrap();
        fs::create_dir(dir.path().join("dm-worker.log.7")).unwrap();
        log.write_all(b"in the same file\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "after somebody removed it\nin the same file\n");
    }
}
