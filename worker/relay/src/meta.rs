//! `relay.meta` records the server whose binlog a subdirectory holds and, for operators and for DM, the
//! position reached.
use std::{collections::BTreeMap, fs, io::ErrorKind, path::Path};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{durable::write_atomically, error::RelayError, name};

const META_FILE: &str = "relay.meta";
/// The format version of the relay log, which also applies if `relay.meta` has no `format` key.
const FORMAT_VERSION: i64 = 1;

/// The contents of `relay.meta`. The first three keys are the same as in DM.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct RelayMeta {
    pub binlog_name: String,
    pub binlog_pos: u64,
    pub binlog_gtid: String,
    /// The identity of the server, which is more precise than the name of the subdirectory.
    pub server: String,
    /// The final size of each file but the newest. Earlier releases drop this key, and their files have no entry.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub file_sizes: BTreeMap<String, u64>,
}

impl RelayMeta {
    /// Reads the `relay.meta` of a subdirectory. Returns `None` if it is missing or corrupt: the origin of
    /// the binlog files is then unknown, so they must be fetched from the source again.
    pub(crate) fn read(dir: &Path) -> Result<Option<Self>, RelayError> {
        let Some(text) = read_meta_text(dir)? else { return Ok(None) };
        let meta = toml::from_str(&text).inspect_err(|error| {
            warn!(folder = %dir.display(), %error, "relay.meta is corrupt; restarting the relay log in a new subdirectory");
        });
        Ok(meta.ok())
    }

    /// Atomically replaces the `relay.meta` in `dir`.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), RelayError> {
        let path = dir.join(META_FILE);
        let text = toml::to_string(self)
            .map_err(|e| RelayError::Corrupt(format!("cannot serialise {META_FILE}: {e}")))?;
        write_atomically(&path, &text)
    }
}

/// Fails if any subdirectory of the relay log has a newer format, whether or not the index file lists it.
pub(crate) fn check_format(log: &Path) -> Result<(), RelayError> {
    for entry in fs::read_dir(log).map_err(RelayError::io("read", log))? {
        let dir = entry.map_err(RelayError::io("read", log))?.path();
        if dir.file_name().and_then(|n| n.to_str()).and_then(name::parse).is_some() {
            read_meta_text(&dir)?;
        }
    }
    Ok(())
}

/// Returns the text of a subdirectory's `relay.meta`, or `None` if the file is missing. Fails if its format
/// is newer than this release supports.
fn read_meta_text(dir: &Path) -> Result<Option<String>, RelayError> {
    let path = dir.join(META_FILE);
    let bytes = match fs::read(&path) {
        Err(cause) if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        read => read.map_err(RelayError::io("read", &path))?,
    };
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let keys = toml::from_str::<toml::Table>(&text).ok();
    match keys.and_then(|keys| keys.get("format")?.as_integer()) {
        Some(found) if found > FORMAT_VERSION => {
            Err(RelayError::NewerFormat { path, found, known: FORMAT_VERSION })
        }
        _ => Ok(Some(text)),
    }
}
