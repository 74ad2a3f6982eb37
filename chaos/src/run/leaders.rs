//! Tracks leader changes in the masters' logs, which stay readable during a network partition.
use std::{
    io::{Read, Seek, SeekFrom},
    path::PathBuf,
    time::{Duration, Instant},
};

use dm_tests::Cluster;
use tokio_util::sync::CancellationToken;

use super::timeline::Timeline;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The messages that a master logs when it gains and loses leadership.
const LEADERSHIP_GAINED: &str = "the duties of the leader begin";
const LEADERSHIP_LOST: &str = "the duties of the leader have ended";

/// A master's log file, and the offset up to which it has been read.
struct Log {
    master: String,
    path: PathBuf,
    read: u64,
}

/// A master that became the leader.
#[derive(Debug, Clone)]
pub(crate) struct NewLeader {
    /// Seconds from the run's beginning.
    pub at: f64,
    pub master: String,
}

/// Records leader changes in the timeline until `stop` is cancelled, and returns the new leaders.
pub(super) fn watch(
    cluster: &Cluster,
    timeline: Timeline,
    stop: CancellationToken,
) -> impl Future<Output = Vec<NewLeader>> + use<> {
    let logs = cluster.names(true).into_iter().filter_map(|master| {
        let path = cluster.member(&master).ok()?.log();
        let read = std::fs::metadata(&path).map_or(0, |m| m.len());
        Some(Log { master, path, read })
    });
    let mut logs: Vec<Log> = logs.collect();

    async move {
        let mut leaders = Vec::new();
        while stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
            for log in &mut logs {
                // The file may not exist yet or may be rotating. The next poll retries.
                let text = log.new_lines().unwrap_or_default();
                for line in text.lines() {
                    if line.contains(LEADERSHIP_GAINED) {
                        timeline.record(format!("{} became the leader", log.master));
                        let at = timeline.seconds(Instant::now());
                        leaders.push(NewLeader { at, master: log.master.clone() });
                    } else if line.contains(LEADERSHIP_LOST) {
                        timeline.record(format!("{} is no longer the leader", log.master));
                    }
                }
            }
        }
        leaders
    }
}

impl Log {
    /// Returns the complete lines that were appended since the last call.
    fn new_lines(&mut self) -> std::io::Result<String> {
        let mut file = std::fs::File::open(&self.path)?;
        let length = file.metadata()?.len();
        if length == self.read {
            return Ok(String::new());
        }

        // A shorter file means that the log was rotated.
        if length < self.read {
            self.read = 0;
        }
        file.seek(SeekFrom::Start(self.read))?;
        let mut bytes = Vec::new();
        file.take(length - self.read).read_to_end(&mut bytes)?;

        let complete = bytes.iter().rposition(|b| *b == b'\n').map_or(0, |end| end + 1);
        bytes.truncate(complete);
        self.read += u64::try_from(complete).unwrap_or_default();
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_read_by_complete_lines_and_reread_after_rotation() {
        let scratch = dm_tests::Scratch::new("leaders").unwrap();
        let path = scratch.path().join("log");
        std::fs::write(&path, "one\ntw").unwrap();
        let mut log = Log { master: "m1".to_owned(), path: path.clone(), read: 0 };
        assert_eq!(log.new_lines().unwrap(), "one\n");
        std::fs::write(&path, "one\ntwo\n").unwrap();
        assert_eq!(log.new_lines().unwrap(), "two\n");
        assert_eq!(log.new_lines().unwrap(), "");
        std::fs::write(&path, "new\n").unwrap();
        assert_eq!(log.new_lines().unwrap(), "new\n");
    }
}
