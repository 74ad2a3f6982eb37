//! Passwords from outside: the credentials in this worker's configuration.
//!
//! A source or task file has only the name of a credential. [`login_for`] turns that name into the credential's TLS
//! settings and a provider of its password, which checks the host, the port and the user of every login.
mod origin;
mod provider;
mod rotation;

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use dm_dial::{Account, Password, PasswordError, PasswordProvider, PasswordSource, Tls};
use dm_proto::{
    config::{DatabaseTls, Endpoint, WorkerConfig},
    error::{Code, Error},
};
use futures::future::BoxFuture;

use self::provider::CredentialProvider;

/// The credentials belong to the process, so that all its tasks and checks share one answer and one run of a program.
static CREDENTIALS: OnceLock<BTreeMap<String, Arc<CredentialProvider>>> = OnceLock::new();

/// Makes the credentials of `worker` available to the logins of this process. Call it once, at the start.
pub fn install(worker: &WorkerConfig) -> Result<(), Error> {
    let mut providers = BTreeMap::new();
    for (name, config) in &worker.credentials {
        providers.insert(name.clone(), Arc::new(CredentialProvider::new(config.load(name)?)));
    }
    CREDENTIALS.set(providers).map_err(|_| Code::Internal.error("the credentials are already installed"))
}

/// The password and the TLS settings with which this worker logs in to a server.
pub struct Login {
    pub password: PasswordSource,
    /// `None` means that connections are not encrypted.
    pub tls: Option<Tls>,
    /// Whether the server may request the password in cleartext.
    pub allows_cleartext: bool,
}

/// Returns how to log in to `server`. If this worker lacks the credential that `server` names, the login will fail
/// before it connects.
pub fn login_for(server: &Endpoint) -> Login {
    let client = |tls: &Option<DatabaseTls>| tls.as_ref().map(DatabaseTls::client).cloned();
    let Some(name) = &server.credential else {
        let password = server.password.expose().into();
        return Login { password, tls: client(&server.tls), allows_cleartext: server.allows_cleartext };
    };

    match find(name) {
        Some(provider) => {
            let tls = client(&provider.credential().tls);
            let allows_cleartext = provider.credential().allows_cleartext;
            Login { password: PasswordSource::Provider(provider), tls, allows_cleartext }
        }
        None => {
            let provider = Arc::new(UndefinedCredential { name: name.clone() });
            Login { password: PasswordSource::Provider(provider), tls: None, allows_cleartext: false }
        }
    }
}

/// Waits until the credential of `server`, if it has one, has answered or failed. A login gives up on a slow program
/// and is retried, but a check has only one attempt.
pub async fn prefetch(server: &Endpoint) {
    if let Some(provider) = server.credential.as_deref().and_then(find) {
        provider.prefetch().await;
    }
}

fn find(name: &str) -> Option<Arc<CredentialProvider>> {
    CREDENTIALS.get()?.get(name).cloned()
}

/// Replaces a credential that this worker's configuration lacks.
#[derive(Debug)]
struct UndefinedCredential {
    name: String,
}

impl PasswordProvider for UndefinedCredential {
    fn password<'a>(
        &'a self,
        _: Account<'a>,
        _: &'a [Password],
    ) -> BoxFuture<'a, Result<Password, PasswordError>> {
        let message = format!("credential {} is not defined on this worker", self.name);
        Box::pin(std::future::ready(Err(PasswordError::Forbidden(message))))
    }

    fn record_accepted(&self, _: &Password) {}

    fn record_refused(&self, _: &Password, _: &str) {}
}
