//! A small file next to the log store that records the newest vote and the durable tail of the log.
//!
//! sled may silently drop a damaged end of the log; this file lets a member detect that. It has four slots of
//! 4 KiB: vote A/B and tail A/B. A vote is durable before it counts. The tail is written after the log is
//! durable, so it is never ahead of the log. It is synced once a second and when it is lowered. Between two
//! syncs only one slot of a pair is written, so at most one slot can be torn.
use std::{
    fs::{File, OpenOptions},
    io,
    os::unix::fs::FileExt,
    path::Path,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    later_version::LaterVersion,
    types::{LogId, Vote, log_id},
};

/// The format of each record. A record without a `format` field has format 1.
const FORMAT: u32 = 1;
const SLOT_BYTES: usize = 4096;
/// The first slot of each pair.
const VOTE_SLOTS: usize = 0;
const TAIL_SLOTS: usize = 2;
const TAIL_SYNC_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct VoteRecord {
    seq: u64,
    node_id: u64,
    cluster_id: Option<String>,
    /// Term, node voted for, committed.
    vote: Option<(u64, u64, bool)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct TailRecord {
    seq: u64,
    node_id: u64,
    /// Term and index of the last entry known durable.
    tail: Option<(u64, u64)>,
}

/// A record with its format version, as stored.
#[derive(Serialize)]
struct Versioned<'a, T> {
    format: u32,
    #[serde(flatten)]
    record: &'a T,
}

/// An open sentinel file.
#[derive(Debug)]
pub(crate) struct Sentinel {
    file: File,
    vote: VoteRecord,
    tail: TailRecord,
    /// Which slot of the pair (0 or 1) the next record goes to.
    vote_slot: usize,
    tail_slot: usize,
    tail_synced: Instant,
}

impl Sentinel {
    /// Creates the sentinel file of a new data directory.
    pub(crate) fn create(path: &Path, node_id: u64) -> io::Result<()> {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path)?;
        file.set_len(4 * SLOT_BYTES as u64)?;
        let vote = VoteRecord { seq: 1, node_id, cluster_id: None, vote: None };
        let tail = TailRecord { seq: 1, node_id, tail: None };
        write_slot(&file, VOTE_SLOTS, &vote)?;
        write_slot(&file, TAIL_SLOTS, &tail)?;
        file.sync_all()
    }

    /// Opens the file; an error of kind `InvalidData` means that it cannot be trusted.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Self::from_file(OpenOptions::new().read(true).write(true).open(path)?)
    }

    /// Opens the file like [`Self::open`], but read-only.
    pub(crate) fn open_read_only(path: &Path) -> io::Result<Self> {
        Self::from_file(File::open(path)?)
    }

    fn from_file(file: File) -> io::Result<Self> {
        let (vote, vote_slot) = newest_record(&file, VOTE_SLOTS, |record: &VoteRecord| record.seq)?;
        let (tail, tail_slot) = newest_record(&file, TAIL_SLOTS, |record: &TailRecord| record.seq)?;
        if vote.node_id != tail.node_id {
            return Err(damaged_error("its parts belong to different nodes"));
        }
        Ok(Self { file, vote, tail, vote_slot, tail_slot, tail_synced: Instant::now() })
    }

    /// Returns the id of the node that owns this file.
    pub(crate) fn node_id(&self) -> u64 {
        self.vote.node_id
    }

    /// Returns the cluster id, once it is recorded.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.vote.cluster_id.as_deref()
    }

    /// Returns the newest recorded vote.
    pub(crate) fn vote(&self) -> Option<Vote> {
        let (term, node, committed) = self.vote.vote?;
        Some(if committed { Vote::new_committed(term, node) } else { Vote::new(term, node) })
    }

    /// Returns the last log entry that is known to be durable.
    pub(crate) fn tail(&self) -> Option<LogId> {
        self.tail.tail.map(|(term, index)| log_id(term, index))
    }

    /// Durably records a vote.
    pub(crate) fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.vote.vote = Some((vote.leader_id.term, vote.leader_id.voted_for, vote.committed));
        self.write_vote()
    }

    /// Durably records the cluster id.
    pub(crate) fn save_cluster(&mut self, cluster_id: &str) -> io::Result<()> {
        self.vote.cluster_id = Some(cluster_id.to_owned());
        self.write_vote()
    }

    fn write_vote(&mut self) -> io::Result<()> {
        self.vote.seq += 1;
        write_slot(&self.file, VOTE_SLOTS + self.vote_slot, &self.vote)?;
        self.file.sync_data()?;
        self.vote_slot ^= 1;
        Ok(())
    }

    /// Records that the log is durable up to `tail`. The record itself is synced at most once a second.
    pub(crate) fn raise_tail(&mut self, tail: LogId) -> io::Result<()> {
        self.write_tail(Some(tail))?;
        if self.tail_synced.elapsed() >= TAIL_SYNC_INTERVAL {
            self.sync_tail()?;
        }
        Ok(())
    }

    /// Durably records `tail` as the last durable log entry, unless the same or a later entry is already
    /// recorded.
    pub(crate) fn raise_tail_durably(&mut self, tail: LogId) -> io::Result<()> {
        if self.tail() < Some(tail) {
            self.write_tail(Some(tail))?;
            self.sync_tail()?;
        }
        Ok(())
    }

    /// Durably records `tail` as the last durable log entry if a later entry is recorded. Call it before
    /// removing the entries after `tail`.
    pub(crate) fn lower_tail(&mut self, tail: Option<LogId>) -> io::Result<()> {
        if self.tail() > tail {
            self.write_tail(tail)?;
            self.sync_tail()?;
        }
        Ok(())
    }

    /// Records `tail` as the last durable log entry, without syncing the sentinel file.
    fn write_tail(&mut self, tail: Option<LogId>) -> io::Result<()> {
        self.tail.tail = tail.map(|id| (id.leader_id.term, id.index));
        self.tail.seq += 1;
        write_slot(&self.file, TAIL_SLOTS + self.tail_slot, &self.tail)
    }

    /// Syncs the sentinel file and switches to the other tail slot, so that the next write cannot tear the
    /// synced record.
    fn sync_tail(&mut self) -> io::Result<()> {
        self.file.sync_data()?;
        self.tail_slot ^= 1;
        self.tail_synced = Instant::now();
        Ok(())
    }
}

fn damaged_error(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the sentinel file is damaged: {what}"))
}

/// Writes a record as its CRC-32 (4 bytes), its length (2 bytes) and its JSON text.
fn write_slot<T: Serialize>(file: &File, slot: usize, record: &T) -> io::Result<()> {
    let body = serde_json::to_vec(&Versioned { format: FORMAT, record }).map_err(io::Error::other)?;
    let length = u16::try_from(body.len()).map_err(io::Error::other)?;
    let mut bytes = Vec::with_capacity(6 + body.len());
    bytes.extend_from_slice(&crc32fast::hash(&body).to_be_bytes());
    bytes.extend_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(&body);
    file.write_all_at(&bytes, (slot * SLOT_BYTES) as u64)
}

/// Reads the record in a slot. Returns `None` if the slot is empty or torn.
fn read_slot<T: DeserializeOwned>(file: &File, slot: usize) -> io::Result<Option<T>> {
    let mut bytes = vec![0; SLOT_BYTES];
    match file.read_exact_at(&mut bytes, (slot * SLOT_BYTES) as u64) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(damaged_error("it is too short"));
        }
        other => other?,
    }

    let length = usize::from(u16::from_be_bytes([bytes[4], bytes[5]]));
    let Some(body) = bytes.get(6..6 + length) else { return Ok(None) };
    if crc32fast::hash(body).to_be_bytes() != bytes[..4] {
        return Ok(None);
    }
    LaterVersion::check_json("the sentinel file", body, FORMAT)?;
    Ok(serde_json::from_slice(body).ok())
}

/// Returns the newest valid record in a pair of slots, and the slot to write next.
fn newest_record<T: DeserializeOwned>(
    file: &File,
    base: usize,
    seq: impl Fn(&T) -> u64,
) -> io::Result<(T, usize)> {
    match (read_slot::<T>(file, base)?, read_slot::<T>(file, base + 1)?) {
        (None, None) => Err(damaged_error("both copies of a record are invalid")),
        (Some(a), None) => Ok((a, 1)),
        (None, Some(b)) => Ok((b, 0)),
        (Some(a), Some(b)) if seq(&a) >= seq(&b) => Ok((a, 1)),
        (Some(_), Some(b)) => Ok((b, 0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_records_survive_and_one_torn_slot_falls_back() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sentinel");
        Sentinel::create(&path, 7).unwrap();
        let mut sentinel = Sentinel::open(&path).unwrap();
        assert_eq!((sentinel.node_id(), sentinel.vote(), sentinel.tail()), (7, None, None));
        sentinel.save_vote(&Vote::new(1, 7)).unwrap();
        sentinel.save_vote(&Vote::new_committed(2, 9)).unwrap();
        sentinel.save_cluster("c").unwrap();
        sentinel.raise_tail(log_id(2, 10)).unwrap();
        sentinel.lower_tail(Some(log_id(2, 20))).unwrap();
        assert_eq!(sentinel.tail(), Some(log_id(2, 10)), "never raised by lowering");
        sentinel.lower_tail(Some(log_id(1, 5))).unwrap();
        let again = Sentinel::open(&path).unwrap();
        assert_eq!(again.vote(), Some(Vote::new_committed(2, 9)));
        assert_eq!(again.cluster_id(), Some("c"));
        assert_eq!(again.tail(), Some(log_id(1, 5)));
        // If the newest vote slot is torn, the older slot counts. The log store also has the vote.
        let newest_slot = again.vote_slot ^ 1;
        again.file.write_all_at(b"garbage", (newest_slot * SLOT_BYTES) as u64).unwrap();
        assert_eq!(Sentinel::open(&path).unwrap().vote(), Some(Vote::new_committed(2, 9)));
        again.file.write_all_at(b"garbage", ((newest_slot ^ 1) * SLOT_BYTES) as u64).unwrap();
        assert_eq!(Sentinel::open(&path).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
