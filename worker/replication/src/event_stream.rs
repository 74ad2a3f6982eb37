//! The binlog events that one connection delivers after its dump command.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use dm_binlog::{EventHeader, Flavor, type_code as code};
use tokio::time::timeout;

use crate::config::{ReplicationConfig, StartAt};
use crate::connection::Connection;
use crate::dump;
use crate::error::ReplicationError;
use crate::packet::{PacketStream, SplitRule, is_eof, status};

/// The initial read timeout for a MariaDB stream that starts at a GTID position. The server may scan a whole
/// file for the position, and sends no heartbeats meanwhile.
const GTID_SEARCH_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection on which the source sends its binlog.
#[derive(Debug)]
pub(crate) struct EventStream {
    packets: PacketStream,
    read_timeout: Duration,
    /// Whether MariaDB may still be searching for the requested GTID position.
    searching_gtid: bool,
    /// The bytes that remain of an event which is being returned in parts.
    unread_event_bytes: usize,
}

impl EventStream {
    /// Requests the binlog from `config.start` on an open connection.
    pub(crate) async fn request(
        mut conn: Connection,
        config: &ReplicationConfig,
    ) -> Result<Self, ReplicationError> {
        match timeout(config.connect_timeout, dump::request_binlog(&mut conn, config)).await {
            Ok(result) => result?,
            Err(_) => {
                return Err(ReplicationError::lost("timed out requesting the binlog stream from the source"));
            }
        }

        Ok(Self {
            packets: conn.packets,
            read_timeout: config.read_timeout,
            searching_gtid: config.flavor == Flavor::MariaDb && matches!(config.start, StartAt::Gtid(_)),
            unread_event_bytes: 0,
        })
    }

    /// Returns whether further parts of the last event follow.
    pub(crate) fn is_inside_event(&self) -> bool {
        self.unread_event_bytes > 0
    }

    /// Reads an event, or a part of an event that `splits` selects.
    pub(crate) async fn read_event(&mut self, splits: SplitRule) -> Result<Bytes, ReplicationError> {
        let idle_timeout =
            if self.searching_gtid { self.read_timeout.max(GTID_SEARCH_TIMEOUT) } else { self.read_timeout };
        let mut packet = self.packets.read_part(idle_timeout, splits).await?;

        // Only the first part of an event has a status byte.
        if self.is_inside_event() {
            self.unread_event_bytes = self.unread_event_bytes.saturating_sub(packet.len());
            return Ok(packet);
        }

        match packet.first() {
            Some(&status::OK) => {
                packet.advance(1);
                self.searching_gtid &= is_file_header_event(&packet);
                if self.packets.is_splitting()
                    && let Ok(header) = EventHeader::parse(&packet)
                {
                    self.unread_event_bytes = (header.event_size as usize).saturating_sub(packet.len());
                }
                Ok(packet)
            }
            Some(&status::ERR) => Err(ReplicationError::from_packet(&packet)),
            // A server that shuts down sends EOF, as at the end of a non-blocking dump.
            _ if is_eof(&packet) => Err(ReplicationError::lost("the source ended the binlog stream")),
            _ => Err(ReplicationError::protocol(
                "the binlog stream from the source contains data that is not an event",
            )),
        }
    }

    /// Closes the connection.
    pub(crate) async fn close(self) {
        self.packets.shutdown().await;
    }
}

/// Returns whether the event belongs to the start of a binlog file, which MariaDB sends before it searches
/// for a GTID position.
fn is_file_header_event(event: &[u8]) -> bool {
    let first = [
        code::ROTATE,
        code::FORMAT_DESCRIPTION,
        code::MARIA_START_ENCRYPTION,
        code::MARIA_GTID_LIST,
        code::MARIA_BINLOG_CHECKPOINT,
    ];
    event.get(4).is_some_and(|type_code| first.contains(type_code))
}
