//! Chooses the name of a report's file, and writes it.

use crate::args::ReportFormat;
use chrono::DateTime;
use dm_proto::error::{Code, Error};
use dm_proto::pb::TaskReport;
use std::fs::Permissions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Leaves room for the rest of the name within the 255 bytes of a file name.
const MAX_TASK_CHARS: usize = 50;
const MAX_NUMBERED_FILES: u32 = 10_000;

/// What happens if the file exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Refuse,
    Overwrite,
    /// The new file gets a number, as in `report-2.html`.
    KeepBoth,
}

/// Returns a name such as `shop-report-20270108-154321.html`.
pub(crate) fn default_name(report: &TaskReport, format: ReportFormat) -> String {
    let safe = |c: char| if c.is_alphanumeric() { c } else { '_' };
    let task: String = report.task.chars().take(MAX_TASK_CHARS).map(safe).collect();
    let time = DateTime::from_timestamp_millis(report.created_at_ms.cast_signed()).unwrap_or_default();
    let extension = match format {
        ReportFormat::Html => "html",
        ReportFormat::Markdown => "md",
    };
    format!("{task}-report-{}.{extension}", time.format("%Y%m%d-%H%M%S"))
}

/// Returns the current directory, or the parent of `data_dir` if the current directory is inside that.
pub(super) fn directory_outside(data_dir: Option<&Path>) -> Result<PathBuf, Error> {
    let current = std::env::current_dir().map_err(|cause| write_error(Path::new("."), &cause))?;
    let data_dir =
        data_dir.and_then(|path| path.canonicalize().ok()).filter(|path| current.starts_with(path));
    Ok(data_dir.as_deref().and_then(Path::parent).map_or(current, Path::to_owned))
}

/// Writes `text` to `path`, and returns the path that the file has got. A failure leaves no incomplete file.
pub(crate) fn write_report(path: &Path, text: &str, existing: Existing) -> Result<PathBuf, Error> {
    write_atomically(path, text, existing).map_err(|cause| write_error(path, &cause))
}

fn write_atomically(path: &Path, text: &str, existing: Existing) -> io::Result<PathBuf> {
    // The rename would replace a device or a link such as /dev/stdout.
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("the path exists and is not a regular file"));
    }

    let path = std::path::absolute(path)?;
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(path.parent().unwrap_or(&path))
        // The library's message names the temporary file, which the user does not know.
        .map_err(|error| io::Error::from(error.kind()))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;

    if existing == Existing::Overwrite {
        file.persist(&path)?;
        return Ok(path);
    }
    for number in 1..=MAX_NUMBERED_FILES {
        let candidate = numbered(&path, number);
        match file.persist_noclobber(&candidate) {
            Ok(_) => return Ok(candidate),
            Err(failed)
                if failed.error.kind() == ErrorKind::AlreadyExists && existing == Existing::KeepBoth =>
            {
                file = failed.file;
            }
            Err(failed) => return Err(failed.error),
        }
    }
    Err(ErrorKind::AlreadyExists.into())
}

fn numbered(path: &Path, number: u32) -> PathBuf {
    if number == 1 {
        return path.to_owned();
    }
    let mut name = path.file_stem().unwrap_or_default().to_owned();
    name.push(format!("-{number}"));
    path.with_file_name(name).with_added_extension(path.extension().unwrap_or_default())
}

fn write_error(path: &Path, cause: &io::Error) -> Error {
    let advice = match cause.kind() {
        ErrorKind::AlreadyExists => "Choose another --file, or add --overwrite.",
        _ => "Choose a file in a writable directory.",
    };
    let message = format!("cannot write the report to {}", path.display());
    Code::InvalidOperation.error(message).with_cause(cause).with_workaround(advice)
}
