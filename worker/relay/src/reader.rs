//! Reads the relay log while it is being written, and produces the stream that the source would send.
use std::{collections::VecDeque, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, ChecksumAlgorithm, Decoder, FIRST_EVENT_POS};
use dm_replication::StartAt;
use tokio::{sync::watch, time::timeout};

use crate::{
    artificial,
    error::RelayError,
    file_reader::BinlogFileReader,
    log::{RelayAvailability, RelayHead, RelayLog, run_blocking},
    name,
    verifier::EventVerifier,
};

/// The same interval that the worker requests from a source.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

impl RelayLog {
    /// Opens a reader of the binlog of `server`, starting at `at`. Returns `None` if the relay log cannot
    /// replace the source: it lacks the start position, is not streaming, or belongs to another server.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn open_reader(
        self: &Arc<Self>,
        server: &str,
        at: &StartAt,
    ) -> Result<Option<RelayReader>, RelayError> {
        let head = self.head();
        if head.availability != RelayAvailability::Streaming || head.server != server {
            return Ok(None);
        }

        let log = Arc::clone(self);
        let at = at.clone();
        run_blocking(move || {
            let position = match at {
                StartAt::Position(position) => Some(position),
                StartAt::Gtid(set) => log.start_file_for_gtids(&head, &set)?.map(BinlogPosition::first_event),
            };
            let Some(at) = position else { return Ok(None) };
            if !log.can_start_at(&head, &at)? {
                return Ok(None);
            }
            RelayReader::open(log, head, &at).map(Some)
        })
        .await
    }

    /// Returns whether `at` is the start or the end of a stored file, or the start of an event in it.
    fn can_start_at(&self, head: &RelayHead, at: &BinlogPosition) -> Result<bool, RelayError> {
        if !self.contains_position(head, at)? {
            return Ok(false);
        }
        if at.pos == FIRST_EVENT_POS || at.pos == self.durable_size(head, &at.file)? {
            return Ok(true);
        }

        match self.read_event(head, at) {
            Ok(event) => Ok(event.is_some()),
            // Leave it to the source to reject a position that is not an event boundary.
            Err(RelayError::Corrupt(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Opens a reader that continues after `event`, which the caller has just read directly from the source
    /// and which ends at `end`. Returns `None` unless the relay is streaming from `server` and has the
    /// identical event at that position, in a file smaller than 4 GiB.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub async fn open_reader_after(
        self: &Arc<Self>,
        server: &str,
        end: &BinlogPosition,
        event: Bytes,
    ) -> Result<Option<RelayReader>, RelayError> {
        let head = self.head();
        let ahead = head.end.file == end.file && head.end.pos < end.pos;
        if head.availability != RelayAvailability::Streaming || head.server != server || ahead {
            return Ok(None);
        }

        let log = Arc::clone(self);
        let end = end.clone();
        let begin = BinlogPosition::new(&end.file, end.pos.saturating_sub(event.len() as u64));
        run_blocking(move || match log.read_event(&head, &begin)? {
            // An event has only the lower 32 bits of its position, which are ambiguous in a larger file.
            Some(kept)
                if kept.matches(&event) && log.durable_size(&head, &end.file)? <= u64::from(u32::MAX) =>
            {
                RelayReader::open_without_preamble(log, head, &end).map(Some)
            }
            _ => Ok(None),
        })
        .await
    }
}

/// A stream of events from one relay subdirectory. It never continues into another subdirectory, because the
/// caller must verify the source fingerprint again first.
#[derive(Debug)]
pub struct RelayReader {
    log: Arc<RelayLog>,
    head: watch::Receiver<RelayHead>,
    subdir: String,
    dir: PathBuf,
    file: String,
    events: Option<BinlogFileReader>,
    /// Artificial events to return before the events of the file.
    preamble: VecDeque<Bytes>,
    /// Tracks the checksum algorithm of the current file.
    decoder: Decoder,
    /// Finds the events that the disk has changed, which the source may still have intact.
    verifier: EventVerifier,
    omissions: Omissions,
}

/// The parts of the binlog for which a reader has returned no events, with good reason.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Omissions {
    /// The size of the padding that replaces transactions which the source did not send to the relay log.
    pub padding_bytes: u64,
    /// Whether a file has ended at its recorded size.
    pub has_completed_file: bool,
}

impl RelayReader {
    /// Returns what the reader has stepped over since the last call, before the event that it has just returned.
    pub fn take_omissions(&mut self) -> Omissions {
        std::mem::take(&mut self.omissions)
    }

    /// Keeps all later readers out of one file of this subdirectory.
    pub fn mark_damaged(&self, file: &str) {
        self.log.mark_damaged(self.dir.join(file));
    }

    /// Opens a reader at `at`. Like a server, it starts with a ROTATE event and the file's format
    /// description.
    fn open(log: Arc<RelayLog>, head: RelayHead, at: &BinlogPosition) -> Result<Self, RelayError> {
        let mut reader = Self::open_without_preamble(log, head, at)?;
        reader.preamble.push_back(artificial::rotate_event(&at.file, at.pos));
        if at.pos > FIRST_EVENT_POS {
            let format = reader.read_format_description()?;
            reader.preamble.push_back(artificial::format_description_without_position(&format));
        }
        Ok(reader)
    }

    /// Opens a reader at `at` in a subdirectory that ends at `head`, and is no longer written.
    pub(crate) fn open_finished(
        log: Arc<RelayLog>,
        head: RelayHead,
        at: &BinlogPosition,
    ) -> Result<Self, RelayError> {
        let (_, fixed_head) = watch::channel(head.clone());
        Ok(Self { head: fixed_head, ..Self::open(log, head, at)? })
    }

    /// Opens a reader at `at` without the artificial events that start a new stream.
    fn open_without_preamble(
        log: Arc<RelayLog>,
        head: RelayHead,
        at: &BinlogPosition,
    ) -> Result<Self, RelayError> {
        let dir = log.dir.path().join(&head.subdir);
        let mut reader = Self {
            head: log.head.subscribe(),
            events: Some(BinlogFileReader::open(&dir.join(&at.file), at.pos)?),
            decoder: Decoder::new(log.flavor),
            verifier: EventVerifier::default(),
            preamble: VecDeque::new(),
            omissions: Omissions::default(),
            subdir: head.subdir,
            file: at.file.clone(),
            dir,
            log,
        };
        if at.pos > FIRST_EVENT_POS {
            reader.read_format_description()?;
        }
        Ok(reader)
    }

    /// Reads the format description event of the current file, and adopts its checksum algorithm.
    fn read_format_description(&mut self) -> Result<Bytes, RelayError> {
        let mut events = BinlogFileReader::open(&self.dir.join(&self.file), FIRST_EVENT_POS)?;
        let end = events.file_size()?;
        let format = events
            .next_event(end)?
            .ok_or(RelayError::Unavailable("a file has no format description event"))?;
        self.decoder.decode(&format).map_err(RelayError::corrupt_event(&self.file, FIRST_EVENT_POS))?;
        Ok(format)
    }

    /// Returns the next event or part, or a heartbeat after one idle second. This method is not cancel-safe: do not
    /// call it again after a cancelled call.
    ///
    /// # Errors
    /// Returns [`RelayError::Unavailable`] when the relay log can no longer replace the source.
    pub async fn next(&mut self) -> Result<Bytes, RelayError> {
        let event = self.read_next().await;
        if let Err(RelayError::Corrupt(_)) = &event {
            self.mark_damaged(&self.file);
        }
        event
    }

    async fn read_next(&mut self) -> Result<Bytes, RelayError> {
        loop {
            if let Some(event) = self.preamble.pop_front() {
                return Ok(event);
            }

            let head = self.head.borrow_and_update().clone();
            if head.subdir != self.subdir {
                return Err(RelayError::Unavailable("the source's binlog history has changed"));
            }

            let mut events = self
                .events
                .take()
                .ok_or(RelayError::Unavailable("an earlier read was cancelled or failed"))?;
            let start = events.pos();
            if let Some(event) = events.take_buffered()? {
                self.events = Some(events);
                let header = self.verifier.push_stored(&mut self.decoder, &event, &self.file, start)?;
                if artificial::is_filler(&header) {
                    self.omissions.padding_bytes += event.len() as u64;
                    continue;
                }
                return Ok(event);
            }

            // The buffer has no complete event, so read more of the file, but nothing that is not yet durable.
            let is_being_written = head.end.file == self.file;
            let durable_end = head.end.pos;
            let (has_read, events) = run_blocking(move || {
                let end = if is_being_written { durable_end } else { events.file_size()? };
                Ok((events.fill_buffer(end)?, events))
            })
            .await?;
            let pos = events.pos();
            self.events = Some(events);
            if has_read {
                continue;
            }

            // The reader is at the end of the file, or has caught up with the writer.
            if !is_being_written {
                self.open_next_file(&head, pos)?;
            } else if pos < durable_end {
                return Err(self.truncation_error(pos, durable_end));
            } else if self.head.borrow().availability == RelayAvailability::Inactive {
                return Err(RelayError::Unavailable("the relay is paused, is stopped or has failed"));
            } else if timeout(HEARTBEAT_INTERVAL, self.head.changed()).await.is_err() {
                let checksum = self.decoder.checksum().unwrap_or(ChecksumAlgorithm::None);
                return Ok(artificial::heartbeat_event(&self.file, pos, checksum));
            }
        }
    }

    /// Moves from the `end` of the current file to the start of the next one, and queues a ROTATE event.
    fn open_next_file(&mut self, head: &RelayHead, end: u64) -> Result<(), RelayError> {
        match self.log.final_size(head, &self.file)? {
            Some(size) if size != end => return Err(self.truncation_error(end, size)),
            size => self.omissions.has_completed_file = size.is_some(),
        }

        let next = name::next_file(&self.file).ok_or(RelayError::Unavailable("a file has no number"))?;
        if !self.log.is_intact(head, &next)? {
            return Err(RelayError::FileDamaged(next));
        }
        self.file = next;
        self.events = Some(BinlogFileReader::open(&self.dir.join(&self.file), FIRST_EVENT_POS)?);
        self.preamble.push_back(artificial::rotate_event(&self.file, FIRST_EVENT_POS));
        Ok(())
    }

    fn truncation_error(&self, end: u64, written: u64) -> RelayError {
        RelayError::Corrupt(format!(
            "the events of the relay log file {} end at {end} instead of {written}",
            self.file
        ))
    }
}
