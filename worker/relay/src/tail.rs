//! The end of the last file: found again after whatever has ended the process.
use std::{fs::OpenOptions, path::Path};

use bytes::Bytes;
use dm_binlog::{Decoder, Event, Flavor};
use tracing::warn;

use crate::{
    durable::sync,
    error::RelayError,
    events::{Events, FIRST},
    folder::files,
    gtids::Gtids,
    made_up::is_filler,
};

/// The last event that is kept: the source has to show it again before anything is written behind it.
#[derive(Debug, Clone)]
pub(crate) struct Tail {
    pub file: String,
    /// When the source made the file.
    pub created: u32,
    /// Where the last event begins.
    pub last: u64,
    /// Where it ends.
    pub end: u64,
    pub event: Bytes,
}

/// Looks through the newest file and cuts off what is not whole. `None` where no file has a single event.
pub(crate) fn recover(dir: &Path, flavor: Flavor) -> Result<Option<(Tail, Gtids)>, RelayError> {
    let mut files = files(dir)?;
    while let Some(file) = files.pop() {
        let path = dir.join(&file.name);
        let (tail, gtids) = scan(&path, &file.name, flavor)?;
        let Some(tail) = tail else {
            warn!(file = %path.display(), "a relay log file without an event is removed");
            std::fs::remove_file(&path).map_err(RelayError::io("remove", &path))?;
            continue;
        };
        if tail.end != file.size {
            warn!(file = %path.display(), size = file.size, whole = tail.end, "the end of the relay log is not whole and is cut off");
            let cut = OpenOptions::new().write(true).open(&path).and_then(|f| f.set_len(tail.end));
            cut.map_err(RelayError::io("truncate", &path))?;
        }
        // What the process had written, and not flushed, counts from now on.
        sync(&path)?;
        return Ok(Some((tail, gtids)));
    }
    Ok(None)
}

fn scan(path: &Path, name: &str, flavor: Flavor) -> Result<(Option<Tail>, Gtids), RelayError> {
    let mut events = Events::open(path, FIRST)?;
    let mut decoder = Decoder::new(flavor);
    let mut gtids = Gtids::new(flavor);
    let mut tail: Option<Tail> = None;
    let end = events.len()?;
    loop {
        let begin = events.pos();
        // An error is the end of what is whole.
        let Ok(Some(event)) = events.next(end) else { break };
        let Ok(header) = decoder.verify(&event) else { break };
        let created = match (&tail, decoder.format(&event)) {
            (None, Some(Event::Format(_))) => header.timestamp,
            (Some(tail), None) => tail.created,
            _ => break,
        };
        if is_filler(&header) {
            continue;
        }
        if header.end_bits(begin) != Some(events.pos() as u32) {
            break;
        }
        gtids.see(&mut decoder, &header, &event);
        tail = Some(Tail { file: name.to_owned(), created, last: begin, end: events.pos(), event });
    }
    Ok((tail, gtids))
}
