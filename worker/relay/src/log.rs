//! The relay log of one source, as its writer, its readers and its purges share it.
use std::{path::Path, sync::Arc};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, ChecksumAlgorithm, Decoder, Event, EventHeader, Flavor, GtidSet};
use dm_replication::StartAt;
use tokio::sync::watch;
use tracing::Span;

use crate::{
    error::RelayError,
    events::{Events, FIRST},
    folder::Folder,
};

/// Whether readers get something here.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Flow {
    /// Paused, stopped or broken: whoever reads goes to the source.
    #[default]
    Off,
    /// The source is out of reach: readers stay with what there is, and nobody begins.
    Away,
    /// It has shown that it goes on from what is kept, and events come as it writes them.
    On,
}

/// Up to where everything is durable. Readers see nothing behind it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Head {
    /// Folder of the present history; empty: there is none.
    pub history: String,
    /// Identity of its server.
    pub server: String,
    /// The durable end of the file that is being written.
    pub end: BinlogPosition,
    /// What readers can expect.
    pub flow: Flow,
}

/// An event that is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// When the source made the file.
    pub created: u32,
    /// How the file's events are protected.
    pub checksum: Option<ChecksumAlgorithm>,
    /// The event as it came.
    pub event: Bytes,
}

/// One source's relay log.
#[derive(Debug)]
pub struct RelayLog {
    pub(crate) folder: Folder,
    pub(crate) head: watch::Sender<Head>,
    pub(crate) flavor: Flavor,
}

impl RelayLog {
    /// Opens the log in this folder, or makes it. Nobody can read before a [`crate::Writer`] has shown that it is this source's.
    ///
    /// # Errors
    /// The disk's, another process has it, or a later version has written it.
    pub fn open(path: &Path, flavor: Flavor) -> Result<Arc<Self>, RelayError> {
        let folder = Folder::open(path)?;
        Ok(Arc::new(Self { folder, head: watch::Sender::new(Head::default()), flavor }))
    }

    /// Its folder.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Whose binlogs it holds.
    pub fn flavor(&self) -> Flavor {
        self.flavor
    }

    /// How far it is.
    pub fn head(&self) -> Head {
        self.head.borrow().clone()
    }

    /// Tells readers what to expect.
    pub fn set_flow(&self, flow: Flow) {
        self.head.send_if_modified(|head| std::mem::replace(&mut head.flow, flow) != flow);
    }

    /// The event at a position of this server's binlog; `None` where it is not kept, or the log does not grow.
    ///
    /// # Errors
    /// The disk's, or a damaged file.
    pub async fn event_at(
        self: &Arc<Self>,
        server: &str,
        at: &BinlogPosition,
    ) -> Result<Option<Kept>, RelayError> {
        let head = self.head();
        if head.flow != Flow::On || head.server != server {
            return Ok(None);
        }
        let (log, at) = (Arc::clone(self), at.clone());
        blocking(move || log.event(&head, &at)).await
    }

    pub(crate) fn event(&self, head: &Head, at: &BinlogPosition) -> Result<Option<Kept>, RelayError> {
        if at.pos < FIRST || !self.has(head, at)? {
            return Ok(None);
        }
        let BinlogPosition { file, pos } = at;
        let path = self.folder.path().join(&head.history).join(file);
        let Some(format) = Events::open(&path, FIRST)?.next(self.end_of(head, file)?)? else {
            return Ok(None);
        };
        let created = EventHeader::parse(&format).map_err(RelayError::event(file, FIRST))?.timestamp;
        let mut decoder = Decoder::new(self.flavor);
        decoder.format(&format);
        let event = Events::open(&path, *pos)?.next(self.end_of(head, file)?)?;
        // Between events anything may look like one.
        let end = |event: &Bytes| (*pos as u32).wrapping_add(event.len() as u32);
        let event = event.filter(|e| EventHeader::parse(e).is_ok_and(|h| h.log_pos == end(e)));
        Ok(event.map(|event| Kept { created, checksum: decoder.checksum(), event }))
    }

    /// Whether the present history has this position: where an event begins, or the end of a file.
    pub(crate) fn has(&self, head: &Head, at: &BinlogPosition) -> Result<bool, RelayError> {
        let files = self.folder.files(&head.history)?;
        Ok(files.iter().any(|f| f.name == at.file) && at.pos <= self.end_of(head, &at.file)?)
    }

    pub(crate) fn end_of(&self, head: &Head, file: &str) -> Result<u64, RelayError> {
        if head.end.file == file {
            return Ok(head.end.pos);
        }
        let path = self.folder.path().join(&head.history).join(file);
        std::fs::metadata(&path).map(|m| m.len()).map_err(RelayError::io("read", &path))
    }

    /// The newest file before which there is nothing but what the set has.
    pub(crate) fn file_before(&self, head: &Head, set: &GtidSet) -> Result<Option<String>, RelayError> {
        for file in self.folder.files(&head.history)?.into_iter().rev() {
            let before = self.gtids_before(head, &file.name)?;
            if before.is_some_and(|before| before.is_subset_of(set)) {
                return Ok(Some(file.name));
            }
        }
        Ok(None)
    }

    /// What a file's head says of those before it.
    fn gtids_before(&self, head: &Head, file: &str) -> Result<Option<GtidSet>, RelayError> {
        let end = self.end_of(head, file)?;
        let mut events = Events::open(&self.folder.path().join(&head.history).join(file), FIRST)?;
        let mut decoder = Decoder::new(self.flavor);
        while let Some(bytes) = events.next(end)? {
            match decoder.decode(&bytes).map_err(RelayError::event(file, events.pos()))?.1 {
                Event::PreviousGtids(set) => return Ok(Some(GtidSet::MySql(set))),
                Event::MariaGtidList(list) => return Ok(Some(GtidSet::MariaDb(list.position()))),
                // The latter says how an encrypted binlog can be read.
                Event::Format(_) | Event::Unknown { ignorable: true, .. } => {}
                _ => break,
            }
        }
        Ok(None)
    }

    /// The oldest file that a stream from there on needs; the oldest of all where that is not known.
    pub(crate) fn needed(&self, head: &Head, at: &StartAt) -> Result<Option<String>, RelayError> {
        let known = match at {
            StartAt::Position(position) => Some(position.file.clone()),
            StartAt::Gtid(set) => self.file_before(head, set)?,
        };
        let files = self.folder.files(&head.history)?;
        let there = known.filter(|known| files.iter().any(|f| f.name == *known));
        Ok(there.or_else(|| files.first().map(|f| f.name.clone())))
    }
}

#[cfg(test)]
impl RelayLog {
    /// Where the first event behind a position begins, of those that say where they end.
    pub fn event_after(&self, head: &Head, file: &str, pos: u64) -> u64 {
        let mut events = Events::open(&self.path().join(&head.history).join(file), FIRST).unwrap();
        loop {
            let begin = events.pos();
            let event = events.next(u64::MAX).unwrap().unwrap();
            if begin >= pos && EventHeader::parse(&event).unwrap().next_position().is_some() {
                return begin;
            }
        }
    }
}

/// The disk may be slow: no other task has to wait for it.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RelayError> + Send + 'static,
) -> Result<T, RelayError> {
    let span = Span::current();
    match tokio::task::spawn_blocking(move || span.in_scope(work)).await {
        Ok(done) => done,
        Err(_) => Err(RelayError::Ended("its task broke")),
    }
}
