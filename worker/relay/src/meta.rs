//! `relay.meta`: how far a folder has got, for people and for DM, and whose binlog it is.
use std::{fs, io::ErrorKind, path::Path};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{durable::replace, error::RelayError, name};

const NAME: &str = "relay.meta";
/// The format of a relay log. A `relay.meta` without the key `format` has this one.
const FORMAT: i64 = 1;

/// The first three keys are DM's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct Meta {
    pub binlog_name: String,
    pub binlog_pos: u64,
    pub binlog_gtid: String,
    /// Identity of the server, more exact than the folder's name.
    pub server: String,
}

impl Meta {
    /// `None` where there is none, or a damaged one: whose files these are is not known then, and the source sends them again.
    pub fn read(dir: &Path) -> Result<Option<Self>, RelayError> {
        let Some(text) = text(dir)? else { return Ok(None) };
        let meta = toml::from_str(&text).inspect_err(|error| {
            warn!(folder = %dir.display(), %error, "relay.meta is damaged: the relay log begins anew in another folder");
        });
        Ok(meta.ok())
    }

    pub fn write(&self, dir: &Path) -> Result<(), RelayError> {
        let path = dir.join(NAME);
        let text = toml::to_string(self).map_err(|e| RelayError::Damaged(format!("{NAME}: {e}")))?;
        replace(&path, &text)
    }
}

/// Refuses a relay log that has a folder of a later format, whatever its index says.
pub(crate) fn check_format(log: &Path) -> Result<(), RelayError> {
    for entry in fs::read_dir(log).map_err(RelayError::io("read", log))? {
        let dir = entry.map_err(RelayError::io("read", log))?.path();
        if dir.file_name().and_then(|n| n.to_str()).and_then(name::parse).is_some() {
            text(&dir)?;
        }
    }
    Ok(())
}

/// The text of a folder's `relay.meta`, unless it is of a later format.
fn text(dir: &Path) -> Result<Option<String>, RelayError> {
    let path = dir.join(NAME);
    let bytes = match fs::read(&path) {
        Err(cause) if matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        read => read.map_err(RelayError::io("read", &path))?,
    };
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let keys = toml::from_str::<toml::Table>(&text).ok();
    match keys.and_then(|keys| keys.get("format")?.as_integer()) {
        Some(found) if found > FORMAT => Err(RelayError::Later { path, found, known: FORMAT }),
        _ => Ok(Some(text)),
    }
}
