//! Reads the source's binlog for its positions, GTIDs and statements.
use std::fmt::Display;

use bytes::Bytes;
use dm_binlog::{Decoder, Event, EventHeader, PayloadParts};
use dm_proto::config::SourceConfig;
use dm_replication::{BinlogClient, StartAt};

use super::binlog::{connect_binlog, corrupt_event_failure, next_event_part};
use crate::{failure::Failure, server::ServerInfo};

/// A stream of decoded events that discards the data of a large compressed transaction as it arrives.
pub struct BinlogScan {
    client: BinlogClient,
    decoder: Decoder,
    /// The bytes that the last event borrows.
    event: Bytes,
}

impl BinlogScan {
    pub async fn open(source: &SourceConfig, identity: &ServerInfo, start: StartAt) -> Result<Self, Failure> {
        let client = connect_binlog(source, identity, start).await?;
        Ok(Self { client, decoder: Decoder::new(identity.flavor), event: Bytes::new() })
    }

    /// Waits for the next event. `location` describes its position in an error.
    pub async fn next<T: Display>(
        &mut self,
        location: impl Fn() -> T,
    ) -> Result<(EventHeader, Event<'_>), Failure> {
        let corrupt = |error| corrupt_event_failure(location(), error);
        self.event = next_event_part(&mut self.client).await?;
        let Some(mut parts) = PayloadParts::begin(&self.event, self.decoder.checksum()).map_err(corrupt)?
        else {
            return self.decoder.decode(&self.event).map_err(corrupt);
        };

        parts.push(&self.event).map_err(corrupt)?;
        while !parts.is_complete() {
            parts.push(&next_event_part(&mut self.client).await?).map_err(corrupt)?;
        }
        Ok((parts.header, Event::Payload(parts.event)))
    }

    pub async fn close(self) {
        self.client.close().await;
    }
}
