//! Writes what a source sends, byte for byte.
//!
//! A folder is one unbroken history of one server: whenever the stream begins anew, the source first has to show the last event that is
//! kept, at its place.
use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_binlog::{BinlogPosition, ChecksumAlgorithm, Decoder, Event, EventHeader, GtidSet, type_code as code};
use dm_failpoints::{Failpoint, hold};
use dm_replication::StartAt;
use tracing::info;

use crate::{
    durable::sync,
    error::RelayError,
    events::FIRST,
    gtids::Gtids,
    log::{Flow, RelayLog},
    made_up,
    meta::Meta,
    name,
    tail::{Tail, recover},
};

const MAGIC: &[u8] = b"\xFEbin";
const META_EVERY: Duration = Duration::from_secs(30);
/// A buffer that was larger once does not stay.
const BUFFER: usize = 4 << 20;

/// The only one that writes to its [`RelayLog`].
#[derive(Debug)]
pub struct Writer {
    log: Arc<RelayLog>,
    /// Identity of the server.
    server: String,
    /// What its folders are named after.
    uuid: String,
    /// Folder of the present history; empty: the next file begins one.
    history: String,
    tail: Option<Tail>,
    gtids: Gtids,
    file: Option<File>,
    /// Events that are not written yet.
    buffer: Vec<u8>,
    meta_written: Instant,
    // Of the present stream:
    decoder: Decoder,
    /// The file that is being sent.
    sent: String,
    /// Where its next event begins.
    here: u64,
    /// The source has shown that it goes on from the tail.
    proven: bool,
    /// What is on the disk is not what this knows.
    broken: bool,
}

impl Writer {
    /// Finds what is there of this server's binlog; `uuid` names its folders. Blocks for as long as it takes to read one file.
    ///
    /// # Errors
    /// The disk's.
    pub fn open(log: Arc<RelayLog>, server: &str, uuid: &str) -> Result<Self, RelayError> {
        let flavor = log.flavor;
        let last = log.folder.histories()?.pop();
        let dir = |name: &String| log.folder.path().join(name);
        let meta = last.as_ref().map(|name| Meta::read(&dir(name))).transpose()?.flatten();
        let last = last.filter(|_| meta.is_some_and(|meta| meta.server == server));
        let found = last.as_ref().map(|name| recover(&dir(name), flavor)).transpose()?.flatten();
        let (tail, gtids) = found.map_or((None, Gtids::new(flavor)), |(tail, gtids)| (Some(tail), gtids));
        Ok(Self {
            server: server.to_owned(),
            uuid: uuid.to_owned(),
            history: last.filter(|_| tail.is_some()).unwrap_or_default(),
            gtids,
            file: None,
            buffer: Vec::new(),
            meta_written: Instant::now(),
            decoder: Decoder::new(flavor),
            sent: String::new(),
            here: FIRST,
            proven: tail.is_none(),
            tail,
            broken: false,
            log,
        })
    }

    /// After an error it has to be opened anew.
    pub fn is_broken(&self) -> bool {
        self.broken
    }

    /// Identity of the server that it writes for.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// A new stream begins. Gives where: at the last event that is kept; `None` where nothing is.
    pub fn resume(&mut self) -> Option<StartAt> {
        self.decoder = Decoder::new(self.log.flavor);
        self.sent.clear();
        self.proven = self.tail.is_none();
        let tail = self.tail.as_ref()?;
        Some(StartAt::at_or_before(BinlogPosition::new(&tail.file, tail.last)))
    }

    /// What is kept is not continued: the next file begins a new history.
    pub fn begin_anew(&mut self) {
        self.history.clear();
        self.tail = None;
        self.gtids = Gtids::new(self.log.flavor);
        self.file = None;
        self.buffer.clear();
        self.broken = false;
        self.resume();
    }

    /// Whether the source has shown that it goes on from what is kept.
    pub fn is_proven(&self) -> bool {
        self.proven && self.tail.is_some()
    }

    /// Transactions up to the last event.
    pub fn gtids(&self) -> &GtidSet {
        &self.gtids.set
    }

    /// Takes one event of the stream. Cheap, except where a file ends: that is flushed first.
    ///
    /// # Errors
    /// After an error of the disk, or a damaged event, the writer is of no more use.
    pub fn take(&mut self, event: &Bytes) -> Result<(), RelayError> {
        let taken = self.step(event);
        self.broken |= taken.is_err();
        taken
    }

    fn step(&mut self, event: &Bytes) -> Result<(), RelayError> {
        let header = self.decoder.verify(event).map_err(RelayError::event(&self.sent, self.here))?;
        match header.type_code {
            code::HEARTBEAT | code::HEARTBEAT_V2 => return Ok(()),
            code::ROTATE if header.next_position().is_none() => return self.moved(event),
            code::FORMAT_DESCRIPTION => return self.format(&header, event),
            _ if header.is_artificial() => return Ok(()),
            _ => {}
        }
        let Some(end) = header.end_bits(self.here) else { return Ok(()) };
        let size = u64::from(header.event_size);
        let left_out = end.wrapping_sub(header.event_size).wrapping_sub(self.here as u32);
        let begin = self.here + u64::from(left_out);
        self.here = begin + size;
        if self.is_kept(begin, event)? {
            return Ok(());
        }
        let Some(tail) = &mut self.tail else {
            return Err(RelayError::Damaged(format!(
                "{} does not begin with a format description",
                self.sent
            )));
        };
        if left_out > 0 {
            let checksum = self.decoder.checksum().unwrap_or(ChecksumAlgorithm::None);
            let filler = made_up::filler(u64::from(left_out), begin, checksum);
            let out_of_order =
                || RelayError::Damaged(format!("({}, {begin}) came after {}", tail.file, tail.end));
            self.buffer.extend_from_slice(&filler.filter(|_| left_out < 1 << 30).ok_or_else(out_of_order)?);
        }
        (tail.last, tail.end) = (begin, self.here);
        tail.event.clone_from(event);
        self.buffer.extend_from_slice(event);
        self.gtids.see(&mut self.decoder, &header, event);
        Ok(())
    }

    /// The name of the file that comes now.
    fn moved(&mut self, event: &Bytes) -> Result<(), RelayError> {
        let decoded = self.decoder.decode(event).map_err(RelayError::event(&self.sent, self.here))?;
        if let Event::Rotate(rotate) = decoded.1 {
            let file = String::from_utf8_lossy(rotate.file).into_owned();
            if name::parse(&file).is_none() {
                return Err(RelayError::Damaged(format!("`{file}` is not a binlog file's name")));
            }
            (self.sent, self.here) = (file, rotate.position);
        }
        Ok(())
    }

    fn format(&mut self, header: &EventHeader, event: &Bytes) -> Result<(), RelayError> {
        self.decoder.decode(event).map_err(RelayError::event(&self.sent, self.here))?;
        let begins = header.next_position().is_some();
        if let Some(tail) = self.tail.as_ref().filter(|t| t.file == self.sent) {
            if tail.created != header.timestamp {
                return Err(another(tail, "it was made at another time"));
            }
            if begins {
                self.proven |= tail.last == FIRST;
                self.here = FIRST + event.len() as u64;
            }
            return Ok(());
        }
        match &self.tail {
            Some(tail) if !self.proven => return Err(another(tail, "the source sends another file")),
            _ if !begins => {
                return Err(RelayError::Damaged(format!("the stream begins in the middle of {}", self.sent)));
            }
            _ => {}
        }
        self.begin_file(header, event)
    }

    /// Whether the event is kept already; the last one has to be the very same.
    fn is_kept(&mut self, begin: u64, event: &Bytes) -> Result<bool, RelayError> {
        let Some(tail) = &self.tail else { return Ok(false) };
        if begin == tail.last && !self.proven {
            if tail.event != *event {
                return Err(another(tail, "another event is at that place"));
            }
            self.proven = true;
        }
        if begin >= tail.end && !self.proven {
            return Err(another(tail, "there is no event at that place"));
        }
        Ok(begin < tail.end)
    }

    fn begin_file(&mut self, header: &EventHeader, event: &Bytes) -> Result<(), RelayError> {
        self.flush()?;
        let broken = self.tail.as_ref().is_some_and(|tail| !name::follows(&tail.file, &self.sent));
        if self.history.is_empty() || broken {
            self.history = self.log.folder.begin(&self.uuid)?;
            info!(server = %self.server, folder = %self.history, file = %self.sent, "the relay log begins a new folder");
        }
        let path = self.dir().join(&self.sent);
        self.file = Some(File::create(&path).map_err(RelayError::io("create", &path))?);
        self.buffer.extend_from_slice(MAGIC);
        self.buffer.extend_from_slice(event);
        self.here = FIRST + event.len() as u64;
        self.tail = Some(Tail {
            file: self.sent.clone(),
            created: header.timestamp,
            last: FIRST,
            end: self.here,
            event: event.clone(),
        });
        self.write_meta()?;
        sync(&self.dir())
    }

    fn dir(&self) -> PathBuf {
        self.log.folder.path().join(&self.history)
    }

    /// Makes durable what was taken, and shows it to readers. Blocks.
    ///
    /// # Errors
    /// The disk's; the writer is of no more use then.
    pub fn flush(&mut self) -> Result<(), RelayError> {
        if self.broken {
            return Err(RelayError::Ended("an earlier write has failed"));
        }
        let written = self.write();
        self.broken |= written.is_err();
        written
    }

    fn write(&mut self) -> Result<(), RelayError> {
        let Some(tail) = &self.tail else { return Ok(()) };
        if !self.buffer.is_empty() {
            self.log.must_have_room(self.buffer.len() as u64)?;
            let path = self.dir().join(&tail.file);
            let mut file = match self.file.take() {
                Some(file) => file,
                None => OpenOptions::new().append(true).open(&path).map_err(RelayError::io("open", &path))?,
            };
            hold(Failpoint::BeforeRelay);
            file.write_all(&self.buffer).map_err(RelayError::io("write", &path))?;
            hold(Failpoint::HalfRelay);
            file.sync_data().map_err(RelayError::io("flush", &path))?;
            hold(Failpoint::AfterRelay);
            self.file = Some(file);
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER);
        }
        if self.proven {
            self.log.head.send_if_modified(|head| {
                let before = (head.end.pos, head.flow);
                if head.end.file != tail.file || head.history != self.history || head.server != self.server {
                    head.history.clone_from(&self.history);
                    head.server.clone_from(&self.server);
                    head.end = BinlogPosition::new(&tail.file, 0);
                }
                (head.end.pos, head.flow) = (tail.end, Flow::On);
                before != (head.end.pos, head.flow)
            });
        }
        if self.meta_written.elapsed() >= META_EVERY {
            self.write_meta()?;
        }
        Ok(())
    }

    /// Brings `relay.meta` up to date.
    ///
    /// # Errors
    /// The disk's.
    pub fn write_meta(&mut self) -> Result<(), RelayError> {
        let Some(tail) = self.tail.as_ref().filter(|_| !self.history.is_empty()) else { return Ok(()) };
        self.meta_written = Instant::now();
        let meta = Meta {
            binlog_name: tail.file.clone(),
            binlog_pos: tail.end,
            binlog_gtid: self.gtids.set.to_string(),
            server: self.server.clone(),
        };
        meta.write(&self.dir())
    }
}

fn another(tail: &Tail, why: &str) -> RelayError {
    RelayError::AnotherHistory(format!("({}, {}): {why}", tail.file, tail.last))
}
