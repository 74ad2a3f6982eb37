//! Reads and writes `authority.json`, also on a full disk.
use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
};

use dm_proto::worker::{LogHistory, TermSpan};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde::{Deserialize, Serialize};
use tracing::warn;

pub(super) const FILE_NAME: &str = "authority.json";
/// This file reserves the space for the next version, because spools and relay logs can fill the disk.
const SPARE_NAME: &str = "authority.json.new";
/// Both files are padded with spaces to this size, so that a longer version needs no new block.
const RESERVED_BYTES: usize = 4096;
/// The file's format. A file without the field `format` has this one.
const FORMAT: u64 = 1;

/// The stored form. Field names are part of the data-dir format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AuthorityFile {
    pub cluster_id: String,
    pub term: u64,
    pub revision: u64,
    /// Clusters that this one was recovered from.
    #[serde(default)]
    pub former_clusters: Vec<String>,
    /// The last log entry that a leader has reported.
    #[serde(default)]
    pub last_entry: Option<SeenEntry>,
    /// The masters' client addresses according to the last leader.
    #[serde(default)]
    pub masters: Vec<String>,
    /// The keys that any leader has reported as revoked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked_keys: BTreeSet<String>,
}

/// The stored form of the end of a [`LogHistory`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeenEntry {
    pub generation: u64,
    term: u64,
    index: u64,
    first_command: u64,
}

impl SeenEntry {
    pub(super) fn last_of(history: &LogHistory) -> Option<Self> {
        let TermSpan { term, last_index, first_command } = *history.terms.last()?;
        Some(Self { generation: history.generation, term, index: last_index, first_command })
    }

    pub(super) fn to_history(self) -> LogHistory {
        let span = TermSpan { term: self.term, last_index: self.index, first_command: self.first_command };
        LogHistory { generation: self.generation, terms: vec![span], truncated: true }
    }
}

impl AuthorityFile {
    /// Reads the file in `data_dir`, and creates the directory if it is missing.
    pub(super) fn read(data_dir: &Path) -> io::Result<Self> {
        ensure_private_directory(data_dir)?;
        let path = data_dir.join(FILE_NAME);
        match fs::read(&path) {
            Ok(bytes) => Self::parse(&bytes).map_err(|reason| {
                io::Error::new(io::ErrorKind::InvalidData, format!("{} {reason}", path.display()))
            }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(e) => Err(e),
        }
    }

    /// Replaces the file atomically and durably, so that a crash leaves either the old or the new content.
    pub(super) fn write(&self, data_dir: &Path) -> io::Result<()> {
        let mut bytes = serde_json::to_vec(self).map_err(io::Error::other)?;
        bytes.resize(bytes.len().max(RESERVED_BYTES), b' ');

        let path = data_dir.join(FILE_NAME);
        let spare = data_dir.join(SPARE_NAME);
        overwrite(&spare, &bytes)?.sync_all()?;

        // The exchange fails for the first version, and on file systems such as NFS. A plain rename then consumes the
        // spare file, so the spare is written again.
        if renameat_with(CWD, &spare, CWD, &path, RenameFlags::EXCHANGE).is_err() {
            fs::rename(&spare, &path)?;
            overwrite(&spare, &bytes)?;
        }
        File::open(data_dir)?.sync_all()
    }

    /// Parses the file. The format is checked first, because a later format may have changed any other field.
    fn parse(bytes: &[u8]) -> Result<Self, String> {
        let damaged = |e: serde_json::Error| format!("is damaged: {e}");
        let fields: serde_json::Value = serde_json::from_slice(bytes).map_err(damaged)?;
        match fields.get("format").and_then(serde_json::Value::as_u64) {
            Some(found) if found > FORMAT => Err(format!(
                "was written by a later version: run that one (it has format {found}, and this dm-worker \
                 reads up to {FORMAT})"
            )),
            _ => serde_json::from_value(fields).map_err(damaged),
        }
    }
}

/// Writes a file without releasing its blocks first.
fn overwrite(path: &Path, bytes: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new().create(true).write(true).truncate(false).open(path)?;
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    Ok(file)
}

/// Creates the data directory with mode 0700, or tries to restrict an existing one to that mode.
fn ensure_private_directory(data_dir: &Path) -> io::Result<()> {
    const PRIVATE: u32 = 0o700;
    if !data_dir.is_dir() {
        if let Some(parent) = data_dir.parent() {
            fs::create_dir_all(parent)?;
        }
        return DirBuilder::new().mode(PRIVATE).create(data_dir);
    }

    if fs::metadata(data_dir)?.permissions().mode() & 0o077 != 0
        && let Err(error) = fs::set_permissions(data_dir, Permissions::from_mode(PRIVATE))
    {
        // A mounted volume may belong to another user, so the failure is only a warning.
        warn!(path = %data_dir.display(), %error, "cannot restrict the data-dir's permissions; other users can access it");
    }
    Ok(())
}
