//! Streams the source's binlog into the relay log.
use std::{sync::Arc, time::Instant};

use dm_binlog::Flavor;
use dm_dial::error_number::ER_SOURCE_FATAL_ERROR_READING_BINLOG;
use dm_proto::{config::SourceConfig, worker::Stage};
use dm_relay::{RelayAvailability, RelayLog, RelayWriter};
use dm_replication::{BinlogClient, ReplicationErrorKind};
use dm_worker_core::{
    metrics::SourceRelayMetrics,
    stream::{BinlogFeed, BinlogReader},
};
use dm_worker_db::{
    server::ServerInfo,
    source::{self, binlog_failure, connect_binlog},
};
use tracing::{info, warn};

use super::{
    actor::RelayActor,
    directory::relay_directory,
    interruption::{Interruption, InterruptionKind},
    shared_writer::SharedWriter,
    start_position,
    watch::watch_source,
};

/// Bytes of events that are written and flushed together.
const MAX_BATCH_BYTES: usize = 4 << 20;

impl RelayActor {
    /// Writes the source's binlog to the relay log until an error occurs, and returns it. Safe to cancel.
    pub(super) async fn follow(&mut self, source: Arc<SourceConfig>, serial: u64) -> Interruption {
        match self.connect_and_relay(&source, serial).await {
            Ok(never) => never,
            Err(interruption) => interruption,
        }
    }

    /// Connects to the source and relays its binlog until an error occurs. Restarts the log if the binlog
    /// does not continue the stored events.
    async fn connect_and_relay(
        &mut self,
        source: &Arc<SourceConfig>,
        serial: u64,
    ) -> Result<!, Interruption> {
        let metrics = self.process.metrics.relay.for_source(&self.source_id);
        let mut conn = source::connect(source).await?;
        let identity = ServerInfo::of_source(&mut conn).await?;
        // The connection only read, so a failure to close it is harmless.
        let _ = conn.disconnect().await;

        let writer = self.reuse_or_open_writer(source, &identity, &metrics).await?;
        loop {
            let resumed = writer.with(RelayWriter::resume).await?;
            let resuming = resumed.is_some();
            let at = match resumed {
                Some(at) => at,
                None => {
                    start_position::choose_start_position(&self.process, &self.source_id, source, &identity)
                        .await?
                }
            };

            let client = connect_binlog(source, &identity, at.clone()).await?;
            let verified = verify_continuity(&writer, client, resuming).await;
            let client = match verified {
                Ok(client) => client,
                Err(interruption) if interruption.kind == InterruptionKind::Diverged => {
                    warn!(reason = %interruption.failure, "restarting the relay log");
                    writer.with(RelayWriter::restart_in_new_subdir).await?;
                    continue;
                }
                Err(interruption) => return Err(interruption),
            };

            info!(?at, "writing the source's binlog to the relay log");
            self.status.set_stage(Stage::Running, serial, None);
            return tokio::select! {
                ended = self.relay_events(&writer, client, &metrics) => ended,
                failure = watch_source(source, &self.status, &metrics) => Err(failure.into()),
                moved = identity.wait_for_move(&source.from) => Err(moved.into()),
            };
        }
    }

    /// Returns the previous writer if it is intact and belongs to the same server, and otherwise opens a new
    /// one.
    async fn reuse_or_open_writer(
        &mut self,
        source: &SourceConfig,
        identity: &ServerInfo,
        metrics: &Arc<SourceRelayMetrics>,
    ) -> Result<SharedWriter, Interruption> {
        let server = identity.unique_id();
        if let Some(writer) = &self.writer {
            let expected = server.clone();
            if writer.with(move |writer| writer.end_stream() && writer.server() == expected).await? {
                return Ok(writer.clone());
            }
            self.writer = None;
        }

        let directory = relay_directory(&self.process.settings, &source.relay, &self.source_id);
        let is_reusable = |log: &Arc<RelayLog>| log.path() == directory && log.flavor() == identity.flavor;
        let log = match self.status.log().filter(is_reusable) {
            Some(log) => log,
            None => {
                // The previous log holds its directory until its last reader is gone.
                if let Some(previous) = self.status.log() {
                    previous.set_availability(RelayAvailability::Inactive);
                }
                self.status.set_log(None);
                let opened = RelayLog::open(&directory, identity.flavor);
                let log = opened.map_err(|e| Interruption::from_relay_error(&e, metrics))?;
                info!(folder = %directory.display(), "opened the relay log");
                self.status.set_log(Some(Arc::clone(&log)));
                log
            }
        };

        let writer =
            SharedWriter::open(log, server, subdirectory_uuid(identity), Arc::clone(metrics)).await?;
        self.writer = Some(writer.clone());
        Ok(writer)
    }

    /// Writes the events from `client` in batches until the stream or a write fails.
    async fn relay_events(
        &self,
        writer: &SharedWriter,
        client: BinlogClient,
        metrics: &SourceRelayMetrics,
    ) -> Result<!, Interruption> {
        let mut reader = BinlogReader::start(BinlogFeed::from_client(client));
        let mut last_report = Instant::now();
        loop {
            let waiting = Instant::now();
            let mut next = Some(reader.next().await);
            metrics.read_duration.observe(waiting.elapsed().as_secs_f64());

            // The events that have already arrived join the batch.
            let mut events = Vec::new();
            let mut bytes = 0;
            let mut lost = None;
            while let Some(event) = next {
                match event {
                    Ok(event) => {
                        bytes += event.len();
                        events.push(event);
                    }
                    Err(failure) => lost = Some(failure),
                }
                next = if bytes < MAX_BATCH_BYTES && lost.is_none() { reader.try_next() } else { None };
            }

            for _ in 0..writer.write(events).await?.heartbeats {
                self.status.count_heartbeat();
            }
            if let Some(failure) = lost {
                metrics.read_errors.inc();
                return Err(failure.into());
            }

            if last_report.elapsed().as_secs() >= 1 {
                last_report = Instant::now();
                self.status.set_gtids(writer.with(|writer| writer.gtids().to_string()).await?);
            }
        }
    }
}

/// Feeds events to the writer until the source has repeated the last stored event or started a new file. When
/// `resuming`, a missing event means that the binlog has diverged.
async fn verify_continuity(
    writer: &SharedWriter,
    mut client: BinlogClient,
    resuming: bool,
) -> Result<BinlogClient, Interruption> {
    loop {
        let event = match client.next_part().await {
            Ok(event) => event,
            // The position was purged or never existed on this server.
            Err(error)
                if resuming
                    && (error.kind == ReplicationErrorKind::Purged
                        || error.code == Some(ER_SOURCE_FATAL_ERROR_READING_BINLOG))
                    && error.kind != ReplicationErrorKind::DuplicateServerId =>
            {
                return Err(Interruption::diverged(error));
            }
            Err(error) => return Err(binlog_failure(&error).into()),
        };

        let written = writer.write(vec![event]).await?;
        if resuming && written.heartbeats > 0 {
            return Err(Interruption::diverged(
                "the source has no event at the position of the last stored event",
            ));
        }
        if written.is_verified {
            return Ok(client);
        }
    }
}

/// Returns the part of a relay log subdirectory's name that identifies the server, as in DM: `server_uuid` on
/// MySQL, and `<gtid_domain_id>-<server_id>` on MariaDB, which has no UUID.
fn subdirectory_uuid(identity: &ServerInfo) -> String {
    match identity.flavor {
        Flavor::MySql => identity.variable("server_uuid").to_owned(),
        Flavor::MariaDb => format!("{}-{}", identity.variable("gtid_domain_id"), identity.server_id),
    }
}
