//! Where relay logs are on this worker's disk.
use std::{path::PathBuf, time::Duration};

use dm_proto::config::{RelayConfig, WorkerConfig};
use dm_relay::{RelayError, remove_abandoned};

/// A source that has moved away may come back within this.
const UNTOUCHED: Duration = Duration::from_secs(24 * 3600);

/// The relay log of one source.
pub fn folder_of(settings: &WorkerConfig, relay: &RelayConfig, source_id: &str) -> PathBuf {
    let base = match (&settings.relay_dir, &relay.dir) {
        (None, Some(dir)) => dir.join(as_file_name(&settings.name)),
        _ => own(settings),
    };
    base.join(as_file_name(source_id))
}

/// Where they are unless a source names a folder. Workers of one machine may share `relay-dir`.
fn own(settings: &WorkerConfig) -> PathBuf {
    match &settings.relay_dir {
        Some(dir) => dir.join(as_file_name(&settings.name)),
        None => settings.data_dir.join("relay"),
    }
}

/// Removes those of sources that this worker has not had for long. Blocks.
pub fn tidy(settings: &WorkerConfig, bound: &[String]) -> Result<(), RelayError> {
    let names: Vec<String> = bound.iter().map(|id| as_file_name(id)).collect();
    remove_abandoned(&own(settings), &names, UNTOUCHED)
}

/// A name that people gave, without what means something in a path.
fn as_file_name(name: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '@');
    name.chars().map(|c| if plain(c) { c.to_string() } else { format!("%{:02x}", u32::from(c)) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_in_their_folder() {
        assert_eq!(as_file_name("mysql-replica-01"), "mysql-replica-01");
        assert_eq!(as_file_name("../a b:1"), "%2e%2e%2fa%20b%3a1");
    }
}
