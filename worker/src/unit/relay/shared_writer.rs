//! The log's only writer, used from tasks that must not wait for a disk.
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Instant,
};

use bytes::Bytes;
use dm_relay::{RelayError, RelayLog, Writer};
use tracing::Span;

use super::ending::Ending;
use crate::{failure::Failure, metrics::SourceRelayMetrics};

/// What was begun with it is done to its end, also when nobody waits for it any more; whoever comes next waits.
#[derive(Clone)]
pub struct SharedWriter {
    writer: Arc<Mutex<Writer>>,
    metrics: Arc<SourceRelayMetrics>,
}

impl SharedWriter {
    /// Finds the end of what this server has sent before.
    pub async fn open(
        log: Arc<RelayLog>,
        server: String,
        uuid: String,
        metrics: Arc<SourceRelayMetrics>,
    ) -> Result<Self, Ending> {
        let opened = blocking(move || Writer::open(log, &server, &uuid)).await?;
        let writer = opened.map_err(|e| Ending::of_log(&e, &metrics))?;
        Ok(Self { writer: Arc::new(Mutex::new(writer)), metrics })
    }

    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writer) -> T + Send + 'static,
    ) -> Result<T, Ending> {
        let writer = Arc::clone(&self.writer);
        blocking(move || work(&mut writer.lock().unwrap_or_else(PoisonError::into_inner))).await
    }

    /// Writes events and makes them durable. Gives whether the source has shown by now that it goes on from what was kept.
    pub async fn write(&self, events: Vec<Bytes>) -> Result<bool, Ending> {
        let metrics = Arc::clone(&self.metrics);
        let written = self.with(move |writer| {
            let began = Instant::now();
            for event in &events {
                writer.take(event)?;
                metrics.write_size.observe(event.len() as f64);
            }
            writer.flush()?;
            metrics.write_duration.observe(began.elapsed().as_secs_f64());
            Ok::<_, RelayError>(writer.is_proven())
        });
        written.await?.map_err(|e| Ending::of_log(&e, &self.metrics))
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Ending> {
    let span = Span::current();
    let done = tokio::task::spawn_blocking(move || span.in_scope(work)).await;
    done.map_err(|e| Failure::internal(format!("writing the relay log broke: {e}")).into())
}
