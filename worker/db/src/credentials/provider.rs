//! Supplies the password of one credential to the logins, and decides when to read it again.
use std::{sync::Arc, time::Duration};

use dm_dial::{Account, Password, PasswordError, PasswordProvider, lockout::is_requested_by_command};
use dm_proto::config::{Credential, PasswordOrigin, format_account};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};
use tracing::{info, warn};

use super::{
    origin::{READ_TIMEOUT, read_password},
    rotation::Rotation,
};

/// How long a login waits for a password that it can try. This bridges a rotation whose two steps are a moment apart,
/// and leaves time for the connection within the callers' timeouts.
const LOGIN_WAIT: Duration = Duration::from_millis(2500);
/// How long a login waits for a new answer while the previous answer is still usable.
const REFRESH_WAIT: Duration = Duration::from_secs(1);
/// How often a waiting login checks whether the credential may be read again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum times between two reads of a credential.
struct ReadIntervals {
    /// While there is a password to try.
    usual: Duration,
    /// While logins wait for a password.
    urgent: Duration,
}

const FILE_INTERVALS: ReadIntervals = ReadIntervals { usual: POLL_INTERVAL, urgent: POLL_INTERVAL };
const PROGRAM_INTERVALS: ReadIntervals =
    ReadIntervals { usual: Duration::from_secs(30), urgent: Duration::from_secs(1) };

/// One credential, with what this process remembers of its passwords.
#[derive(Debug)]
pub(super) struct CredentialProvider {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    credential: Credential,
    memory: Mutex<Memory>,
    is_reading: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Memory {
    rotation: Rotation,
    /// When the last read has ended.
    read_at: Option<Instant>,
    /// Why the last read has failed.
    read_error: Option<String>,
}

impl CredentialProvider {
    pub(super) fn new(credential: Credential) -> Self {
        let shared = Shared { credential, memory: Mutex::default(), is_reading: watch::Sender::new(false) };
        Self { shared: Arc::new(shared) }
    }

    pub(super) fn credential(&self) -> &Credential {
        &self.shared.credential
    }

    /// Reads the credential if there is no password to try, and waits for the result.
    pub(super) async fn prefetch(&self) {
        if self.choose(&[]).is_none() {
            self.refresh(self.intervals().urgent, Instant::now() + READ_TIMEOUT).await;
        }
    }

    fn intervals(&self) -> ReadIntervals {
        match self.credential().origin {
            PasswordOrigin::File(_) => FILE_INTERVALS,
            PasswordOrigin::Program(_) => PROGRAM_INTERVALS,
        }
    }

    fn choose(&self, refused: &[Password]) -> Option<Password> {
        self.shared.memory.lock().rotation.choose(refused, Instant::now())
    }

    /// Returns a refused answer before its delay has ended, if the operator may just have restored it on the server.
    fn choose_for_command(&self, account: Account<'_>, refused: &[Password]) -> Option<Password> {
        let answer = self.shared.memory.lock().rotation.refused_answer()?;
        (!refused.contains(&answer) && is_requested_by_command(account, &answer)).then_some(answer)
    }

    /// Starts a read unless one is running or has ended within `interval`. Waits for a running read until `deadline`.
    async fn refresh(&self, interval: Duration, deadline: Instant) {
        let shared = &self.shared;
        {
            let memory = shared.memory.lock();
            let is_due = memory.read_at.is_none_or(|at| at.elapsed() >= interval);
            if is_due && !shared.is_reading.send_replace(true) {
                // The read has its own task and its own timeout. If it ended with the login that has started it, a
                // program that is slower than a login's timeout could never answer.
                tokio::spawn(read_and_remember(Arc::clone(shared)));
            }
        }

        let mut is_reading = shared.is_reading.subscribe();
        // After a timeout, the caller continues with what is remembered.
        let _ = timeout_at(deadline, is_reading.wait_for(|is_reading| !is_reading)).await;
    }

    async fn wait_for_password(
        &self,
        account: Account<'_>,
        refused: &[Password],
    ) -> Result<Password, PasswordError> {
        let deadline = Instant::now() + LOGIN_WAIT;
        let intervals = self.intervals();
        loop {
            if self.choose(refused).is_some() {
                // A refused answer is never tried again without asking the credential for a newer one.
                let is_refused = self.shared.memory.lock().rotation.refusal().is_some();
                let interval = if is_refused { intervals.urgent } else { intervals.usual };
                self.refresh(interval, Instant::now() + REFRESH_WAIT).await;
            } else {
                self.refresh(intervals.urgent, deadline).await;
            }

            if let Some(password) = self.choose(refused).or_else(|| self.choose_for_command(account, refused))
            {
                return Ok(password);
            }
            if Instant::now() >= deadline {
                return Err(self.explain_missing_password());
            }
            sleep_until(deadline.min(Instant::now() + POLL_INTERVAL)).await;
        }
    }

    fn explain_missing_password(&self) -> PasswordError {
        let name = &self.credential().name;
        let (PasswordOrigin::File(path) | PasswordOrigin::Program(path)) = &self.credential().origin;
        let memory = self.shared.memory.lock();
        match (&memory.read_error, memory.rotation.refusal()) {
            (Some(error), _) => PasswordError::Unavailable(format!("credential {name}: {error}")),
            (None, Some(refusal)) => PasswordError::Refused(format!(
                "the server has refused the password from {} (credential {name}): {refusal}",
                path.display()
            )),
            (None, None) => PasswordError::Unavailable(format!("credential {name} has not answered yet")),
        }
    }
}

async fn read_and_remember(shared: Arc<Shared>) {
    let result = read_password(&shared.credential).await;

    let credential = &shared.credential.name;
    let mut memory = shared.memory.lock();
    memory.read_at = Some(Instant::now());
    match result {
        Ok(password) => {
            if memory.read_error.take().is_some() {
                info!(%credential, "the credential is available again");
            }
            memory.rotation.record_answer(password, Instant::now());
        }
        Err(error) => {
            if memory.read_error.as_ref() != Some(&error) {
                warn!(%credential, %error, "the credential is unavailable");
            }
            memory.read_error = Some(error);
        }
    }
    shared.is_reading.send_replace(false);
}

impl PasswordProvider for CredentialProvider {
    fn password<'a>(
        &'a self,
        account: Account<'a>,
        refused: &'a [Password],
    ) -> BoxFuture<'a, Result<Password, PasswordError>> {
        Box::pin(async move {
            let credential = self.credential();
            if !credential.permits(account.host, account.port, account.user) {
                let own = format_account(&credential.user, &credential.host, credential.port);
                let message = format!("credential {} is for {own}, and not for {account}", credential.name);
                return Err(PasswordError::Forbidden(message));
            }
            self.wait_for_password(account, refused).await
        })
    }

    fn record_accepted(&self, password: &Password) {
        self.shared.memory.lock().rotation.record_accepted(password);
    }

    fn record_refused(&self, password: &Password, refusal: &str) {
        info!(credential = %self.credential().name, %refusal, "asking the credential again after a refused login");
        self.shared.memory.lock().rotation.record_refused(password, refusal, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use dm_dial::lockout::{Command, as_command};
    use dm_proto::config::CredentialConfig;

    use super::*;

    #[tokio::test]
    async fn a_command_tries_a_refused_password_without_delay() {
        let scratch = dm_tests::Scratch::new("credential").unwrap();
        let path = scratch.path().join("password");
        std::fs::write(&path, "restored\n").unwrap();
        let config = CredentialConfig {
            host: "db".into(),
            port: 1,
            user: "dm".into(),
            password_file: Some(path),
            ..CredentialConfig::default()
        };
        let provider = CredentialProvider::new(config.load("shop").unwrap());
        let account = Account { host: "db", port: 1, user: "dm" };
        provider.prefetch().await;
        provider.record_refused(&Password::new("restored"), "denied");

        let automatic = provider.password(account, &[]).await;
        assert!(matches!(automatic, Err(PasswordError::Refused(_))), "{automatic:?}");

        let doctor = Some(Command { id: 1, supplies_password: false });
        assert_eq!(as_command(doctor, provider.password(account, &[])).await.unwrap().expose(), "restored");
    }

    #[tokio::test]
    async fn logins_share_one_run_until_its_answer_is_refused() {
        let scratch = dm_tests::Scratch::new("credential").unwrap();
        let path = scratch.path().join("program");
        std::fs::write(&path, "#!/bin/sh\necho >> $0.runs\nwc -l < $0.runs\n").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
        let config = CredentialConfig {
            host: "db".into(),
            port: 1,
            user: "dm".into(),
            password_command: Some(path),
            ..CredentialConfig::default()
        };
        let provider = CredentialProvider::new(config.load("shop").unwrap());
        let account = Account { host: "db", port: 1, user: "dm" };

        let elsewhere = provider.password(Account { port: 2, ..account }, &[]).await;
        assert!(matches!(elsewhere, Err(PasswordError::Forbidden(_))), "{elsewhere:?}");

        futures::future::join_all((0..20).map(|_| provider.prefetch())).await;
        let first = provider.password(account, &[]).await.unwrap();
        assert_eq!(first.expose(), "1");

        provider.record_refused(&first, "denied");
        let refused = [first];
        let retry = async || Ok(Some(provider.password(account, &refused).await?));
        let second =
            dm_tests::wait_until_value(Duration::from_secs(60), "a new answer", retry).await.unwrap();
        assert_eq!(second.expose(), "2");
    }
}
