//! The certificates of a process, which are reloaded when their files change.
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dm_proto::{config::TlsConfig, error::Error};
use parking_lot::RwLock;
use tracing::{info, warn};

use crate::tls_context::{PemFiles, TlsContext};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Certificates in use.
pub(crate) struct Credentials {
    pub config: TlsConfig,
    /// Whether the certificate must also be valid for a server.
    is_server: bool,
    /// The contents of the files at startup.
    loaded: PemFiles,
    tls_context: RwLock<Arc<TlsContext>>,
    /// Whether the files have become invalid, so that the previous certificates remain in use.
    stale: AtomicBool,
}

impl Credentials {
    /// Reads and validates the certificate files. With `is_server`, the certificate must also be valid for a
    /// server.
    pub(crate) fn load(config: &TlsConfig, is_server: bool) -> Result<Self, Error> {
        let loaded = PemFiles::read(config)?;
        let tls_context = RwLock::new(Arc::new(TlsContext::new(config, &loaded, is_server)?));
        Ok(Self { config: config.clone(), is_server, loaded, tls_context, stale: AtomicBool::new(false) })
    }

    /// Returns the TLS configuration for a new connection.
    pub(crate) fn tls_context(&self) -> Arc<TlsContext> {
        self.tls_context.read().clone()
    }

    /// Returns whether the last reload failed, so that the previous certificates remain in use.
    pub(crate) fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed)
    }

    /// Polls the certificate files forever and reloads them for new connections. While the files are invalid,
    /// the previous certificates remain in use and [`Self::is_stale`] is true.
    pub(crate) async fn watch_files(self: &Arc<Self>) -> std::convert::Infallible {
        let mut last = Ok(self.loaded.clone());
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let this = self.clone();
            // A hung disk must not block a runtime thread.
            let Ok(found) = tokio::task::spawn_blocking(move || PemFiles::read(&this.config)).await else {
                continue;
            };

            let changed = last != found;
            // Retry unchanged files too, because a certificate may have become valid in the meantime.
            if !changed && !self.is_stale() {
                continue;
            }

            let reloaded = found
                .as_ref()
                .map_err(Error::clone)
                .and_then(|files| TlsContext::new(&self.config, files, self.is_server));
            last = found;
            self.stale.store(reloaded.is_err(), Ordering::Relaxed);

            match reloaded {
                Ok(tls_context) => {
                    *self.tls_context.write() = Arc::new(tls_context);
                    info!("reloaded the TLS certificates; new connections use them");
                }
                Err(error) if changed => {
                    warn!(%error, "cannot reload the TLS certificates; the previous ones remain in use");
                }
                Err(_) => {}
            }
        }
    }
}
