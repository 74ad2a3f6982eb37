//! The state of one source's relay log, shared by the writer, the readers and purging.
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use dm_binlog::{
    BinlogPosition, ChecksumAlgorithm, Decoder, Event, EventHasher, EventHeader, FIRST_EVENT_POS, Flavor,
    GtidSet, hash_event,
};
use dm_replication::StartAt;
use tokio::sync::watch;
use tracing::Span;

use crate::{directory::RelayDir, error::RelayError, file_reader::BinlogFileReader, meta::RelayMeta};

/// Whether the relay log can serve readers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RelayAvailability {
    /// The relay is paused, stopped or has failed. Readers must switch to the source.
    #[default]
    Inactive,
    /// The source is unreachable. Existing readers continue with the stored events, but no new reader is
    /// opened.
    SourceUnreachable,
    /// The source's binlog is verified to continue the relay log, and new events arrive as the source writes
    /// them.
    Streaming,
}

/// The durable end of the relay log. Readers see nothing beyond it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RelayHead {
    /// The current subdirectory, or an empty string if there is none.
    pub subdir: String,
    /// The identity of the server whose binlog is in the current subdirectory.
    pub server: String,
    /// The durable end of the file that is being written.
    pub end: BinlogPosition,
    pub availability: RelayAvailability,
}

/// An event from the relay log, with the properties of its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEvent {
    /// The time at which the source created the file, in Unix seconds.
    pub created: u32,
    /// The offset at which the event ends.
    pub end: u64,
    /// The result of [`hash_event`].
    pub hash: u64,
    checksum: Option<ChecksumAlgorithm>,
}

impl StoredEvent {
    pub(crate) fn matches(&self, event: &[u8]) -> bool {
        EventHeader::parse(event).is_ok_and(|header| hash_event(&header, event, self.checksum) == self.hash)
    }
}

/// One source's relay log.
#[derive(Debug)]
pub struct RelayLog {
    pub(crate) dir: RelayDir,
    pub(crate) head: watch::Sender<RelayHead>,
    pub(crate) flavor: Flavor,
    /// The paths of the files in which a reader has found an error.
    damaged: parking_lot::Mutex<BTreeSet<PathBuf>>,
}

impl RelayLog {
    /// Opens or creates the relay log in the directory `path`. It cannot be read until a
    /// [`crate::RelayWriter`] has verified that it matches the source's binlog.
    ///
    /// # Errors
    /// Fails on an I/O error, if another process uses the directory, or if a newer release wrote it.
    pub fn open(path: &Path, flavor: Flavor) -> Result<Arc<Self>, RelayError> {
        let dir = RelayDir::open(path)?;
        Ok(Arc::new(Self {
            dir,
            head: watch::Sender::new(RelayHead::default()),
            flavor,
            damaged: parking_lot::Mutex::default(),
        }))
    }

    /// Returns the relay directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the flavor of the source.
    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// Returns the durable end of the relay log and its availability.
    pub fn head(&self) -> RelayHead {
        self.head.borrow().clone()
    }

    /// Sets whether the relay log can serve readers, and wakes the readers if the value has changed.
    pub fn set_availability(&self, availability: RelayAvailability) {
        self.head.send_if_modified(|head| {
            let has_changed = head.availability != availability;
            head.availability = availability;
            has_changed
        });
    }

    /// Returns the event that starts at position `at` in the binlog of `server`. Returns `None` if the event
    /// is not stored or the relay is not streaming from that server.
    ///
    /// # Errors
    /// Fails on an I/O error or a corrupt file.
    pub async fn event_at(
        self: &Arc<Self>,
        server: &str,
        at: &BinlogPosition,
    ) -> Result<Option<StoredEvent>, RelayError> {
        let head = self.head();
        if head.availability != RelayAvailability::Streaming || head.server != server {
            return Ok(None);
        }

        let log = Arc::clone(self);
        let at = at.clone();
        run_blocking(move || log.read_event(&head, &at)).await
    }

    /// Reads the event at position `at` of the current subdirectory, with blocking I/O. Returns `None` unless
    /// an event starts there and records its own end position.
    pub(crate) fn read_event(
        &self,
        head: &RelayHead,
        at: &BinlogPosition,
    ) -> Result<Option<StoredEvent>, RelayError> {
        if at.pos < FIRST_EVENT_POS || !self.contains_position(head, at)? {
            return Ok(None);
        }
        let BinlogPosition { file, pos } = at;
        let path = self.file_path(head, file);
        let size = self.durable_size(head, file)?;

        // The file's first event has its creation time and its checksum algorithm.
        let Some(format) = BinlogFileReader::open(&path, FIRST_EVENT_POS)?.next_event(size)? else {
            return Ok(None);
        };
        let created =
            EventHeader::parse(&format).map_err(RelayError::corrupt_event(file, FIRST_EVENT_POS))?.timestamp;
        let mut decoder = Decoder::new(self.flavor);
        decoder.observe_format_description(&format);

        let mut events = BinlogFileReader::open(&path, *pos)?;
        let Some(first) = events.next_event(size)? else { return Ok(None) };
        let header = EventHeader::parse(&first).map_err(RelayError::corrupt_event(file, *pos))?;
        // Bytes in the middle of an event can look like a header, so verify the end position.
        if header.log_pos != (*pos as u32).wrapping_add(header.event_size) {
            return Ok(None);
        }

        let checksum = decoder.checksum();
        let mut hasher = EventHasher::new(&header, checksum);
        hasher.update(&first);
        while events.is_inside_event() {
            let Some(part) = events.next_event(size)? else { return Ok(None) };
            hasher.update(&part);
        }
        Ok(Some(StoredEvent { created, end: events.pos(), hash: hasher.finish(), checksum }))
    }

    /// Returns whether position `at` is within the durable part of a file in the current subdirectory,
    /// including the end of the file.
    pub(crate) fn contains_position(
        &self,
        head: &RelayHead,
        at: &BinlogPosition,
    ) -> Result<bool, RelayError> {
        Ok(self.is_intact(head, &at.file)? && at.pos <= self.durable_size(head, &at.file)?)
    }

    /// Returns whether the current subdirectory has a file, with all that was written to it as far as that is known.
    pub(crate) fn is_intact(&self, head: &RelayHead, file: &str) -> Result<bool, RelayError> {
        let files = self.dir.list_files(&head.subdir)?;
        let Some(found) = files.iter().find(|found| found.name == file) else { return Ok(false) };

        let is_complete = if head.end.file == file {
            found.size >= head.end.pos
        } else {
            self.final_size(head, file)?.is_none_or(|size| size == found.size)
        };
        Ok(is_complete && !self.damaged.lock().contains(&self.file_path(head, file)))
    }

    /// Returns the size that a file had when the next one began, unless an earlier release has written it.
    pub(crate) fn final_size(&self, head: &RelayHead, file: &str) -> Result<Option<u64>, RelayError> {
        let meta = RelayMeta::read(&self.dir.path().join(&head.subdir))?;
        Ok(meta.and_then(|meta| meta.file_sizes.get(file).copied()))
    }

    /// Returns the path of a binlog file in the subdirectory of `head`.
    fn file_path(&self, head: &RelayHead, file: &str) -> PathBuf {
        self.dir.path().join(&head.subdir).join(file)
    }

    /// Keeps readers out of a file, so that they get its events from the source.
    pub(crate) fn mark_damaged(&self, path: PathBuf) {
        self.damaged.lock().insert(path);
    }

    /// Returns the offset up to which a file in the current subdirectory may be read.
    pub(crate) fn durable_size(&self, head: &RelayHead, file: &str) -> Result<u64, RelayError> {
        if head.end.file == file {
            return Ok(head.end.pos);
        }
        let path = self.file_path(head, file);
        std::fs::metadata(&path).map(|m| m.len()).map_err(RelayError::io("read", &path))
    }

    /// Returns the file in which a stream that resumes after `set` must start: the newest file whose
    /// preceding transactions are all in `set`. Returns `None` if no stored file qualifies.
    pub(crate) fn start_file_for_gtids(
        &self,
        head: &RelayHead,
        set: &GtidSet,
    ) -> Result<Option<String>, RelayError> {
        for file in self.dir.list_files(&head.subdir)?.into_iter().rev() {
            let before = self.gtids_before(head, &file.name)?;
            if before.is_some_and(|before| before.is_subset_of(set)) {
                return Ok(Some(file.name));
            }
        }
        Ok(None)
    }

    /// Returns the GTIDs of all earlier files, as recorded at the start of `file`, or `None` if the file has
    /// no such event.
    fn gtids_before(&self, head: &RelayHead, file: &str) -> Result<Option<GtidSet>, RelayError> {
        let end = self.durable_size(head, file)?;
        let mut events = BinlogFileReader::open(&self.file_path(head, file), FIRST_EVENT_POS)?;
        let mut decoder = Decoder::new(self.flavor);
        while let Some(bytes) = events.next_event(end)? {
            let (_, event) = decoder.decode(&bytes).map_err(RelayError::corrupt_event(file, events.pos()))?;
            match event {
                Event::PreviousGtids(set) => return Ok(Some(GtidSet::MySql(set))),
                Event::MariaGtidList(list) => return Ok(Some(GtidSet::MariaDb(list.position()))),
                // The ignorable event is the `START_ENCRYPTION_EVENT` of an encrypted binlog.
                Event::Format(_) | Event::Unknown { ignorable: true, .. } => {}
                _ => break,
            }
        }
        Ok(None)
    }

    /// Returns the oldest file that a stream starting at `at` needs. Falls back to the oldest stored file if
    /// the start is not found.
    pub(crate) fn oldest_needed_file(
        &self,
        head: &RelayHead,
        at: &StartAt,
    ) -> Result<Option<String>, RelayError> {
        let known = match at {
            StartAt::Position(position) => Some(position.file.clone()),
            StartAt::Gtid(set) => self.start_file_for_gtids(head, set)?,
        };
        let files = self.dir.list_files(&head.subdir)?;
        let stored = known.filter(|known| files.iter().any(|f| f.name == *known));
        Ok(stored.or_else(|| files.first().map(|f| f.name.clone())))
    }
}

#[cfg(test)]
impl RelayLog {
    /// Returns the offset of the first event at or after `pos` whose header has an end position.
    pub fn event_after(&self, head: &RelayHead, file: &str, pos: u64) -> u64 {
        let mut events =
            BinlogFileReader::open(&self.path().join(&head.subdir).join(file), FIRST_EVENT_POS).unwrap();
        loop {
            let begin = events.pos();
            let event = events.next_event(u64::MAX).unwrap().unwrap();
            if begin >= pos && EventHeader::parse(&event).unwrap().next_position().is_some() {
                return begin;
            }
        }
    }
}

/// Runs disk I/O on a blocking thread, so that a slow disk does not stall other async tasks.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RelayError> + Send + 'static,
) -> Result<T, RelayError> {
    let span = Span::current();
    match tokio::task::spawn_blocking(move || span.in_scope(work)).await {
        Ok(done) => done,
        Err(_) => Err(RelayError::Unavailable("a background disk operation panicked or was cancelled")),
    }
}
