//! The format of a dump. The first is mydumper's, and has no number; a later one names itself in `metadata`.
use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use dm_proto::error::Code;
use tokio::fs;

use crate::{
    context::SubtaskContext,
    failure::{Failure, Next},
};

/// The file that is written last.
pub const METADATA: &str = "metadata";
const FORMAT: u64 = 1;
/// Begins the line that has the number.
const LINE: &str = "raft-dm format:";

/// Refuses a dump of a later format: it is neither loaded nor replaced.
pub async fn check_format(folder: &Path) -> Result<(), Failure> {
    let path = folder.join(METADATA);
    let bytes = match fs::read(&path).await {
        Ok(bytes) => bytes,
        Err(e) if matches!(e.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(()),
        Err(e) => {
            let message = format!("fail to read {}", path.display());
            return Err(Failure::new(Code::DumpFailed, message).cause(e).next(Next::Person));
        }
    };
    let text = String::from_utf8_lossy(&bytes);
    match text.lines().find_map(|line| line.strip_prefix(LINE)?.trim().parse::<u64>().ok()) {
        Some(found) if found > FORMAT => {
            let message =
                format!("the dump in {} was written by a later version: run that one", folder.display());
            Err(Failure::new(Code::LaterFormat, message)
                .cause(format!("it has format {found}, and this dm-worker reads up to {FORMAT}")))
        }
        _ => Ok(()),
    }
}

/// `dir` as it is written; where a task has several sources `<dir>.<source>`, since one worker may have them all.
pub fn folder_of(context: &SubtaskContext) -> PathBuf {
    folder(context, "")
}

/// The folder as earlier versions named it, with the task's name: files may lie there.
pub fn former_folder_of(context: &SubtaskContext) -> PathBuf {
    folder(context, &format!(".{}", file_name(&context.task)))
}

fn folder(context: &SubtaskContext, task: &str) -> PathBuf {
    let path = format!("{}{task}", context.subtask.loader.dir.trim_end_matches('/'));
    let source = file_name(&context.source_id);
    PathBuf::from(if context.others.is_empty() { path } else { format!("{path}.{source}") })
}

/// A database's or table's name in a file name: what would end it, or means something to a file system, as `%XX`.
pub fn file_name(name: &str) -> String {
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

/// A name as dumpling and this program write it: bytes that mean something in file names are `%XX`.
pub fn decoded(name: &str) -> String {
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
    fn a_name_cannot_leave_the_folder() {
        assert_eq!(file_name("../a.b%"), "%2E%2E%2Fa%2Eb%25");
        assert_eq!(file_name("größe_1"), "größe_1");
    }
}
