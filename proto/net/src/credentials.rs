//! The certificates and the grants of a process, which are reloaded when their files change.
use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dm_proto::{
    config::TlsConfig,
    error::{Code, Error},
};
use parking_lot::RwLock;
use tokio::{sync::watch, time::sleep};
use tracing::{info, warn};

use crate::{
    access::AccessRules,
    tls_context::{PemFiles, TlsContext},
};

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Changed grants must read the same after this time. The first half of a file that is being written can be valid TOML.
const SETTLE_TIME: Duration = Duration::from_millis(200);

/// Reads the TLS settings of a process as its start does. It may block on the disk.
pub(crate) type ConfigReader = Box<dyn Fn() -> Result<Option<TlsConfig>, Error> + Send + Sync>;

/// Certificates and access rules in use.
pub(crate) struct Credentials {
    pub access: watch::Sender<AccessRules>,
    /// Without a reader, the grants never change.
    pub config_reader: OnceLock<ConfigReader>,
    /// Whether the certificate must also be valid for a server.
    is_server: bool,
    tls_context: RwLock<Arc<TlsContext>>,
    /// The contents of the files from which `tls_context` was built.
    files: RwLock<PemFiles>,
    /// Whether the files have become invalid, so that the previous certificates remain in use.
    stale: AtomicBool,
    /// Whether the configuration file has become invalid, so that the previous grants remain in use.
    stale_grants: AtomicBool,
}

/// What one poll has found on disk.
#[derive(Clone, PartialEq, Eq)]
struct Found {
    files: Result<PemFiles, Error>,
    config: Result<TlsConfig, Error>,
}

/// Whether each part of a [`Found`] is now in use.
struct Reloaded {
    certificates: Result<(), Error>,
    grants: Result<(), Error>,
}

impl Credentials {
    /// Reads and validates the certificate files. With `is_server`, the certificate must also be valid for a
    /// server.
    pub(crate) fn load(config: &TlsConfig, is_server: bool) -> Result<Self, Error> {
        let files = PemFiles::read(config)?;
        let tls_context = TlsContext::new(config, &files, is_server)?;
        let rules = AccessRules {
            config: Arc::new(config.clone()),
            authority_keys: tls_context.authority_keys.clone(),
            revoked_keys: BTreeSet::new(),
        };
        Ok(Self {
            access: watch::Sender::new(rules),
            config_reader: OnceLock::new(),
            is_server,
            tls_context: RwLock::new(Arc::new(tls_context)),
            files: RwLock::new(files),
            stale: AtomicBool::new(false),
            stale_grants: AtomicBool::new(false),
        })
    }

    /// Returns the TLS settings with the current grants.
    pub(crate) fn config(&self) -> Arc<TlsConfig> {
        Arc::clone(&self.access.borrow().config)
    }

    /// Returns the TLS configuration for a new connection.
    pub(crate) fn tls_context(&self) -> Arc<TlsContext> {
        self.tls_context.read().clone()
    }

    /// Returns whether the last reload failed, so that the previous certificates remain in use.
    pub(crate) fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Relaxed)
    }

    /// Returns whether the last reload failed, so that the previous grants remain in use.
    pub(crate) fn has_stale_grants(&self) -> bool {
        self.stale_grants.load(Ordering::Relaxed)
    }

    /// Polls the certificate files and the configuration file forever. While one of them is invalid, its previous
    /// content remains in use.
    pub(crate) async fn watch_files(self: &Arc<Self>) -> ! {
        let files = self.files.read().clone();
        let mut last = Found { files: Ok(files), config: Ok(TlsConfig::clone(&self.config())) };
        loop {
            sleep(RELOAD_INTERVAL).await;
            let Some(found) = self.read_files().await else { continue };
            if found.config != last.config {
                sleep(SETTLE_TIME).await;
                if self.read_files().await.is_none_or(|again| again.config != found.config) {
                    continue;
                }
            }

            // Retry unchanged files too, because a certificate may have become valid in the meantime.
            if found == last && !self.is_stale() && !self.has_stale_grants() {
                continue;
            }

            let reloaded = self.reload(&found);
            self.record_certificates(reloaded.certificates, found.files != last.files);
            self.record_grants(reloaded.grants, found.config != last.config);
            last = found;
        }
    }

    async fn read_files(self: &Arc<Self>) -> Option<Found> {
        let this = Arc::clone(self);
        // A hung disk must not block a runtime thread.
        let reading = move || Found { files: PemFiles::read(&this.config()), config: this.read_grants() };
        tokio::task::spawn_blocking(reading).await.ok()
    }

    /// Returns the current settings with the grants of the configuration file.
    fn read_grants(&self) -> Result<TlsConfig, Error> {
        let current = TlsConfig::clone(&self.config());
        let Some(read_config) = self.config_reader.get() else { return Ok(current) };

        // A file that has lost its end looks like this too, so only a restart may open the cluster to everybody.
        let needs_restart = |message: &str| {
            Code::TlsInvalid
                .error(message)
                .with_workaround("Restore the setting. If you mean to remove it, restart the process.")
        };
        let new =
            read_config()?.ok_or_else(|| needs_restart("the configuration file has no TLS settings"))?;
        if new.nodes.is_empty() && !current.nodes.is_empty() {
            return Err(needs_restart(
                "the configuration file has no `cert-allowed-cn`, which would give full access to every certificate",
            ));
        }
        Ok(TlsConfig { ca: current.ca, cert: current.cert, key: current.key, ..new })
    }

    /// Puts as much of `found` to use as is valid.
    fn reload(&self, found: &Found) -> Reloaded {
        // A certificate with a new common name is valid only together with the grants that list that name.
        if let (Ok(config), Ok(files)) = (&found.config, &found.files)
            && self.install(config, files).is_ok()
        {
            return Reloaded { certificates: Ok(()), grants: Ok(()) };
        }

        // A damaged certificate file must not delay the removal of a user, nor a damaged configuration a renewal.
        let certificates = found.files.clone().and_then(|files| self.install(&self.config(), &files));
        let files = self.files.read().clone();
        let grants = match &found.config {
            Ok(config) if *config == *self.config() => Ok(()),
            Ok(config) => self.install(config, &files),
            Err(error) => Err(error.clone()),
        };
        Reloaded { certificates, grants }
    }

    /// Uses these settings and files from now on. Fails if they would reject this process's own certificate.
    fn install(&self, config: &TlsConfig, files: &PemFiles) -> Result<(), Error> {
        let tls_context = TlsContext::new(config, files, self.is_server)?;

        // The rules change first. They would otherwise close a new connection for trusting a CA that they lack.
        self.access.send_if_modified(|rules| {
            let has_changed = *rules.config != *config || rules.authority_keys != tls_context.authority_keys;
            rules.config = Arc::new(config.clone());
            rules.authority_keys.clone_from(&tls_context.authority_keys);
            has_changed
        });
        *self.tls_context.write() = Arc::new(tls_context);
        *self.files.write() = files.clone();
        Ok(())
    }

    fn record_certificates(&self, reloaded: Result<(), Error>, has_changed: bool) {
        let was_stale = self.stale.swap(reloaded.is_err(), Ordering::Relaxed);
        match reloaded {
            Ok(()) if has_changed || was_stale => {
                info!("reloaded the TLS certificates; new connections use them");
            }
            Err(error) if has_changed || !was_stale => {
                warn!(%error, "cannot reload the TLS certificates; the previous ones remain in use");
            }
            Ok(()) | Err(_) => {}
        }
    }

    fn record_grants(&self, reloaded: Result<(), Error>, has_changed: bool) {
        let was_stale = self.stale_grants.swap(reloaded.is_err(), Ordering::Relaxed);
        match reloaded {
            Ok(()) if has_changed || was_stale => {
                info!(grants = ?self.config().grants(), "reloaded `cert-allowed-cn` and `[roles]`");
            }
            Err(error) if has_changed || !was_stale => {
                warn!(%error, "cannot reload `cert-allowed-cn` and `[roles]`; the previous grants remain in use");
            }
            Ok(()) | Err(_) => {}
        }
    }
}
