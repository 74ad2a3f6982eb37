//! The location, file names and format version of a dump directory.
//!
//! The first format is mydumper's, which has no version number. A later format states its number in
//! `metadata`.
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use dm_proto::error::Code;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::failure::{Failure, RetryPolicy};
use tokio::fs;

/// The name of the file that a dump writes last.
pub(crate) const METADATA_FILE: &str = "metadata";
const SUPPORTED_FORMAT: u64 = 1;
/// The prefix of the `metadata` line that contains the format version.
const FORMAT_LINE_PREFIX: &str = "raft-dm format:";

/// Fails if the directory contains a dump in a newer format. Such a dump is neither loaded nor replaced.
pub(crate) async fn check_dump_format(directory: &Path) -> Result<(), Failure> {
    let path = directory.join(METADATA_FILE);
    let bytes = match fs::read(&path).await {
        Ok(bytes) => bytes,
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
        Err(e) => {
            let message = format!("cannot read dump file {}", path.display());
            return Err(Failure::new(Code::DumpFailed, message)
                .workaround("Make the file readable for dm-worker, then run `resume-task`.")
                .cause(e)
                .retry_policy(RetryPolicy::Manual));
        }
    };

    let text = String::from_utf8_lossy(&bytes);
    let format =
        text.lines().find_map(|line| line.strip_prefix(FORMAT_LINE_PREFIX)?.trim().parse::<u64>().ok());
    match format {
        Some(found) if found > SUPPORTED_FORMAT => {
            let message =
                format!("the dump in {} was written by a later version: run that one", directory.display());
            Err(Failure::new(Code::LaterFormat, message).cause(format!(
                "the dump has format {found}, but this dm-worker supports formats up to {SUPPORTED_FORMAT}"
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the subtask's dump directory: the configured `dir`, or `<dir>.<source>` if the task has several
/// sources, because one worker may serve all of them.
pub(crate) fn dump_directory(context: &SubtaskContext) -> PathBuf {
    directory_with_suffix(context, "")
}

/// Returns the dump directory that earlier releases used, whose name includes the task name.
pub(crate) fn legacy_dump_directory(context: &SubtaskContext) -> PathBuf {
    directory_with_suffix(context, &format!(".{}", escape_file_name(&context.task)))
}

/// Builds the path `<dir><suffix>`, followed by `.<source>` if the task has several sources.
fn directory_with_suffix(context: &SubtaskContext, suffix: &str) -> PathBuf {
    let path = format!("{}{suffix}", context.subtask.loader.dir.trim_end_matches('/'));
    let source = escape_file_name(&context.source_id);
    PathBuf::from(if context.other_subtasks.is_empty() { path } else { format!("{path}.{source}") })
}

/// Escapes a database or table name for use in a file name. Dots and characters that are special to a file
/// system become `%XX`.
pub(crate) fn escape_file_name(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    for c in name.chars() {
        if c.is_control() || "%./\\:*?\"<>|".contains(c) {
            out.push_str(&format!("%{:02X}", u32::from(c)));
        } else {
            out.push(c);
        }
    }
    out
}

/// Decodes the `%XX` escapes that dumpling and this program use in file names.
pub(crate) fn unescape_file_name(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(at) = rest.find('%') {
        out.push_str(&rest[..at]);
        let code = rest.get(at + 1..at + 3).and_then(|hex| u8::from_str_radix(hex, 16).ok());
        match code.filter(u8::is_ascii) {
            Some(byte) => {
                out.push(char::from(byte));
                rest = &rest[at + 3..];
            }
            None => {
                out.push('%');
                rest = &rest[at + 1..];
            }
        }
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escaped_name_cannot_leave_the_directory() {
        assert_eq!(escape_file_name("../a.b%"), "%2E%2E%2Fa%2Eb%25");
        assert_eq!(escape_file_name("größe_1"), "größe_1");
    }
}
