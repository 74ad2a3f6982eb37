//! Kills a source, sometimes as if in the middle of a write to its binlog, which SIGKILL alone rarely hits.
use std::fs;

use anyhow::Result;
use dm_tests::{Database, Flavor};

const FIRST_EVENT_POS: usize = 4;
/// The offset of an event's size in its header.
const SIZE_OFFSET: usize = 9;
/// Less than the size of a file's first event.
const MAX_FRAGMENT_BYTES: usize = 60;

/// Kills the server, and may append the beginning of an event to its binlog. MySQL would remove that fragment itself.
pub(super) fn kill_source(source: &mut Database) -> Result<()> {
    source.kill9()?;
    if source.flavor() != Flavor::MariaDb {
        return Ok(());
    }
    let path = source.newest_binlog()?;
    let mut binlog = fs::read(&path)?;
    // The file's size serves as the random number, so that a seed's faults do not depend on the servers.
    let fragment_bytes = binlog.len() % (2 * MAX_FRAGMENT_BYTES);
    if fragment_bytes <= MAX_FRAGMENT_BYTES && ends_with_complete_event(&binlog) {
        binlog.extend_from_within(FIRST_EVENT_POS..FIRST_EVENT_POS + fragment_bytes);
        fs::write(&path, binlog)?;
    }
    Ok(())
}

fn ends_with_complete_event(binlog: &[u8]) -> bool {
    let mut pos = FIRST_EVENT_POS;
    while let Some(size) = binlog.get(pos + SIZE_OFFSET..).and_then(<[u8]>::first_chunk) {
        pos += u32::from_le_bytes(*size).max(1) as usize;
    }
    pos == binlog.len()
}
