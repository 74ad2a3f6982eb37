//! Checks for data written by a later version before start-up modifies the data directory.
//!
//! sled rewrites its files when it opens them, so the log is read from a copy.
use std::io;

use crate::{ConsensusConfig, Machine, StartError, data_dir::DataDir, disk, recover::replay};

/// The directory for the copy. It is inside the data directory because the log contains passwords.
const SCRATCH_DIR: &str = "preflight";

/// Rejects a data directory that a later version has written to, and leaves `machine` unchanged. Other
/// problems are left to the normal start-up, which also rejects a later format if there was no space to copy
/// the log for this check.
pub(crate) fn check_stored_formats<M: Machine>(
    config: &ConsensusConfig,
    machine: &mut M,
) -> Result<(), StartError> {
    #[cfg(feature = "simulation")]
    if config.memory_log.is_some() {
        return Ok(());
    }
    let dir = match DataDir::open_read_only(&config.data_dir) {
        Ok(dir) if dir.member().ready => dir,
        // The directory is new, unfinished or unreadable.
        Ok(_) | Err(StartError::Io { .. }) => return Ok(()),
        Err(error) => return Err(error),
    };

    let scratch = dir.path().join(SCRATCH_DIR);
    let io = |error: io::Error| StartError::io(format!("cannot remove {}", scratch.display()), error);
    // A process that was killed during start-up may have left a copy behind.
    disk::remove_dir(&scratch).map_err(io)?;

    let initial = machine.snapshot();
    let replayed = replay(&dir, &scratch, machine);
    disk::remove_dir(&scratch).map_err(io)?;

    match replayed {
        Ok(_) => {}
        Err(error @ StartError::Refused(_)) => return Err(error),
        Err(error) => tracing::warn!(%error, "cannot check the format of the Raft log before opening it"),
    }
    machine.restore(&initial).map_err(|error| StartError::Engine(error.to_string()))
}
