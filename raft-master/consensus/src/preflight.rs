//! Looks for data of a later version before a start changes anything in the data directory.
//!
//! sled rewrites its files when it opens them, so the log is read from a copy.
use std::io;

use crate::{ConsensusConfig, Machine, StartError, data_dir::DataDir, disk, recover::replay};

/// The folder of the copy. It is in the data directory because the log holds passwords.
const SCRATCH: &str = "preflight";

/// Refuses a data directory that a later version has written to. `machine` is left as it was. Everything else that is wrong
/// is left to the start itself, which also refuses a later format when there was no space for the copy.
pub fn check<M: Machine>(config: &ConsensusConfig, machine: &mut M) -> Result<(), StartError> {
    #[cfg(feature = "simulation")]
    if config.memory_log.is_some() {
        return Ok(());
    }
    let dir = match DataDir::open_read_only(&config.data_dir) {
        Ok(dir) if dir.member().ready => dir,
        // New, unfinished, or not to be read.
        Ok(_) | Err(StartError::Io { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    let scratch = dir.path().join(SCRATCH);
    let io = |error: io::Error| StartError::io(format!("removing {}", scratch.display()), error);
    // A start that was killed has left it.
    disk::remove_dir(&scratch).map_err(io)?;
    let initial = machine.snapshot();
    let replayed = replay(&dir, &scratch, machine);
    disk::remove_dir(&scratch).map_err(io)?;
    match replayed {
        Ok(_) => {}
        Err(error @ StartError::Refused(_)) => return Err(error),
        Err(error) => tracing::warn!(%error, "the log's format is not checked before the log is opened"),
    }
    machine.restore(&initial).map_err(|error| StartError::Engine(error.to_string()))
}
