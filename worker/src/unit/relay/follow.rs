//! The stream of the source into the relay log.
use std::{sync::Arc, time::Instant};

use dm_binlog::{EventHeader, Flavor, type_code};
use dm_proto::{config::SourceConfig, worker::Stage};
use dm_relay::{Flow, RelayLog, Writer};
use dm_replication::{BinlogClient, ReplicationErrorKind};
use tracing::{info, warn};

use super::{
    actor::RelayActor,
    begin,
    ending::{Ending, Kind},
    folder::folder_of,
    shared_writer::SharedWriter,
    watch::watch_source,
};
use crate::{
    metrics::SourceRelayMetrics,
    source::{self, SourceIdentity, binlog_failure, connect_binlog},
    stream::{Feed, Reader},
};

/// Bytes of events that are written and flushed together.
const BATCH: usize = 4 << 20;

impl RelayActor {
    /// Writes what the source sends, until that fails. May be dropped at any point.
    pub(super) async fn follow(&mut self, source: Arc<SourceConfig>, serial: u64) -> Ending {
        match self.connect(&source, serial).await {
            Ok(never) => match never {},
            Err(ending) => ending,
        }
    }

    async fn connect(
        &mut self,
        source: &Arc<SourceConfig>,
        serial: u64,
    ) -> Result<std::convert::Infallible, Ending> {
        let metrics = self.process.metrics.relay.of(&self.source_id);
        let mut conn = source::connect(source).await?;
        let identity = SourceIdentity::read(&mut conn).await?;
        // It was only read from.
        let _ = conn.disconnect().await;
        let writer = self.writer(source, &identity, &metrics).await?;
        loop {
            let resumed = writer.with(Writer::resume).await?;
            let goes_on = resumed.is_some();
            let at = match resumed {
                Some(at) => at,
                None => begin::place(&self.process, &self.source_id, source, &identity).await?,
            };
            let client = connect_binlog(source, &identity, at.clone()).await?;
            let proven = prove(&writer, client, goes_on).await;
            let client = match proven {
                Ok(client) => client,
                Err(ending) if ending.kind == Kind::AnotherHistory => {
                    warn!(reason = %ending.failure, "the relay log begins anew");
                    writer.with(Writer::begin_anew).await?;
                    continue;
                }
                Err(ending) => return Err(ending),
            };
            info!(?at, "the relay log follows the source");
            self.status.set_stage(Stage::Running, serial, None);
            return tokio::select! {
                ended = self.write_on(&writer, client, &metrics) => ended,
                failure = watch_source(source, &self.status, &metrics) => Err(failure.into()),
            };
        }
    }

    /// The writer of the last stream, where it was only the connection that failed.
    async fn writer(
        &mut self,
        source: &SourceConfig,
        identity: &SourceIdentity,
        metrics: &Arc<SourceRelayMetrics>,
    ) -> Result<SharedWriter, Ending> {
        let server = identity.text();
        if let Some(writer) = &self.writer {
            let asked = server.clone();
            if writer.with(move |writer| writer.server() == asked && !writer.is_broken()).await? {
                return Ok(writer.clone());
            }
            self.writer = None;
        }
        let folder = folder_of(&self.process.settings, &source.relay, &self.source_id);
        let log =
            match self.status.log().filter(|log| log.path() == folder && log.flavor() == identity.flavor) {
                Some(log) => log,
                None => {
                    // The former one keeps its folder until nobody reads there any more.
                    if let Some(former) = self.status.log() {
                        former.set_flow(Flow::Off);
                    }
                    self.status.set_log(None);
                    let opened = RelayLog::open(&folder, identity.flavor);
                    let log = opened.map_err(|e| Ending::of_log(&e, metrics))?;
                    info!(folder = %folder.display(), "the relay log is kept here");
                    self.status.set_log(Some(Arc::clone(&log)));
                    log
                }
            };
        let writer = SharedWriter::open(log, server, uuid(identity), Arc::clone(metrics)).await?;
        self.writer = Some(writer.clone());
        Ok(writer)
    }

    async fn write_on(
        &self,
        writer: &SharedWriter,
        client: BinlogClient,
        metrics: &SourceRelayMetrics,
    ) -> Result<std::convert::Infallible, Ending> {
        let mut reader = Reader::start(Feed::of(client));
        let mut told = Instant::now();
        loop {
            let waiting = Instant::now();
            let mut next = Some(reader.next().await);
            metrics.read_duration.observe(waiting.elapsed().as_secs_f64());
            let (mut events, mut bytes) = (Vec::new(), 0);
            let mut lost = None;
            while let Some(event) = next {
                match event {
                    Ok(event) => {
                        if is_heartbeat(&event) {
                            self.status.heartbeat();
                        }
                        bytes += event.len();
                        events.push(event);
                    }
                    Err(failure) => lost = Some(failure),
                }
                next = if bytes < BATCH && lost.is_none() { reader.try_next() } else { None };
            }
            writer.write(events).await?;
            if let Some(failure) = lost {
                metrics.read_errors.inc();
                return Err(failure.into());
            }
            if told.elapsed().as_secs() >= 1 {
                told = Instant::now();
                self.status.set_gtids(writer.with(|writer| writer.gtids().to_string()).await?);
            }
        }
    }
}

fn is_heartbeat(event: &[u8]) -> bool {
    let kind = EventHeader::parse(event).map_or(0, |header| header.type_code);
    matches!(kind, type_code::HEARTBEAT | type_code::HEARTBEAT_V2)
}

/// Reads until the source has shown the last event that is kept, or a new file has begun.
async fn prove(
    writer: &SharedWriter,
    mut client: BinlogClient,
    goes_on: bool,
) -> Result<BinlogClient, Ending> {
    loop {
        let event = match client.next().await {
            Ok(event) => event,
            // The place is not there any more, or never was.
            Err(error)
                if goes_on
                    && (error.kind == ReplicationErrorKind::Purged || error.code == Some(1236))
                    && error.kind != ReplicationErrorKind::DuplicateServerId =>
            {
                return Err(Ending::another_history(error));
            }
            Err(error) => return Err(binlog_failure(&error).into()),
        };
        if goes_on && is_heartbeat(&event) {
            return Err(Ending::another_history(
                "there is no event at the position of the last one that is kept",
            ));
        }
        if writer.write(vec![event]).await? {
            return Ok(client);
        }
    }
}

/// After what DM names the folders of a server.
fn uuid(identity: &SourceIdentity) -> String {
    match identity.flavor {
        Flavor::MySql => identity.variable("server_uuid").to_owned(),
        Flavor::MariaDb => format!("{}-{}", identity.variable("gtid_domain_id"), identity.server_id),
    }
}
