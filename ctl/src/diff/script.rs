//! Writes the script of `--fix-sql`.

use super::{DiffClient, DiffReport};
use crate::failure::Failure;
use dm_proto::error::Code;
use std::io::{self, ErrorKind, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use tempfile::NamedTempFile;

/// A path that is known to be writable.
pub(crate) struct ScriptFile<'a>(&'a Path);

impl<'a> ScriptFile<'a> {
    /// Checks the path, so that a mistake does not surface after hours of comparing.
    pub(crate) fn check(path: &'a Path) -> Result<Self, Failure> {
        let script = Self(path);
        script.create_temporary().map_err(|error| script.write_error(&error))?;
        Ok(script)
    }

    /// Writes the scripts of all sources. The file appears only when it is complete, because a truncated
    /// statement could change the wrong rows.
    pub(crate) async fn write(&self, client: &mut DiffClient, report: &DiffReport) -> Result<(), Failure> {
        let failed = |error: io::Error| self.write_error(&error);
        let mut file = self.create_temporary().map_err(failed)?;
        for progress in &report.response.sources {
            let mut page = 0;
            let mut last_char = None;
            loop {
                let response = client.fetch_sql_page(report, &progress.source, page).await?;
                file.write_all(response.sql.as_bytes()).map_err(failed)?;
                last_char = response.sql.chars().next_back().or(last_char);
                page = response.next_page;
                if page == 0 {
                    break;
                }
            }

            // A final comment would otherwise hide the first statement of the next source.
            if last_char.is_some_and(|c| c != '\n') {
                file.write_all(b"\n").map_err(failed)?;
            }
        }

        file.as_file().sync_all().map_err(failed)?;
        file.persist(self.0).map(drop).map_err(|error| failed(error.error))
    }

    /// Creates a file in the same directory. Its mode is 0600, because the script contains row values.
    fn create_temporary(&self) -> io::Result<NamedTempFile> {
        let names_file = |name: &std::ffi::OsStr| self.0.as_os_str().as_bytes().ends_with(name.as_bytes());
        match self.0.symlink_metadata() {
            // Renaming would replace a link or a device such as /dev/stdout.
            Ok(existing) if !existing.is_file() => Err(io::Error::other("not a regular file")),
            Ok(existing) if existing.permissions().readonly() => Err(ErrorKind::PermissionDenied.into()),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ if !self.0.file_name().is_some_and(names_file) => Err(ErrorKind::IsADirectory.into()),
            _ => NamedTempFile::new_in(self.0.with_file_name(".")),
        }
    }

    fn write_error(&self, cause: &io::Error) -> Failure {
        let error = Code::DiffRejected.error(format!("cannot write {}", self.0.display())).with_cause(cause);
        error.with_workaround("Give --fix-sql a regular file in a writable directory with free space.").into()
    }
}
