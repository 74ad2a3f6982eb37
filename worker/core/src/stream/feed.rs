//! Reads binlog events from the source or from this worker's relay log of the source.
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use dm_binlog::{
    BinlogPosition, Decoder, Event, EventHeader, Flavor, Gap, GtidSet, StreamContinuity, type_code,
};
use dm_proto::{
    config::SourceConfig,
    error::{Code, Scope},
};
use dm_relay::RelayError;
use dm_replication::{BinlogClient, ReplicationError, StartAt};
use dm_worker_db::{
    failure::{Failure, RetryPolicy},
    server::ServerInfo,
    source::{binlog_failure, next_event_part, open_binlog},
};
use tracing::{info, warn};

use crate::{context::SubtaskContext, guards::is_ignored, status::RelayStatus};

/// How often a feed that reads from the source checks whether the relay log has caught up.
const RELAY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The name in `ignore-checking-items`.
const CONTINUITY_ITEM: &str = "binlog_continuity";

enum FeedInput {
    Source(Box<BinlogClient>),
    Relay(Box<dm_relay::RelayReader>),
}

/// A stream of binlog events that can switch from the source to the relay log between any two events.
pub struct BinlogFeed {
    input: FeedInput,
    relay_switch: Option<RelaySwitch>,
    /// Set if the feed may read the relay log.
    origin: Option<FeedOrigin>,
    /// Set for a feed whose events are applied.
    continuity: Option<StreamContinuity>,
}

/// The settings with which a feed returns from the relay log to the source.
struct FeedOrigin {
    source: Arc<SourceConfig>,
    identity: ServerInfo,
    relay: Arc<RelayStatus>,
}

/// An event after which a feed can continue from the relay log.
struct SwitchPoint {
    end_offset: u64,
    /// The relay log must have the same bytes, which shows that it holds the same binlog.
    event: Bytes,
}

/// The state that is needed to switch to the relay log.
struct RelaySwitch {
    relay: Arc<RelayStatus>,
    /// The identity of the source server.
    server: String,
    file: String,
    /// The last event that was read from a binlog file.
    last: Option<SwitchPoint>,
    /// The start GTIDs that a MariaDB source has not reached yet. Up to them, it omits transactions that the relay
    /// log would return, and that the reader would reject as out of order.
    unreached_gtids: Option<GtidSet>,
    /// Decodes MariaDB's GTID_LIST events.
    list_decoder: Decoder,
    polled_at: Instant,
}

impl BinlogFeed {
    /// Creates a feed that reads from an open source connection and never switches to the relay log.
    pub fn from_client(client: BinlogClient) -> Self {
        Self {
            input: FeedInput::Source(Box::new(client)),
            relay_switch: None,
            origin: None,
            continuity: None,
        }
    }

    /// Creates a feed that fails at the end of a relay log subdirectory, which `reader` reads from the beginning of a file.
    pub fn from_finished_relay_log(context: &SubtaskContext, reader: dm_relay::RelayReader) -> Self {
        let continuity = Self::continuity_check(context, &StartAt::beginning_of_oldest_file());
        Self { input: FeedInput::Relay(Box::new(reader)), relay_switch: None, origin: None, continuity }
    }

    /// Returns the check for a stream that starts `at`, unless the task ignores it.
    fn continuity_check(context: &SubtaskContext, at: &StartAt) -> Option<StreamContinuity> {
        if is_ignored(&context.subtask, CONTINUITY_ITEM) {
            return None;
        }

        Some(match at {
            StartAt::Position(position) => StreamContinuity::at_position(context.identity.flavor, position),
            StartAt::Gtid(omitted) => StreamContinuity::after_gtids(omitted),
        })
    }

    /// Opens a feed at `at`. Reads from the relay log if it is being written and has all events from there
    /// on. Otherwise connects to the source without waiting for the relay log.
    pub async fn open(context: &SubtaskContext, at: StartAt) -> Result<Self, ReplicationError> {
        let relay = context.process.statuses.relay(&context.source_id);
        let server = context.identity.unique_id();
        let origin = relay.clone().map(|relay| FeedOrigin {
            source: Arc::clone(&context.source),
            identity: context.identity.clone(),
            relay,
        });

        if let Some(log) = relay.as_ref().and_then(|relay| relay.log()) {
            match log.open_reader(&server, &at).await {
                Ok(Some(reader)) => {
                    info!(?at, "reading the binlog from the relay log");
                    // The relay log omits no transaction for a request by GTID, and starts at the beginning of a file.
                    // The continuity check must therefore expect that start.
                    let start =
                        if matches!(at, StartAt::Gtid(_)) { StartAt::beginning_of_oldest_file() } else { at };
                    let continuity = Self::continuity_check(context, &start);
                    return Ok(Self {
                        input: FeedInput::Relay(Box::new(reader)),
                        relay_switch: None,
                        origin,
                        continuity,
                    });
                }
                Ok(None) => {}
                Err(error) => {
                    warn!(%error, "cannot read the relay log");
                }
            }
        }

        let relay_switch = relay.map(|relay| RelaySwitch::new(relay, server, &at));
        let continuity = Self::continuity_check(context, &at);
        let client = open_binlog(&context.source, &context.identity, at).await?;
        Ok(Self { input: FeedInput::Source(Box::new(client)), relay_switch, origin, continuity })
    }

    /// Waits for the next event or part of an event. This is not cancellation safe: do not call it again after a cancelled call.
    pub async fn next(&mut self) -> Result<Bytes, Failure> {
        #[cfg(feature = "test-switches")]
        let event = {
            let mut event = self.read_next().await?;
            while crate::test_switches::drops_event(&event) {
                event = self.read_next().await?;
            }
            event
        };
        #[cfg(not(feature = "test-switches"))]
        let event = self.read_next().await?;

        if let Some(continuity) = &mut self.continuity
            && let Err(gap) = continuity.check(&event)
        {
            return Err(self.gap_failure(&gap));
        }
        Ok(event)
    }

    /// Returns the failure after which the next attempt reads the missing events again, from the source.
    fn gap_failure(&self, gap: &Gap) -> Failure {
        let failure = Failure::new(Code::BinlogGap, gap.to_string()).retry_policy(RetryPolicy::Retry);
        let FeedInput::Relay(reader) = &self.input else { return failure };
        reader.mark_damaged(&gap.expected.file);
        failure.context("in the relay log")
    }

    /// Continues from the source at the beginning of a file that the relay log cannot supply.
    async fn return_to_source(&mut self, file: &str) -> Result<(), Failure> {
        let Some(FeedOrigin { source, identity, relay }) = &self.origin else {
            return Err(Failure::internal("a feed without a relay log has read from one"));
        };

        warn!(file, "a relay log file is missing or has been truncated; reading it from the source");
        let at = StartAt::beginning_of_file(file);
        self.relay_switch = Some(RelaySwitch::new(Arc::clone(relay), identity.unique_id(), &at));

        let client = open_binlog(source, identity, at).await.map_err(|error| binlog_failure(&error))?;
        self.input = FeedInput::Source(Box::new(client));
        Ok(())
    }

    async fn read_next(&mut self) -> Result<Bytes, Failure> {
        if let Some(switch) = &mut self.relay_switch
            && switch.polled_at.elapsed() >= RELAY_POLL_INTERVAL
            && let Some(reader) = switch.try_open_relay().await
        {
            info!(file = %switch.file, "switching from the source to the relay log");
            self.relay_switch = None;
            let previous = std::mem::replace(&mut self.input, FeedInput::Relay(Box::new(reader)));
            previous.close().await;
        }

        loop {
            match &mut self.input {
                FeedInput::Relay(reader) => {
                    let event = reader.next().await;
                    let omissions = reader.take_omissions();
                    if let Some(continuity) = &mut self.continuity {
                        continuity.skip_padding(omissions.padding_bytes);
                        if omissions.has_completed_file {
                            continuity.confirm_file_end();
                        }
                    }

                    match event {
                        Err(RelayError::FileDamaged(file)) if self.origin.is_some() => {
                            Box::pin(self.return_to_source(&file)).await?
                        }
                        event => return event.map_err(relay_failure),
                    }
                }
                FeedInput::Source(client) => {
                    let was_inside_event = client.is_inside_event();
                    let event = next_event_part(client).await?;

                    if let Some(switch) = &mut self.relay_switch {
                        let is_part_of_event = was_inside_event || client.is_inside_event();
                        if is_part_of_event {
                            switch.last = None;
                        } else {
                            switch.record_event(&event);
                        }
                    }

                    return Ok(event);
                }
            }
        }
    }

    /// Returns whether events currently come from the relay log.
    pub fn is_relayed(&self) -> bool {
        matches!(self.input, FeedInput::Relay(_))
    }

    /// Closes the connection to the source, if there is one.
    pub async fn close(self) {
        self.input.close().await;
    }
}

impl FeedInput {
    async fn close(self) {
        if let Self::Source(client) = self {
            client.close().await;
        }
    }
}

impl RelaySwitch {
    fn new(relay: Arc<RelayStatus>, server: String, start: &StartAt) -> Self {
        let unreached_gtids = match start {
            StartAt::Gtid(gtids @ GtidSet::MariaDb(_)) => Some(gtids.clone()),
            _ => None,
        };
        Self {
            relay,
            server,
            file: String::new(),
            last: None,
            unreached_gtids,
            list_decoder: Decoder::new(Flavor::MariaDb),
            polled_at: Instant::now(),
        }
    }

    /// Removes the start GTIDs that a GTID_LIST event reports as reached. MariaDB sends this event at the start of a
    /// file, and after the last omitted transaction of each domain.
    fn record_reached_gtids(&mut self, kind: u8, event: &Bytes) {
        let Some(unreached) = &mut self.unreached_gtids else { return };
        self.list_decoder.observe_format_description(event);
        if kind == type_code::MARIA_GTID_LIST
            && let Ok((_, Event::MariaGtidList(list))) = self.list_decoder.decode(event)
        {
            unreached.subtract(&GtidSet::MariaDb(list.position()));
        }

        // A heartbeat means that the source is at the end of its binlog, so it has passed all start GTIDs.
        if unreached.is_empty() || kind == type_code::HEARTBEAT {
            self.unreached_gtids = None;
        }
    }

    /// Tracks the last event, after which the feed can switch to the relay log. A new file, or a logged event
    /// without a position, prevents a switch until the next event that has a position.
    fn record_event(&mut self, event: &Bytes) {
        let Ok(header) = EventHeader::parse(event) else { return };
        let kind = header.type_code;
        self.record_reached_gtids(kind, event);
        if matches!(kind, type_code::HEARTBEAT | type_code::HEARTBEAT_V2) {
            return;
        }

        match header.next_position() {
            Some(_) if self.unreached_gtids.is_some() => {}
            Some(end) => self.last = Some(SwitchPoint { end_offset: u64::from(end), event: event.clone() }),
            None if kind == type_code::ROTATE => {
                // An artificial ROTATE names the next file, or the file in which the stream starts.
                let mut decoder = Decoder::new(self.relay.log().map_or(Flavor::MySql, |l| l.flavor()));
                if let Ok((_, Event::Rotate(rotate))) = decoder.decode(event) {
                    self.file = String::from_utf8_lossy(rotate.file).into_owned();
                    self.last = None;
                }
            }
            // Some sources log no positions for the events inside a transaction. The feed cannot switch after such an
            // event, and the previous switch point is outdated.
            None if !header.is_artificial() && kind != type_code::FORMAT_DESCRIPTION => self.last = None,
            None => {}
        }
    }

    /// Opens the relay log directly after the last recorded event. Returns `None` if it does not have that
    /// event.
    async fn try_open_relay(&mut self) -> Option<dm_relay::RelayReader> {
        let last = self.last.as_ref()?;
        self.polled_at = Instant::now();

        let log = self.relay.log()?;
        let end = BinlogPosition::new(&self.file, last.end_offset);
        let found = log.open_reader_after(&self.server, &end, last.event.clone()).await;
        found.unwrap_or_else(|error| {
            warn!(%error, "cannot read the relay log");
            None
        })
    }
}

/// Converts a relay log error into a retryable failure. The next attempt verifies the source again, and reads
/// from it if necessary.
fn relay_failure(error: RelayError) -> Failure {
    Failure::new(Code::RelayWrite, "cannot read the relay log")
        .scope(Scope::Internal)
        .cause(error)
        .retry_policy(RetryPolicy::Unreachable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_switch_inside_a_transaction_without_positions() {
        let start = StartAt::Position(BinlogPosition::default());
        let mut change =
            RelaySwitch::new(Arc::new(RelayStatus::new(Default::default())), String::new(), &start);
        let mut end_after = |type_code, log_pos: u32, flags: u16| {
            let mut event = vec![0; 19];
            event[4] = type_code;
            event[13..17].copy_from_slice(&log_pos.to_le_bytes());
            event[17..].copy_from_slice(&flags.to_le_bytes());
            change.record_event(&event.into());
            change.last.as_ref().map(|last| last.end_offset)
        };
        assert_eq!(end_after(type_code::MARIA_GTID, 400, 0), Some(400));
        assert_eq!(end_after(type_code::MARIA_GTID_LIST, 400, 0x20), Some(400), "it is not in the file");
        assert_eq!(end_after(type_code::TABLE_MAP, 0, 0), None);
        assert_eq!(end_after(type_code::WRITE_ROWS_V1, 0, 0), None);
        assert_eq!(end_after(type_code::XID, 700, 0), Some(700));
        assert_eq!(end_after(type_code::HEARTBEAT_V2, 0, 0), Some(700));
    }
}
