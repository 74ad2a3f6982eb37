//! Reads the log while it is written, as a source would send it.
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

/// As often as we ask a source for it.
const HEARTBEAT: Duration = Duration::from_secs(1);

impl RelayLog {
    /// Reads from there on what this server has sent; `None` where the log can't stand for the server: it is not whole from
    /// there on, or does not grow, or is another server's.
    ///
    /// # Errors
    /// The disk's.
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
            // A position that is not between events is for the source to refuse.
            let begins = || match log.event(&head, &at) {
                Err(RelayError::Damaged(_)) => Ok(false),
                event => event.map(|event| event.is_some()),
            };
            let there = log.has(&head, &at)?
                && (at.pos == FIRST || at.pos == log.end_of(&head, &at.file)? || begins()?);
            if !there {
                return Ok(None);
            }
            Reader::open(log, head, &at).map(Some)
        })
        .await
    }

    /// Reads what comes after this event, which a reader of the source has just had and which ends there; `None` where the log does
    /// not hold that very event.
    ///
    /// # Errors
    /// The disk's.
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
            // Events tell the lower bits of their positions only.
            Some(kept) if kept.event == event && log.end_of(&head, &end.file)? <= u64::from(u32::MAX) => {
                Reader::go_on(log, head, &end).map(Some)
            }
            _ => Ok(None),
        })
        .await
    }
}

/// A stream of events out of one history. It never goes on in another: whoever reads has to prove the source again then.
#[derive(Debug)]
pub struct Reader {
    log: Arc<RelayLog>,
    head: watch::Receiver<Head>,
    history: String,
    dir: PathBuf,
    file: String,
    events: Option<Events>,
    /// What stands before the file's own events.
    first: VecDeque<Bytes>,
    /// Knows how the file's events are protected.
    decoder: Decoder,
}

impl Reader {
    fn open(log: Arc<RelayLog>, head: Head, at: &BinlogPosition) -> Result<Self, RelayError> {
        let mut reader = Self::go_on(log, head, at)?;
        reader.first.push_back(made_up::rotate(&at.file, at.pos));
        if at.pos > FIRST {
            let format = reader.format()?;
            reader.first.push_back(made_up::format_again(&format));
        }
        Ok(reader)
    }

    /// The same without the events that begin a stream.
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

    fn format(&mut self) -> Result<Bytes, RelayError> {
        let mut events = Events::open(&self.dir.join(&self.file), FIRST)?;
        let end = events.len()?;
        let format = events.next(end)?.ok_or(RelayError::Ended("a file has no format description"))?;
        self.decoder.decode(&format).map_err(RelayError::event(&self.file, FIRST))?;
        Ok(format)
    }

    /// The next event; a heartbeat where nothing comes for a second. Not to be called again once a call was cancelled.
    ///
    /// # Errors
    /// `Ended` when the log can't stand for the source any more.
    pub async fn next(&mut self) -> Result<Bytes, RelayError> {
        loop {
            if let Some(event) = self.first.pop_front() {
                return Ok(event);
            }
            let head = self.head.borrow_and_update().clone();
            if head.history != self.history {
                return Err(RelayError::Ended("the source goes on with another history"));
            }
            let mut events = self.events.take().ok_or(RelayError::Ended("a read was given up"))?;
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
                return Err(RelayError::Ended("it is paused, stopped or broken"));
            } else if timeout(HEARTBEAT, self.head.changed()).await.is_err() {
                let checksum = self.decoder.checksum().unwrap_or(ChecksumAlgorithm::None);
                return Ok(made_up::heartbeat(&self.file, pos, checksum));
            }
        }
    }

    fn next_file(&mut self) -> Result<(), RelayError> {
        let files = self.log.folder.files(&self.history)?;
        let next = files.into_iter().find(|f| name::follows(&self.file, &f.name));
        self.file = next.ok_or(RelayError::Ended("the next file was purged"))?.name;
        self.events = Some(Events::open(&self.dir.join(&self.file), FIRST)?);
        self.first.push_back(made_up::rotate(&self.file, FIRST));
        Ok(())
    }
}
