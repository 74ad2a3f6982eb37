//! Recovers the end of the relay log after a shutdown or a crash.
use std::{fs::OpenOptions, path::Path};

use dm_binlog::{Decoder, FIRST_EVENT_POS, Flavor, GtidTracker, type_code};
use tracing::warn;

use crate::{
    artificial::is_filler, directory::list_binlog_files, durable::fsync_path, error::RelayError,
    file_reader::BinlogFileReader, verifier::EventVerifier,
};

/// The last stored event. After a reconnection, the source must send it again before anything is appended.
#[derive(Debug, Clone)]
pub(crate) struct Tail {
    pub file: String,
    /// The time at which the source created the file, in Unix seconds.
    pub created: u32,
    /// The offset at which the event starts.
    pub start: u64,
    /// The offset at which the event ends.
    pub end: u64,
    /// The result of [`dm_binlog::hash_event`].
    pub hash: u64,
}

/// Truncates the newest binlog file in `dir` after its last valid event, and returns that event and the GTIDs
/// up to it. Removes trailing files that have no event, and returns `None` if no file is left.
pub(crate) fn recover_tail(dir: &Path, flavor: Flavor) -> Result<Option<(Tail, GtidTracker)>, RelayError> {
    let mut files = list_binlog_files(dir)?;
    while let Some(file) = files.pop() {
        let path = dir.join(&file.name);
        let (tail, gtids) = scan_valid_events(&path, &file.name, flavor)?;
        let Some(tail) = tail else {
            warn!(file = %path.display(), "removing a relay log file that contains no events");
            std::fs::remove_file(&path).map_err(RelayError::io("remove", &path))?;
            continue;
        };

        if tail.end != file.size {
            warn!(file = %path.display(), size = file.size, whole = tail.end, "truncating the incomplete end of the relay log");
            let truncated = OpenOptions::new().write(true).open(&path).and_then(|f| f.set_len(tail.end));
            truncated.map_err(RelayError::io("truncate", &path))?;
        }

        // The previous process may not have flushed these events, and they are about to count as durable.
        fsync_path(&path)?;
        return Ok(Some((tail, gtids)));
    }
    Ok(None)
}

/// Reads a binlog file up to the first incomplete or corrupt event. Returns the last valid event and the
/// GTIDs up to it.
fn scan_valid_events(
    path: &Path,
    name: &str,
    flavor: Flavor,
) -> Result<(Option<Tail>, GtidTracker), RelayError> {
    let mut events = BinlogFileReader::open(path, FIRST_EVENT_POS)?;
    let mut decoder = Decoder::new(flavor);
    let mut gtids = GtidTracker::new(flavor);
    let mut tail: Option<Tail> = None;
    let end = events.file_size()?;

    let mut verifier = EventVerifier::default();
    // An error marks the end of the valid part of the file.
    while let Ok(Some(event)) = events.next_event(end)
        && let Ok((header, hash)) = verifier.push(&decoder, &event)
    {
        let Some(hash) = hash else { continue };
        let start = events.pos() - u64::from(header.event_size);

        let is_format = header.type_code == type_code::FORMAT_DESCRIPTION
            && decoder.observe_format_description(&event).is_some();
        // A file has exactly one format description, which is its first event.
        let created = match (&tail, is_format) {
            (None, true) => header.timestamp,
            (Some(tail), false) => tail.created,
            _ => break,
        };
        if is_filler(&header) {
            continue;
        }
        if header.end_position_low_bits(start) != Some(events.pos() as u32) {
            break;
        }

        gtids.observe(&mut decoder, &header, &event);
        tail = Some(Tail { file: name.to_owned(), created, start, end: events.pos(), hash });
    }
    Ok((tail, gtids))
}
