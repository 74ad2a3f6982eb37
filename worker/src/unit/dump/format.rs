//! The format of a dump. The first is mydumper's, and has no number; a later one names itself in `metadata`.
use std::{io::ErrorKind, path::Path};

use dm_proto::error::Code;
use tokio::fs;

use crate::failure::{Failure, Next};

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
