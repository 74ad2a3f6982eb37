//! The source fingerprint, which detects that a source no longer has the binlog that the task has read.
use std::time::Duration;

use dm_binlog::{BinlogLocation, BinlogPosition, Decoder, Event, EventHasher, EventHeader, type_code};
use dm_proto::{config::SourceConfig, error::Code};
use dm_replication::{RecoveryAction, ReplicationError, StartAt};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::binlog::{binlog_failure, corrupt_event_failure, open_binlog};
use crate::{connection::QueryTimeout, failure::Failure, server::ServerInfo};

const OPEN_TIMEOUT: QueryTimeout = QueryTimeout::source(Duration::from_secs(10)).with_code(Code::BinlogRead);
/// A server may search an entire binlog file for a GTID position before it sends anything.
const GTID_SEARCH_TIMEOUT: QueryTimeout =
    QueryTimeout::source(Duration::from_secs(60)).with_code(Code::BinlogRead);
/// Limits the events that are read at the start of a stream. Rotate, format description and GTID list events
/// come first.
const MAX_LEADING_EVENTS: usize = 8;
const AT_FILE_START: &str = "at the start of a binlog file";

/// Facts about a server's binlog that change if the binlog is reset or replaced. The field names are part of
/// the checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct SourceFingerprint {
    /// The identity of the server. It is empty in the first version of the format.
    #[serde(default)]
    pub server: String,
    pub file: String,
    /// The creation time of the file. After RESET MASTER, a file with the same name has a different time.
    pub created: u32,
    /// A transaction that has been applied on the target.
    #[serde(default)]
    pub applied: Option<AppliedEvent>,
    /// A later file that the stream has reached. It is checked after `file` has been purged.
    #[serde(default)]
    pub reached: Option<ReachedFile>,
    /// On MariaDB, a file position up to which everything is applied, with its GTID position.
    #[serde(default)]
    pub resume_at: Option<BinlogLocation>,
    /// The identities that `server` has had with the same binlog files. Release 0.4.0 drops them.
    #[serde(default)]
    pub previous_ids: Vec<String>,
}

/// A binlog file that the stream has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachedFile {
    pub file: String,
    /// The creation time of the file.
    pub created: u32,
}

/// The event that ended an applied transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct AppliedEvent {
    /// The GTID of the transaction, or empty if it has none.
    pub gtid: String,
    /// On MariaDB, the previous GTID in the same domain. It is empty for the first transaction.
    #[serde(default)]
    pub before: String,
    pub begin: u64,
    pub end: u64,
    /// The result of [`dm_binlog::hash_event`].
    pub hash: u64,
    /// A time that replicas preserve, or 0 if it is unknown. On MySQL it is the original commit time in microseconds.
    /// On MariaDB it is the time of the last statement in seconds; releases up to 0.3.0 stored that of the commit.
    pub committed: u64,
    /// Whether all earlier transactions in this server's binlog have been applied too.
    #[serde(default)]
    pub settled: bool,
}

/// The beginning of a binlog stream.
#[derive(Debug)]
pub struct BinlogStart {
    /// The creation time of the binlog file.
    pub created: u32,
    /// The `server_id` under which the file was created, if it is known.
    pub server_id: Option<u32>,
    /// The end position and the hash of the event at the requested position.
    pub event: Option<(u64, u64)>,
}

impl SourceFingerprint {
    /// Builds a fingerprint from the server's identity and the creation time of binlog file `file`.
    pub async fn read(source: &SourceConfig, identity: &ServerInfo, file: &str) -> Result<Self, Failure> {
        let found =
            read_stream_start(source, identity, StartAt::beginning_of_file(file), FirstEvent::Ignore).await?;
        let found = found.map_err(|e| binlog_failure(&e))?;
        Ok(Self {
            server: identity.unique_id(),
            file: file.to_owned(),
            created: found.created,
            ..Self::default()
        })
    }

    /// Serialises the fingerprint as JSON for the checkpoint.
    pub fn to_text(&self) -> String {
        let applied = self.applied.as_ref().map(|a| {
            json!({
                "gtid": a.gtid, "before": a.before, "begin": a.begin, "end": a.end, "hash": a.hash,
                "committed": a.committed, "settled": a.settled,
            })
        });
        let mut text =
            json!({"server": self.server, "file": self.file, "created": self.created, "applied": applied});

        if let Some(reached) = &self.reached {
            text["reached"] = json!(reached);
        }
        if let Some(resume_at) = &self.resume_at {
            text["resume_at"] = json!(resume_at);
        }
        if !self.previous_ids.is_empty() {
            text["previous_ids"] = json!(self.previous_ids);
        }
        text.to_string()
    }

    /// Returns whether the source has the applied event at its position, byte for byte, in a file that it has written itself.
    ///
    /// A replica that was made from a copy of the disk has the file too, but another `server_id`. The result is false
    /// for such a replica, because its later positions are its own, and it need not have logged what it has replicated.
    pub async fn is_in_binlog(&self, source: &SourceConfig, identity: &ServerInfo) -> Result<bool, Failure> {
        let Some(applied) = &self.applied else { return Ok(false) };
        let read =
            async |start, first_event| match read_stream_start(source, identity, start, first_event).await? {
                Err(error) if error.recovery_action() == RecoveryAction::Retry => Err(binlog_failure(&error)),
                response => Ok(response.ok()),
            };

        // The file's identity is checked first. In another file of the same name, the position may be inside an event,
        // about which the server would log an error.
        let file = read(StartAt::beginning_of_file(&self.file), FirstEvent::Ignore).await?;
        if file.is_none_or(|file| file.created != self.created || file.server_id != Some(identity.server_id))
        {
            return Ok(false);
        }

        let event =
            read(StartAt::at_or_before(BinlogPosition::new(&self.file, applied.begin)), FirstEvent::Hash)
                .await?;
        Ok(event.is_some_and(|found| self.matches(&found)))
    }

    /// Returns whether a stream that was opened at the applied event has begun with that event.
    pub fn matches(&self, found: &BinlogStart) -> bool {
        let event = self.applied.as_ref().map(|applied| (applied.end, applied.hash));
        found.created == self.created && event.is_some() && found.event == event
    }

    /// Parses a stored fingerprint, either JSON or the first format, `FILE CREATED`. Returns `None` for an
    /// empty string.
    pub fn parse(text: &str) -> Result<Option<Self>, Failure> {
        let broken = || {
            Failure::new(
                Code::CheckpointBroken,
                format!("cannot parse the source fingerprint in the checkpoint: {text:?}"),
            )
        };

        if text.is_empty() {
            return Ok(None);
        }
        if text.starts_with('{') {
            return serde_json::from_str(text).map(Some).map_err(|e| broken().cause(e));
        }

        let (file, created) = text.rsplit_once(' ').ok_or_else(broken)?;
        let created = created.parse().map_err(|_| broken())?;
        Ok(Some(Self { file: file.to_owned(), created, ..Self::default() }))
    }
}

/// What [`read_stream_start`] does with the event after the format description.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstEvent {
    Ignore,
    Hash,
}

/// Opens a binlog stream at `start`, and returns the creation time of its file. With `FirstEvent::Hash`, also
/// hashes the first event at that position.
///
/// The inner error comes from the replication connection, for example if the source rejects the position. The
/// outer error is a timeout or a corrupt stream.
pub async fn read_stream_start(
    source: &SourceConfig,
    identity: &ServerInfo,
    start: StartAt,
    first_event: FirstEvent,
) -> Result<Result<BinlogStart, ReplicationError>, Failure> {
    let timeout = if matches!(start, StartAt::Gtid(_)) { GTID_SEARCH_TIMEOUT } else { OPEN_TIMEOUT };
    timeout
        .run(
            "cannot open a binlog stream on the source",
            read_leading_events(source, identity, start, first_event),
        )
        .await
}

/// Reads the format description event at `start`, and optionally hashes the next event. The caller must apply
/// a timeout.
async fn read_leading_events(
    source: &SourceConfig,
    identity: &ServerInfo,
    start: StartAt,
    first_event: FirstEvent,
) -> Result<Result<BinlogStart, ReplicationError>, Failure> {
    let mut client = match open_binlog(source, identity, start).await {
        Ok(client) => client,
        Err(error) => return Ok(Err(error)),
    };

    let mut decoder = Decoder::new(identity.flavor);
    let mut found: Option<BinlogStart> = None;
    for _ in 0..MAX_LEADING_EVENTS {
        let bytes = match client.next_part().await {
            Ok(bytes) => bytes,
            Err(error) => return Ok(Err(error)),
        };
        // In another file of the same name, the position can be inside an event. The server then sends the bytes there as
        // if they were an event, which means that the expected event is missing, and not that the binlog is corrupt.
        let header = match EventHeader::parse(&bytes) {
            Ok(header) => header,
            Err(_) if found.is_some() => break,
            Err(error) => return Err(corrupt_event_failure(AT_FILE_START, error)),
        };
        if matches!(header.type_code, type_code::HEARTBEAT | type_code::HEARTBEAT_V2) {
            // The server has nothing more to send, so there is no event at this position.
            break;
        }

        if let Some(found) = &mut found
            && let Some(end) = header.next_position()
        {
            // Do not decode the event: a rows event would lack its table map.
            let mut hasher = EventHasher::new(&header, decoder.checksum());
            hasher.update(&bytes);
            while client.is_inside_event() {
                match client.next_part().await {
                    Ok(part) => hasher.update(&part),
                    Err(error) => return Ok(Err(error)),
                }
            }
            found.event = Some((u64::from(end), hasher.finish()));
            break;
        }

        let (header, event) = match decoder.decode(&bytes) {
            Ok(decoded) => decoded,
            Err(_) if found.is_some() => break,
            Err(error) => return Err(corrupt_event_failure(AT_FILE_START, error)),
        };
        if matches!(event, Event::Format(_)) {
            found = Some(BinlogStart {
                created: header.timestamp,
                server_id: Some(header.server_id),
                event: None,
            });
            if first_event == FirstEvent::Ignore {
                break;
            }
        }
    }

    client.close().await;
    match found {
        Some(found) => Ok(Ok(found)),
        None => Err(Failure::new(
            Code::BinlogCorrupt,
            "the binlog stream of the source does not begin with a format description event",
        )),
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::error::Scope;
    use dm_tests::{Database, DatabaseOptions, Server};

    use super::*;

    /// A promoted replica can have a file with the name and the creation time of its previous primary's file.
    #[tokio::test]
    async fn a_position_inside_an_event_is_not_in_the_binlog() {
        // The header of a query event with 64 bytes and no next position, as the zeros in a row can form one.
        const FALSE_HEADER: [u8; 19] = [1, 2, 3, 4, 2, 5, 6, 7, 8, 64, 0, 0, 0, 0, 0, 0, 0, 0, 0];

        for kind in [Server::MySql80, Server::MariaDb] {
            let server = Database::start(kind, DatabaseOptions::default()).await.unwrap();
            let hex = FALSE_HEADER.map(|byte| format!("{byte:02x}")).concat();
            let insert = format!("INSERT INTO d.t VALUES (CONCAT(x'{hex}', REPEAT('x', 100)))");
            server.run(&["CREATE DATABASE d", "CREATE TABLE d.t (b BLOB)", &insert]).await.unwrap();

            let index: String = server.value("SELECT @@log_bin_index").await.unwrap();
            let files = std::fs::read_to_string(index).unwrap();
            let file = files.lines().last().unwrap().rsplit('/').next().unwrap();
            let bytes = std::fs::read(server.dir().join("data").join(file)).unwrap();
            let begin = bytes.windows(FALSE_HEADER.len()).position(|window| window == FALSE_HEADER).unwrap();

            let source = server.source_config().unwrap();
            let identity = ServerInfo::at(&source.from, Scope::Upstream).await.unwrap();
            let mut fingerprint = SourceFingerprint::read(&source, &identity, file).await.unwrap();
            fingerprint.applied = Some(AppliedEvent { begin: begin as u64, ..AppliedEvent::default() });
            assert!(!fingerprint.is_in_binlog(&source, &identity).await.unwrap(), "{kind}");

            let start = StartAt::at_or_before(BinlogPosition::new(file, begin as u64));
            let found = read_stream_start(&source, &identity, start, FirstEvent::Hash).await.unwrap();
            assert!(!found.is_ok_and(|found| found.event.is_some()), "{kind}");
        }
    }

    /// Every format that a release has stored on a target must stay readable.
    #[test]
    fn parses_every_stored_format() {
        assert_eq!(SourceFingerprint::parse("").unwrap(), None);
        let first = SourceFingerprint::parse("my binlog.000001 1700000000").unwrap().unwrap();
        assert_eq!((first.file.as_str(), first.created), ("my binlog.000001", 1_700_000_000));
        assert!(first.server.is_empty() && first.applied.is_none());
        let second = r#"{"server":"mariadb:1:x","file":"binlog.000002","created":1700000001,"applied":{"gtid":"0-1-7","before":"0-1-6","begin":400,"end":431,"hash":18446744073709551615,"committed":1700000002}}"#;
        let golden = second.replace("2}}", r#"2,"settled":true}}"#);
        for (text, settled) in [(second, false), (&golden, true)] {
            let applied = SourceFingerprint::parse(text).unwrap().unwrap().applied.unwrap();
            assert_eq!((applied.begin, applied.end, applied.hash), (400, 431, u64::MAX));
            assert_eq!(applied.settled, settled);
        }
        assert_eq!(SourceFingerprint::parse(&golden).unwrap().unwrap().to_text(), golden);
        let third = golden.replace("}}", r#"},"reached":{"created":1700000003,"file":"binlog.000003"}}"#);
        let fingerprint = SourceFingerprint::parse(&third).unwrap().unwrap();
        assert_eq!(fingerprint.reached.as_ref().unwrap().created, 1_700_000_003);
        assert_eq!(SourceFingerprint::parse(&fingerprint.to_text()).unwrap().unwrap(), fingerprint);
        for broken in ["x", "binlog.000001 x", "{\"file\":1}"] {
            assert!(SourceFingerprint::parse(broken).is_err(), "{broken}");
        }
    }
}
