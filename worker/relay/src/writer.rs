//! Writes the source's events to the relay log, byte for byte.
//!
//! A subdirectory holds one continuous binlog history of one server. Whenever the stream restarts, the source
//! must first send the last stored event again, at the same position.
use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::Write as _,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_binlog::{
    BinlogPosition, ChecksumAlgorithm, Decoder, Event, EventHeader, FIRST_EVENT_POS, GtidSet, GtidTracker,
    hash_event, type_code as code,
};
use dm_failpoints::{Failpoint, hold};
use dm_replication::StartAt;
use tracing::info;

use crate::{
    artificial,
    durable::fsync_path,
    error::RelayError,
    log::{RelayAvailability, RelayLog},
    meta::RelayMeta,
    name,
    tail::{Tail, recover_tail},
    verifier::EventVerifier,
};

const MAGIC: &[u8] = b"\xFEbin";
const META_WRITE_INTERVAL: Duration = Duration::from_secs(30);
/// After a flush, the write buffer shrinks to this capacity.
const RETAINED_BUFFER_BYTES: usize = 4 << 20;
/// A larger gap between two events counts as a wrong order.
const MAX_GAP_BYTES: u32 = 1 << 30;

/// The single writer of a [`RelayLog`].
#[derive(Debug)]
pub struct RelayWriter {
    log: Arc<RelayLog>,
    /// Identity of the server.
    server: String,
    /// The prefix of the subdirectory names.
    uuid: String,
    /// The current subdirectory. If the string is empty, the next file creates a subdirectory.
    subdir: String,
    tail: Option<Tail>,
    gtids: GtidTracker,
    file: Option<File>,
    /// Events that are not written yet.
    buffer: Vec<u8>,
    meta_written: Instant,
    /// The final sizes of the subdirectory's earlier files.
    file_sizes: BTreeMap<String, u64>,
    // The remaining fields describe the current stream.
    decoder: Decoder,
    verifier: EventVerifier,
    /// The offset of the event whose parts are arriving. It is `None` if nothing remains to be done for that event.
    event_start: Option<u64>,
    /// The file that the source is sending.
    stream_file: String,
    /// The offset of the next event in `stream_file`.
    stream_pos: u64,
    /// Whether the source's binlog is verified to continue from `tail`.
    verified: bool,
    /// Whether an error may have left the files inconsistent with this state.
    failed: bool,
}

impl RelayWriter {
    /// Opens the writer. If the newest subdirectory holds the binlog of `server`, continues it after
    /// truncating any incomplete or corrupt end. `uuid` is the prefix of new subdirectory names. Blocks while
    /// it scans the newest file.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn open(log: Arc<RelayLog>, server: &str, uuid: &str) -> Result<Self, RelayError> {
        let flavor = log.flavor;
        let mut subdir = String::new();
        let mut tail = None;
        let mut gtids = GtidTracker::new(flavor);
        let mut file_sizes = BTreeMap::new();

        if let Some(newest) = log.dir.list_subdirs()?.pop()
            && let Some(meta) = RelayMeta::read(&log.dir.path().join(&newest))?
        {
            let is_same_server = meta.server == server;
            // MariaDB keeps the name of its subdirectory if only its port or its network card changes. It continues the
            // files if it repeats their last event. Any other server's files get a subdirectory of their own.
            let has_same_name = name::parse(&newest).is_some_and(|(base, _)| base == uuid);
            let recovered = if is_same_server || has_same_name {
                recover_tail(&log.dir.path().join(&newest), flavor)?
            } else {
                None
            };

            // The files of two servers can begin alike.
            if let Some((last_event, stored_gtids)) = recovered
                && (is_same_server || last_event.start > FIRST_EVENT_POS)
            {
                subdir = newest;
                tail = Some(last_event);
                gtids = stored_gtids;
            }
            file_sizes = meta.file_sizes;
        }

        Ok(Self {
            server: server.to_owned(),
            uuid: uuid.to_owned(),
            subdir,
            gtids,
            file_sizes,
            file: None,
            buffer: Vec::new(),
            meta_written: Instant::now(),
            decoder: Decoder::new(flavor),
            verifier: EventVerifier::default(),
            event_start: None,
            stream_file: String::new(),
            stream_pos: FIRST_EVENT_POS,
            verified: tail.is_none(),
            tail,
            failed: false,
            log,
        })
    }

    /// Ends the current stream, and returns whether the writer can take another. After an error, or in the middle of an
    /// event, the writer must be reopened, which truncates the file.
    pub fn end_stream(&mut self) -> bool {
        self.failed |= self.verifier.is_inside_event();
        self.verifier = EventVerifier::default();
        !self.failed
    }

    /// Returns the identity of the server whose binlog is written.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Prepares for a new stream from the source, and returns the position to request so that the last stored
    /// event is sent again. Returns `None` if no event is stored.
    pub fn resume(&mut self) -> Option<StartAt> {
        self.end_stream();
        self.decoder = Decoder::new(self.log.flavor);
        self.event_start = None;
        self.stream_file.clear();
        self.verified = self.tail.is_none();

        let tail = self.tail.as_ref()?;
        Some(StartAt::at_or_before(BinlogPosition::new(&tail.file, tail.start)))
    }

    /// Stops appending to the stored binlog, so that the next file starts a new subdirectory. Discards
    /// unflushed events and clears an earlier failure.
    pub fn restart_in_new_subdir(&mut self) {
        self.subdir.clear();
        self.tail = None;
        self.gtids = GtidTracker::new(self.log.flavor);
        self.file = None;
        self.buffer.clear();
        self.resume();
        self.failed = false;
    }

    /// Returns whether the relay log has events and the source's binlog is verified to continue from them.
    pub fn is_verified(&self) -> bool {
        self.verified && self.tail.is_some()
    }

    /// Returns the GTIDs of the transactions up to the last event.
    pub fn gtids(&self) -> &GtidSet {
        &self.gtids.set
    }

    /// Buffers the next event or part of the source's stream, unless it is a heartbeat, is artificial or is already
    /// stored. Returns the event's header once the event is complete. Blocks only at the start of a file, to flush the
    /// previous file.
    ///
    /// # Errors
    /// Fails on an I/O error, a corrupt event or a diverged binlog. The writer is unusable afterwards.
    pub fn append(&mut self, part: &Bytes) -> Result<Option<EventHeader>, RelayError> {
        let result = self.process_part(part);
        self.failed |= result.is_err();
        result
    }

    /// The parts of an event may reach the file, but readers see only the events up to `tail`, which are verified.
    fn process_part(&mut self, part: &Bytes) -> Result<Option<EventHeader>, RelayError> {
        let is_first = !self.verifier.is_inside_event();
        let (header, hash) = self.verifier.push(&self.decoder, part).map_err(RelayError::corrupt_event(
            &self.stream_file,
            self.event_start.unwrap_or(self.stream_pos),
        ))?;
        if is_first {
            self.event_start = self.begin_event(&header, part)?;
        }

        // An event that begins before the end of the tail is stored already.
        if let Some(begin) = self.event_start
            && let Some(tail) = &self.tail
            && begin >= tail.end
        {
            self.buffer.extend_from_slice(part);
        }

        // The hash arrives with the last part. A new event then becomes the tail, and a repeated tail is compared.
        let Some(hash) = hash else { return Ok(None) };
        let Some((begin, tail)) = self.event_start.take().zip(self.tail.as_mut()) else {
            return Ok(Some(header));
        };
        if begin >= tail.end {
            tail.start = begin;
            tail.end = self.stream_pos;
            tail.hash = hash;
            self.gtids.observe(&mut self.decoder, &header, part);
        } else if begin == tail.start && !self.verified {
            if tail.hash != hash {
                return Err(diverged_error(tail, "the source has a different event at that position"));
            }
            self.verified = true;
        }
        Ok(Some(header))
    }

    /// Returns the offset of an event in its file, or `None` if the event is artificial or starts a file. Pads any gap
    /// before a new event with a filler event.
    fn begin_event(&mut self, header: &EventHeader, event: &Bytes) -> Result<Option<u64>, RelayError> {
        match header.type_code {
            code::HEARTBEAT | code::HEARTBEAT_V2 => return Ok(None),
            code::ROTATE if header.next_position().is_none() => {
                return self.handle_rotate(event).map(|()| None);
            }
            code::FORMAT_DESCRIPTION => return self.handle_format_description(header, event).map(|()| None),
            _ if header.is_artificial() => return Ok(None),
            _ => {}
        }

        let Some(end) = header.end_position_low_bits(self.stream_pos) else { return Ok(None) };
        let size = u64::from(header.event_size);
        let gap = end.wrapping_sub(header.event_size).wrapping_sub(self.stream_pos as u32);
        let begin = self.stream_pos + u64::from(gap);
        self.stream_pos = begin + size;

        let Some(tail) = &self.tail else {
            return Err(RelayError::Corrupt(format!(
                "binlog file {} does not begin with a format description event",
                self.stream_file
            )));
        };
        if begin < tail.end {
            return Ok(Some(begin));
        }
        if !self.verified {
            return Err(diverged_error(tail, "the source has no event at that position"));
        }

        if gap > 0 {
            let checksum = self.decoder.checksum().unwrap_or(ChecksumAlgorithm::None);
            let filler = if gap < MAX_GAP_BYTES {
                artificial::filler_event(u64::from(gap), begin, checksum)
            } else {
                None
            };
            let Some(filler) = filler else {
                return Err(RelayError::Corrupt(format!(
                    "the source sent binlog events out of order: position ({}, {begin}) followed offset {}",
                    tail.file, tail.end
                )));
            };
            self.buffer.extend_from_slice(&filler);
        }
        Ok(Some(begin))
    }

    /// Sets the file and offset of the stream from an artificial ROTATE event.
    fn handle_rotate(&mut self, event: &Bytes) -> Result<(), RelayError> {
        let (_, decoded) = self
            .decoder
            .decode(event)
            .map_err(RelayError::corrupt_event(&self.stream_file, self.stream_pos))?;
        if let Event::Rotate(rotate) = decoded {
            let file = String::from_utf8_lossy(rotate.file).into_owned();
            if name::parse(&file).is_none() {
                return Err(RelayError::Corrupt(format!(
                    "the source sent the invalid binlog file name `{file}`"
                )));
            }
            self.stream_file = file;
            self.stream_pos = rotate.position;
        }
        Ok(())
    }

    /// Handles a format description event: verifies the creation time if the file is already stored, and
    /// otherwise starts a new file.
    fn handle_format_description(&mut self, header: &EventHeader, event: &Bytes) -> Result<(), RelayError> {
        self.decoder.decode(event).map_err(RelayError::corrupt_event(&self.stream_file, self.stream_pos))?;
        // The event has no position if the stream starts later in the file.
        let begins = header.next_position().is_some();

        if let Some(tail) = self.tail.as_ref().filter(|t| t.file == self.stream_file) {
            if tail.created != header.timestamp {
                return Err(diverged_error(tail, "the source's file has a different creation time"));
            }
            if begins {
                self.verified |= tail.start == FIRST_EVENT_POS;
                self.stream_pos = FIRST_EVENT_POS + event.len() as u64;
            }
            return Ok(());
        }

        if let Some(tail) = &self.tail
            && !self.verified
        {
            return Err(diverged_error(tail, "the source sent a different file"));
        }
        if !begins {
            return Err(RelayError::Corrupt(format!(
                "cannot start a relay log file: the source's stream begins in the middle of binlog file {}",
                self.stream_file
            )));
        }
        self.begin_file(header, event)
    }

    /// Flushes the current file and creates the next one, starting with the format description `event`.
    /// Starts a new subdirectory if the file names are not consecutive.
    fn begin_file(&mut self, header: &EventHeader, event: &Bytes) -> Result<(), RelayError> {
        self.flush()?;
        let has_gap =
            self.tail.as_ref().is_some_and(|tail| !name::is_next_file(&tail.file, &self.stream_file));
        if self.subdir.is_empty() || has_gap {
            self.subdir = self.log.dir.create_subdir(&self.uuid)?;
            info!(server = %self.server, folder = %self.subdir, file = %self.stream_file, "created a relay log subdirectory");
            self.file_sizes.clear();
        } else if let Some(tail) = &self.tail {
            let kept = self.log.dir.list_files(&self.subdir)?;
            self.file_sizes.retain(|name, _| kept.iter().any(|file| file.name == *name));
            self.file_sizes.insert(tail.file.clone(), tail.end);
        }

        let path = self.subdir_path().join(&self.stream_file);
        self.file = Some(File::create(&path).map_err(RelayError::io("create", &path))?);
        self.buffer.extend_from_slice(MAGIC);
        self.buffer.extend_from_slice(event);
        self.stream_pos = FIRST_EVENT_POS + event.len() as u64;

        self.tail = Some(Tail {
            file: self.stream_file.clone(),
            created: header.timestamp,
            start: FIRST_EVENT_POS,
            end: self.stream_pos,
            hash: hash_event(header, event, self.decoder.checksum()),
        });
        self.write_meta()?;
        fsync_path(&self.subdir_path())
    }

    fn subdir_path(&self) -> PathBuf {
        self.log.dir.path().join(&self.subdir)
    }

    /// Makes the appended events durable and visible to readers. Once the stream is verified, also marks the
    /// relay log as streaming. Blocks on disk I/O.
    ///
    /// # Errors
    /// Fails on an I/O error or a nearly full disk. The writer is unusable afterwards.
    pub fn flush(&mut self) -> Result<(), RelayError> {
        if self.failed {
            return Err(RelayError::Unavailable("an earlier write has failed"));
        }
        let written = self.write_and_publish();
        self.failed |= written.is_err();
        written
    }

    /// Writes and syncs the buffer, publishes the new end to readers if the stream is verified, and
    /// periodically updates `relay.meta`.
    fn write_and_publish(&mut self) -> Result<(), RelayError> {
        let Some(tail) = &self.tail else { return Ok(()) };

        if !self.buffer.is_empty() {
            self.log.ensure_free_space(self.buffer.len() as u64)?;
            let path = self.subdir_path().join(&tail.file);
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
            self.buffer.shrink_to(RETAINED_BUFFER_BYTES);
        }

        if self.verified {
            self.log.head.send_if_modified(|head| {
                let has_changed =
                    head.end.pos != tail.end || head.availability != RelayAvailability::Streaming;
                if head.end.file != tail.file || head.subdir != self.subdir || head.server != self.server {
                    head.subdir.clone_from(&self.subdir);
                    head.server.clone_from(&self.server);
                    head.end = BinlogPosition::new(&tail.file, 0);
                }
                head.end.pos = tail.end;
                head.availability = RelayAvailability::Streaming;
                has_changed
            });
        }

        if self.meta_written.elapsed() >= META_WRITE_INTERVAL {
            self.write_meta()?;
        }
        Ok(())
    }

    /// Writes the current position and GTID set to `relay.meta`.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn write_meta(&mut self) -> Result<(), RelayError> {
        // Until the source has repeated the last event, the files may belong to another server.
        if self.subdir.is_empty() || !self.verified {
            return Ok(());
        }
        let Some(tail) = &self.tail else { return Ok(()) };

        self.meta_written = Instant::now();
        let meta = RelayMeta {
            binlog_name: tail.file.clone(),
            binlog_pos: tail.end,
            binlog_gtid: self.gtids.set.to_string(),
            server: self.server.clone(),
            file_sizes: self.file_sizes.clone(),
        };
        meta.write(&self.subdir_path())
    }
}

fn diverged_error(tail: &Tail, reason: &str) -> RelayError {
    RelayError::Diverged(format!("({}, {}): {reason}", tail.file, tail.start))
}
