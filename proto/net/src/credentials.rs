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

use crate::material::{Files, Material};

const READ_EVERY: Duration = Duration::from_secs(1);

/// Certificates in use.
pub struct Credentials {
    pub config: TlsConfig,
    /// Whether the certificate must also be valid for a server.
    serves: bool,
    /// The contents of the files at startup.
    loaded: Files,
    material: RwLock<Arc<Material>>,
    /// Whether the files have become invalid, so that the previous certificates remain in use.
    stale: AtomicBool,
}

impl Credentials {
    /// Reads and validates the certificate files. With `is_server`, the certificate must also be valid for a
    /// server.
    pub fn load(config: &TlsConfig, is_server: bool) -> Result<Self, Error> {
        let loaded = Files::read(config)?;
        let material = RwLock::new(Arc::new(Material::new(config, &loaded, is_server)?));
        Ok(Self {
            config: config.clone(),
            serves: is_server,
            loaded,
            material,
            stale: AtomicBool::new(false),
        })
    }

    /// Returns the TLS configuration for a new connection.
    pub fn material(&self) -> Arc<Material> {
        self.material.read().clone()
    }

    /// Returns whether the last reload failed, so that the previous certificates remain in use.
    pub fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed)
    }

    /// Polls the certificate files forever and reloads them for new connections. Invalid files are ignored.
    pub async fn follow(self: &Arc<Self>) -> std::convert::Infallible {
        let mut last = Ok(self.loaded.clone());
        loop {
            tokio::time::sleep(READ_EVERY).await;
            let this = self.clone();
            // A hung disk must not block a runtime thread.
            let Ok(found) = tokio::task::spawn_blocking(move || Files::read(&this.config)).await else {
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
                .and_then(|files| Material::new(&self.config, files, self.serves));
            last = found;
            self.stale.store(reloaded.is_err(), Ordering::Relaxed);
            match reloaded {
                Ok(material) => {
                    *self.material.write() = Arc::new(material);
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
