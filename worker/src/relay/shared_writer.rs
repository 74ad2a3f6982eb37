//! Runs the relay log's writer on blocking threads, so that disk I/O does not stall async tasks.
use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use dm_binlog::type_code;
use dm_relay::{RelayError, RelayLog, RelayWriter};
use dm_worker_core::metrics::SourceRelayMetrics;
use dm_worker_db::failure::Failure;
use parking_lot::Mutex;
use tracing::Span;

use super::interruption::Interruption;

/// A handle to the relay log's only writer. A started operation runs to completion even if its caller is
/// cancelled, and later operations wait for it.
#[derive(Clone)]
pub(super) struct SharedWriter {
    /// `None` after [`Self::close`].
    writer: Arc<Mutex<Option<RelayWriter>>>,
    metrics: Arc<SourceRelayMetrics>,
}

/// The result of [`SharedWriter::write`].
pub(super) struct WrittenEvents {
    /// Whether the stream is confirmed to continue the stored events.
    pub is_verified: bool,
    pub heartbeats: usize,
}

impl SharedWriter {
    /// Opens the writer at the end of the events that are stored for `server`.
    pub(super) async fn open(
        log: Arc<RelayLog>,
        server: String,
        uuid: String,
        metrics: Arc<SourceRelayMetrics>,
    ) -> Result<Self, Interruption> {
        let opened = blocking(move || RelayWriter::open(log, &server, &uuid)).await?;
        let writer = opened.map_err(|e| Interruption::from_relay_error(&e, &metrics))?;
        Ok(Self { writer: Arc::new(Mutex::new(Some(writer))), metrics })
    }

    /// Runs `work` on a blocking thread with exclusive access to the writer. Fails if the writer is closed.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut RelayWriter) -> T + Send + 'static,
    ) -> Result<T, Interruption> {
        let writer = Arc::clone(&self.writer);
        let done = blocking(move || writer.lock().as_mut().map(work)).await?;
        done.ok_or_else(|| {
            Failure::internal("cannot write the relay log: its writer is already closed").into()
        })
    }

    /// Waits for a write in progress, updates `relay.meta`, and rejects all later work. That includes a write that was
    /// cancelled before its thread started, which would otherwise tell readers that the log still grows.
    pub(super) async fn close(self) -> Result<(), Interruption> {
        let writer = Arc::clone(&self.writer);
        let take = move || writer.lock().take();
        let written = blocking(move || take().map_or(Ok(()), |mut writer| writer.write_meta())).await?;
        written.map_err(|e| Interruption::from_relay_error(&e, &self.metrics))
    }

    /// Writes events, or parts of them, durably.
    pub(super) async fn write(&self, parts: Vec<Bytes>) -> Result<WrittenEvents, Interruption> {
        let metrics = Arc::clone(&self.metrics);
        let written = self.with(move |writer| {
            let began = Instant::now();
            let mut heartbeats = 0;
            for part in &parts {
                let Some(header) = writer.append(part)? else { continue };
                metrics.write_size.observe(header.event_size.into());
                if matches!(header.type_code, type_code::HEARTBEAT | type_code::HEARTBEAT_V2) {
                    heartbeats += 1;
                }
            }

            writer.flush()?;
            metrics.write_duration.observe(began.elapsed().as_secs_f64());
            Ok::<_, RelayError>(WrittenEvents { is_verified: writer.is_verified(), heartbeats })
        });
        written.await?.map_err(|e| Interruption::from_relay_error(&e, &self.metrics))
    }
}

/// Runs `work` on a blocking thread in the current span, and converts a panic to an error.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Interruption> {
    let span = Span::current();
    let done = tokio::task::spawn_blocking(move || span.in_scope(work)).await;
    done.map_err(|e| Failure::internal(format!("the relay log's writer thread failed: {e}")).into())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_binlog::Flavor;

    use super::*;
    use dm_worker_core::metrics::Metrics;

    /// The thread of a cancelled write can start after the relay log has stopped.
    #[tokio::test]
    async fn no_work_runs_after_the_writer_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        let log = RelayLog::open(directory.path(), Flavor::MySql).unwrap();
        let metrics = Metrics::new("w", Default::default()).unwrap().relay.for_source("s");
        let writer =
            SharedWriter::open(log, "mysql:u".to_owned(), "u".to_owned(), metrics).await.ok().unwrap();
        let late = writer.clone();
        assert!(late.with(|_| ()).await.is_ok());
        assert!(writer.close().await.is_ok());
        assert!(late.with(|_| ()).await.is_err());
    }
}
