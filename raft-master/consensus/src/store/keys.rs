//! How a log entry is stored in the tree: as values of at most 4 KiB under the keys `(index, part)`.
//!
//! sled moves a page above 128 KiB to a file of its own that it never syncs. A leaf page holds up to 16 values,
//! so small values keep every page inside the log file that we sync.
use std::io;

use dm_proto::peer as pb;
use prost::Message;

use crate::{
    codec,
    envelope::{self, EnvelopeError},
    later_version::LaterVersion,
    types::Entry,
};

/// Size of one part of an entry. With its envelope, a part stays under 4 KiB.
const PART_BYTES: usize = 4000;

/// Encodes `(index, part)` as a key. Keys sort in log order.
pub(super) fn key(index: u64, part: u16) -> [u8; 10] {
    let mut key = [0; 10];
    key[..8].copy_from_slice(&index.to_be_bytes());
    key[8..].copy_from_slice(&part.to_be_bytes());
    key
}

/// Decodes a key into the entry's index and the part number.
pub(super) fn split(key: &[u8]) -> Option<(u64, u16)> {
    let (index, part) = key.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*index), u16::from_be_bytes(part.try_into().ok()?)))
}

/// Adds an entry to a batch, split into parts. The first part starts with the total length.
pub(super) fn insert(batch: &mut sled::Batch, entry: &Entry) -> io::Result<()> {
    let message = codec::entry_to_pb(entry);
    let mut body = Vec::with_capacity(4 + message.encoded_len());
    let length = u32::try_from(message.encoded_len()).map_err(io::Error::other)?;
    body.extend_from_slice(&length.to_be_bytes());
    message.encode(&mut body).map_err(io::Error::other)?;

    for (part, bytes) in body.chunks(PART_BYTES).enumerate() {
        let part = u16::try_from(part)
            .map_err(|_| io::Error::other("a Raft log entry exceeds the limit of 250 MB"))?;
        let key = key(entry.log_id.index, part);
        batch.insert(&key, envelope::seal(&key, bytes));
    }
    Ok(())
}

/// Why the log in the store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogDamage {
    /// A key has the wrong length.
    #[error("a key does not identify a log entry")]
    Key,
    /// A value that is damaged.
    #[error("log entry {index}: {damage}")]
    Value {
        /// The index of the entry.
        index: u64,
        /// What is wrong with the value.
        damage: EnvelopeError,
    },
    /// An entry whose parts don't fit together.
    #[error("log entry {index}: {what}")]
    Entry {
        /// The index of the entry.
        index: u64,
        /// What is wrong with the entry.
        what: String,
    },
    /// The entry is intact, but a later version wrote it.
    #[error(transparent)]
    Later(#[from] LaterVersion),
}

impl From<LogDamage> for io::Error {
    fn from(damage: LogDamage) -> Self {
        match damage {
            LogDamage::Later(later) => later.into(),
            damage => Self::new(io::ErrorKind::InvalidData, damage),
        }
    }
}

/// Reassembles log entries from their consecutive parts.
#[derive(Default)]
pub(super) struct EntryAssembler {
    index: u64,
    next_part: u16,
    length: usize,
    body: Vec<u8>,
}

impl EntryAssembler {
    /// Takes the next value in key order; returns the entry that it completes.
    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Entry>, LogDamage> {
        let (index, part) = split(key).ok_or(LogDamage::Key)?;
        let wrong = |what: &str| LogDamage::Entry { index, what: what.to_owned() };
        let bytes = envelope::open(key, value).map_err(|damage| {
            match damage.to_later_version(&format!("log entry {index}")) {
                Some(later) => later.into(),
                None => LogDamage::Value { index, damage },
            }
        })?;

        if part == 0 {
            self.finish()?;
            let (length, bytes) =
                bytes.split_first_chunk::<4>().ok_or_else(|| wrong("its length is missing"))?;
            self.length = u32::from_be_bytes(*length) as usize;
            self.index = index;
            self.body.extend_from_slice(bytes);
        } else if self.next_part != part || self.index != index {
            return Err(wrong("a part is missing"));
        } else {
            self.body.extend_from_slice(bytes);
        }
        self.next_part = part.checked_add(1).ok_or_else(|| wrong("too many parts"))?;

        if self.body.len() < self.length {
            return Ok(None);
        }
        if self.body.len() > self.length {
            return Err(wrong("it is longer than its declared length"));
        }

        let message = pb::Entry::decode(self.body.as_slice()).map_err(|error| wrong(&error.to_string()))?;
        if message.payload.is_none() {
            return Err(LaterVersion(format!(
                "log entry {index} is of a kind that this program does not know"
            ))
            .into());
        }
        let entry = codec::entry_from_pb(message).map_err(|error| wrong(&error.to_string()))?;
        if entry.log_id.index != index {
            return Err(wrong("it is stored under the wrong index"));
        }
        *self = Self::default();
        Ok(Some(entry))
    }

    /// Fails if an entry is only partly assembled.
    pub(super) fn finish(&self) -> Result<(), LogDamage> {
        match self.next_part {
            0 => Ok(()),
            _ => Err(LogDamage::Entry { index: self.index, what: "its end is missing".into() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::{Command, log_id};

    #[test]
    fn keys_sort_like_the_log() {
        assert!(key(1, 9) < key(2, 0) && key(255, 0) < key(256, 0) && key(7, 1) < key(7, 256));
        assert_eq!(split(&key(7, 3)), Some((7, 3)));
        assert_eq!(split(b"short"), None);
    }

    #[test]
    fn entries_of_every_size_round_trip_and_gaps_are_detected() {
        let db = sled::Config::new().temporary(true).open().unwrap();
        let tree = db.open_tree("log").unwrap();
        let sizes = [0, 1, 3980, 4000, 4001, 8000, 200 * 1024];
        let mut batch = sled::Batch::default();
        for (index, size) in sizes.iter().enumerate() {
            let payload = EntryPayload::Normal(Command(vec![7; *size]));
            insert(&mut batch, &Entry { log_id: log_id(1, index as u64), payload }).unwrap();
        }
        tree.apply_batch(batch).unwrap();
        let read = |tree: &sled::Tree| -> Result<Vec<Entry>, LogDamage> {
            let mut assembler = EntryAssembler::default();
            let mut entries = Vec::new();
            for pair in tree.iter() {
                let (key, value) = pair.unwrap();
                assert!(value.len() <= 4096);
                entries.extend(assembler.push(&key, &value)?);
            }
            assembler.finish()?;
            Ok(entries)
        };
        let found: Vec<usize> = read(&tree)
            .unwrap()
            .into_iter()
            .map(|entry| match entry.payload {
                EntryPayload::Normal(command) => command.0.len(),
                _ => usize::MAX,
            })
            .collect();
        assert_eq!(found, sizes);
        tree.remove(key(6, 10)).unwrap();
        assert!(read(&tree).is_err());
        tree.remove(key(5, 1)).unwrap();
        assert!(read(&tree).is_err());
    }
}
