//! Snapshot files: `[magic][header length][header CRC][header][data]`, the data's CRC in the header. The two
//! newest generations are kept.
use std::{
    fs, io,
    path::{Path, PathBuf},
};

use dm_failpoints::{Failpoint, hold};
use dm_proto::peer as pb;
use prost::Message;

use crate::{
    codec, disk,
    later_version::LaterVersion,
    types::{LogId, SnapshotData, SnapshotMeta},
};

/// Maximum size of a snapshot's data, in bytes.
pub(crate) const MAX_SNAPSHOT: u64 = 1 << 30;
/// The file signature. Its last character is the format version.
const MAGIC: &[u8; 8] = b"RDMSNAP1";
/// The offsets of the fields that follow the signature.
const HEADER_LENGTH_OFFSET: usize = 8;
const HEADER_CRC_OFFSET: usize = 12;
const HEADER_OFFSET: usize = 16;
const SUFFIX: &str = ".snapshot";
const KEPT_GENERATIONS: usize = 2;

/// The directory of snapshot files.
#[derive(Debug, Clone)]
pub struct SnapshotDir {
    path: PathBuf,
}

/// A snapshot that was read from disk and verified.
#[derive(Debug)]
pub struct StoredSnapshot {
    pub meta: SnapshotMeta,
    pub cluster_id: String,
    pub data: SnapshotData,
}

impl SnapshotDir {
    pub fn new(path: PathBuf) -> Self {
        Self { path }
    }

    /// Writes a snapshot durably, then removes generations that are too old.
    pub fn write(&self, meta: &SnapshotMeta, cluster_id: &str, data: &[u8]) -> io::Result<()> {
        let header = file_header(meta, cluster_id, data)?;
        let name = file_name(meta.last_log_id.as_ref());
        hold(Failpoint::BeforeSnapshot);
        disk::replace_atomically(&self.path, &name, &[&header, data])?;
        hold(Failpoint::AfterSnapshot);

        for (_, path) in self.files()?.into_iter().skip(KEPT_GENERATIONS) {
            fs::remove_file(path)?;
        }
        Ok(())
    }

    /// Returns the newest intact snapshot and the problems of any newer ones. Fails on a snapshot of a later
    /// format.
    pub fn newest(&self) -> io::Result<(Option<StoredSnapshot>, Vec<String>)> {
        let mut problems = Vec::new();
        for (name, path) in self.files()? {
            match read_snapshot(&path) {
                Ok(stored) => return Ok((Some(stored), problems)),
                Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                    problems.push(format!("{name}: {error}"));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((None, problems))
    }

    /// Lists the snapshot files, newest first.
    fn files(&self) -> io::Result<Vec<(String, PathBuf)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(SUFFIX) {
                files.push((name, entry.path()));
            }
        }
        files.sort_by(|a, b| b.cmp(a));
        Ok(files)
    }
}

/// Returns the bytes that precede `data` in a snapshot file.
pub(crate) fn file_header(meta: &SnapshotMeta, cluster_id: &str, data: &[u8]) -> io::Result<Vec<u8>> {
    let header = codec::snapshot_meta_to_pb(meta, cluster_id, data).encode_to_vec();
    let length = u32::try_from(header.len()).map_err(io::Error::other)?.to_be_bytes();
    let crc = crc32fast::hash(&header).to_be_bytes();
    Ok([&MAGIC[..], &length, &crc, &header].concat())
}

/// Returns the file name of a snapshot that ends at `id`. Names sort by index, then by term.
fn file_name(id: Option<&LogId>) -> String {
    let (term, index) = id.map_or((0, 0), |id| (id.leader_id.term, id.index));
    format!("{index:020}-{term:020}{SUFFIX}")
}

/// Reads and verifies a snapshot file. Corruption is reported as `InvalidData`.
pub(crate) fn read_snapshot(path: &Path) -> io::Result<StoredSnapshot> {
    if fs::metadata(path)?.len() > 2 * MAX_SNAPSHOT {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is too large for a snapshot"));
    }

    let bytes = SnapshotData::from(fs::read(path)?);
    let bad = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
    let word = |at: usize| {
        let word = bytes.get(at..at + 4).and_then(|word| word.try_into().ok());
        word.map(u32::from_be_bytes).ok_or_else(|| bad("the file is too short"))
    };

    let [letters @ .., known] = MAGIC;
    match bytes.strip_prefix(letters).and_then(<[u8]>::first) {
        Some(format) if format == known => {}
        Some(format) if format > known && format.is_ascii_digit() => {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            return Err(LaterVersion::format(&name, (format - b'0').into(), (known - b'0').into()).into());
        }
        _ => return Err(bad("not a snapshot file")),
    }

    let length = word(HEADER_LENGTH_OFFSET)? as usize;
    let crc = word(HEADER_CRC_OFFSET)?;
    let data_offset = HEADER_OFFSET + length;
    let header = bytes.get(HEADER_OFFSET..data_offset).ok_or_else(|| bad("the file is too short"))?;
    if crc32fast::hash(header) != crc {
        return Err(bad("the header's checksum does not match"));
    }
    let header = pb::SnapshotMeta::decode(header).map_err(|error| bad(&error.to_string()))?;

    let data = bytes.slice(data_offset..);
    check_data(&header, &data).map_err(bad)?;
    let cluster_id = header.cluster_id.clone();
    let meta = codec::snapshot_meta_from_pb(header).map_err(|error| bad(&error.to_string()))?;
    Ok(StoredSnapshot { meta, cluster_id, data })
}

/// Checks the length and checksum of snapshot data against its header.
pub(crate) fn check_data(header: &pb::SnapshotMeta, data: &[u8]) -> Result<(), &'static str> {
    if header.data_bytes != data.len() as u64 {
        return Err("the length of the snapshot data does not match its header");
    }
    if header.data_crc != crc32fast::hash(data) {
        return Err("the checksum of the snapshot data does not match its header");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{StoredMembership, log_id};

    fn meta(index: u64) -> SnapshotMeta {
        SnapshotMeta { last_log_id: Some(log_id(1, index)), last_membership: StoredMembership::default() }
    }

    #[test]
    fn two_generations_are_kept_and_damage_falls_back() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = SnapshotDir::new(dir.path().to_owned());
        assert!(snapshots.newest().unwrap().0.is_none());
        for index in [5, 50, 500] {
            snapshots.write(&meta(index), "c", format!("data {index}").as_bytes()).unwrap();
        }
        let files = snapshots.files().unwrap();
        assert_eq!(files.len(), 2);
        let (stored, problems) = snapshots.newest().unwrap();
        let stored = stored.unwrap();
        assert_eq!(
            (stored.meta, stored.cluster_id.as_str(), &stored.data[..]),
            (meta(500), "c", &b"data 500"[..])
        );
        assert!(problems.is_empty());
        let intact = fs::read(&files[0].1).unwrap();
        for bit in 0..intact.len() * 8 {
            let mut bad = intact.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            fs::write(&files[0].1, &bad).unwrap();
            if (b'2'..=b'9').contains(&bad[7]) {
                // No checksum covers the format's digit.
                assert!(LaterVersion::is_cause_of(&snapshots.newest().unwrap_err()), "bit {bit}");
                continue;
            }
            let (stored, problems) = snapshots.newest().unwrap();
            assert_eq!(stored.unwrap().meta, meta(50), "bit {bit}");
            assert_eq!(problems.len(), 1);
        }
    }
}
