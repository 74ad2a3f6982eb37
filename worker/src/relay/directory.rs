//! The directories of the relay logs on this worker.
use std::{path::PathBuf, time::Duration};

use dm_proto::config::{RelayConfig, WorkerConfig};
use dm_relay::{RelayError, remove_abandoned};

/// How long the relay log of an unbound source is kept, in case the source returns.
const ABANDONED_LOG_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Returns the directory of a source's relay log. The worker's `relay-dir` overrides the source's.
pub(super) fn relay_directory(settings: &WorkerConfig, relay: &RelayConfig, source_id: &str) -> PathBuf {
    let base = match (&settings.relay_dir, &relay.dir) {
        (None, Some(dir)) => dir.join(as_file_name(&settings.name)),
        _ => worker_relay_root(settings),
    };
    base.join(as_file_name(source_id))
}

/// Returns the worker's default parent directory for relay logs. It includes the worker's name if `relay-dir`
/// is set, because workers may share that.
fn worker_relay_root(settings: &WorkerConfig) -> PathBuf {
    match &settings.relay_dir {
        Some(dir) => dir.join(as_file_name(&settings.name)),
        None => settings.data_dir.join("relay"),
    }
}

/// Deletes the relay logs of sources that are not in `bound`, once their retention has expired. Performs
/// blocking I/O.
pub(super) fn remove_abandoned_logs(settings: &WorkerConfig, bound: &[String]) -> Result<(), RelayError> {
    let names: Vec<String> = bound.iter().map(|id| as_file_name(id)).collect();
    remove_abandoned(&worker_relay_root(settings), &names, ABANDONED_LOG_RETENTION)
}

/// Percent-encodes a user-defined name so that it is safe as one path component.
fn as_file_name(name: &str) -> String {
    let plain = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '@');
    name.chars().map(|c| if plain(c) { c.to_string() } else { format!("%{:02x}", u32::from(c)) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_escape_their_directory() {
        assert_eq!(as_file_name("mysql-replica-01"), "mysql-replica-01");
        assert_eq!(as_file_name("../a b:1"), "%2e%2e%2fa%20b%3a1");
    }
}
