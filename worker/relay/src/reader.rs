//! Reads the relay log while it is being written, and produces the stream that the source would send.
use std::{collections::VecDeque, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, ChecksumAlgorithm, Decoder, EventHeader};
use dm_replication::StartAt;
use tokio::{sync::watch, time::timeout};

use crate::{
    error::RelayError,
    events::{Events, FIRST},
    log::{Flow, Head, RelayLog, blocking},
    made_up, name,
};

/// The same interval that the worker requests from a source.
const HEARTBEAT: Duration = Duration::from_secs(1);

impl RelayLog {
    /// Opens a reader of the binlog of `server`, starting at `at`. Returns `None` if the relay log cannot
    /// replace the source: it lacks the start position, is not streaming, or belongs to another server.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn read(self: &Arc<Self>, server: &str, at: &StartAt) -> Result<Option<Reader>, RelayError> {
        let head = self.head();
        if head.flow != Flow::On || head.server != server {
            return Ok(None);
        }
        let (log, at) = (Arc::clone(self), at.clone());
        blocking(move || {
            let position = match at {
                StartAt::Position(position) => Some(position),
                StartAt::Gtid(set) => {
                    log.file_before(&head, &set)?.map(|file| BinlogPosition::new(file, FIRST))
                }
            };
            let Some(at) = position else { return Ok(None) };
            // Leave it to the source to reject a position that is not an event boundary.
            let is_event_start = || match log.event(&head, &at) {
                Err(RelayError::Damaged(_)) => Ok(false),
                event => event.map(|event| event.is_some()),
            };
            let stored = log.has(&head, &at)?
                && (at.pos == FIRST || at.pos == log.end_of(&head, &at.file)? || is_event_start()?);
            if !stored {
                return Ok(None);
            }
            Reader::open(log, head, &at).map(Some)
        })
        .await
    }

    /// Opens a reader that continues after `event`, which the caller has just read directly from the source
    /// and which ends at `end`. Returns `None` unless the relay log has the identical event at that position.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn take_over(
        self: &Arc<Self>,
        server: &str,
        end: &BinlogPosition,
        event: Bytes,
    ) -> Result<Option<Reader>, RelayError> {
        let head = self.head();
        let ahead = head.end.file == end.file && head.end.pos < end.pos;
        if head.flow != Flow::On || head.server != server || ahead {
            return Ok(None);
        }
        let (log, end) = (Arc::clone(self), end.clone());
        let begin = BinlogPosition::new(&end.file, end.pos.saturating_sub(event.len() as u64));
        blocking(move || match log.event(&head, &begin)? {
            // An event has only the lower 32 bits of its position, which are ambiguous in a larger file.
            Some(kept) if kept.event == event && log.end_of(&head, &end.file)? <= u64::from(u32::MAX) => {
                Reader::go_on(log, head, &end).map(Some)
            }
            _ => Ok(None),
        })
        .await
    }
}

/// A stream of events from one relay subdirectory. It never continues into another subdirectory, because the
/// caller must verify the source fingerprint again first.
#[derive(Debug)]
pub struct Reader {
    log: Arc<RelayLog>,
    head: watch::Receiver<Head>,
    history: String,
    dir: PathBuf,
    file: String,
    events: Option<Events>,
    /// Artificial events to return before the events of the file.
    first: VecDeque<Bytes>,
    /// Tracks the checksum algorithm of the current file.
    decoder: Decoder,
}

impl Reader {
    /// Opens a reader at `at`. Like a server, it starts with a ROTATE event and the file's format
    /// description.
    fn open(log: Arc<RelayLog>, head: Head, at: &BinlogPosition) -> Result<Self, RelayError> {
        let mut reader = Self::go_on(log, head, at)?;
        reader.first.push_back(made_up::rotate(&at.file, at.pos));
        if at.pos > FIRST {
            let format = reader.format()?;
            reader.first.push_back(made_up::format_again(&format));
        }
        Ok(reader)
    }

    /// Opens a reader at `at` without the artificial events that start a new stream.
    fn go_on(log: Arc<RelayLog>, head: Head, at: &BinlogPosition) -> Result<Self, RelayError> {
        let dir = log.folder.path().join(&head.history);
        let mut reader = Self {
            head: log.head.subscribe(),
            events: Some(Events::open(&dir.join(&at.file), at.pos)?),
            decoder: Decoder::new(log.flavor),
            first: VecDeque::new(),
            history: head.history,
            file: at.file.clone(),
            dir,
            log,
        };
        if at.pos > FIRST {
            reader.format()?;
        }
        Ok(reader)
    }

    /// Reads the format description event of the current file, and adopts its checksum algorithm.
    fn format(&mut self) -> Result<Bytes, RelayError> {
        let mut events = Events::open(&self.dir.join(&self.file), FIRST)?;
        let end = events.len()?;
        let format = events.next(end)?.ok_or(RelayError::Ended("a file has no format description event"))?;
        self.decoder.decode(&format).map_err(RelayError::event(&self.file, FIRST))?;
        Ok(format)
    }

    /// Returns the next event, or a heartbeat after one idle second. This method is not cancel-safe: do not
    /// call it again after a cancelled call.
    ///
    /// # Errors
    /// Returns [`RelayError::Unavailable`] when the relay log can no longer replace the source.
    pub async fn next(&mut self) -> Result<Bytes, RelayError> {
        loop {
            if let Some(event) = self.first.pop_front() {
                return Ok(event);
            }
            let head = self.head.borrow_and_update().clone();
            if head.history != self.history {
                return Err(RelayError::Ended("the source's binlog history has changed"));
            }
            let mut events =
                self.events.take().ok_or(RelayError::Ended("an earlier read was cancelled or failed"))?;
            if let Some(event) = events.take()? {
                self.events = Some(events);
                let header = EventHeader::parse(&event).map_err(RelayError::event(&self.file, FIRST))?;
                if made_up::is_filler(&header) {
                    continue;
                }
                self.decoder.format(&event);
                return Ok(event);
            }
            let writing = head.end.file == self.file;
            let (read, back) = blocking(move || {
                let end = if writing { head.end.pos } else { events.len()? };
                Ok((events.read(end)?, events))
            })
            .await?;
            let pos = back.pos();
            self.events = Some(back);
            if read {
                continue;
            }
            if !writing {
                self.next_file()?;
            } else if self.head.borrow().flow == Flow::Off {
                return Err(RelayError::Ended("the relay is paused, is stopped or has failed"));
            } else if timeout(HEARTBEAT, self.head.changed()).await.is_err() {
                let checksum = self.decoder.checksum().unwrap_or(ChecksumAlgorithm::None);
                return Ok(made_up::heartbeat(&self.file, pos, checksum));
            }
        }
    }

    /// Moves to the start of the next binlog file and queues a ROTATE event. Fails if that file was purged.
    fn next_file(&mut self) -> Result<(), RelayError> {
        let files = self.log.folder.files(&self.history)?;
        let next = files.into_iter().find(|f| name::follows(&self.file, &f.name));
        self.file = next.ok_or(RelayError::Ended("the next file was purged"))?.name;
        self.events = Some(Events::open(&self.dir.join(&self.file), FIRST)?);
        self.first.push_back(made_up::rotate(&self.file, FIRST));
        Ok(())
    }
}
