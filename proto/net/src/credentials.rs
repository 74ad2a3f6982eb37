//! A program's certificates in use, renewed when their files change.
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

/// How often the files are read.
const READ_EVERY: Duration = Duration::from_secs(1);

/// Certificates in use.
pub struct Credentials {
    pub config: TlsConfig,
    /// The certificate must also be valid for a server.
    serves: bool,
    /// Content of the files at the start.
    loaded: Files,
    material: RwLock<Arc<Material>>,
    /// The files have changed and can't be used.
    stale: AtomicBool,
}

impl Credentials {
    /// Reads and checks the files.
    pub fn load(config: &TlsConfig, serves: bool) -> Result<Self, Error> {
        let loaded = Files::read(config)?;
        let material = RwLock::new(Arc::new(Material::new(config, &loaded, serves)?));
        Ok(Self { config: config.clone(), serves, loaded, material, stale: AtomicBool::new(false) })
    }

    /// The TLS settings for the next connection.
    pub fn material(&self) -> Arc<Material> {
        self.material.read().clone()
    }

    /// Whether the files have changed and can't be used.
    pub fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed)
    }

    /// Reads the files again and again while it is polled. New connections use the new certificates; files that can't be used change nothing.
    pub async fn follow(self: &Arc<Self>) -> std::convert::Infallible {
        let mut last = Ok(self.loaded.clone());
        loop {
            tokio::time::sleep(READ_EVERY).await;
            let this = self.clone();
            // A disk may hang, which must not block a thread of the connections.
            let Ok(found) = tokio::task::spawn_blocking(move || Files::read(&this.config)).await else {
                continue;
            };
            let changed = last != found;
            // Files that could not be used may have become valid since.
            if !changed && !self.is_stale() {
                continue;
            }
            let made = found
                .as_ref()
                .map_err(Error::clone)
                .and_then(|files| Material::new(&self.config, files, self.serves));
            last = found;
            self.stale.store(made.is_err(), Ordering::Relaxed);
            match made {
                Ok(material) => {
                    *self.material.write() = Arc::new(material);
                    info!("the certificate files have changed: new connections use the new ones");
                }
                Err(error) if changed => {
                    warn!(%error, "the certificate files have changed and can't be used: the former ones stay in use");
                }
                Err(_) => {}
            }
        }
    }
}
