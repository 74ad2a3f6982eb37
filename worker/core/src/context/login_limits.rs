//! Converts what the dialer knows about accounts with a lockout policy, for the leader and for the disk.
//!
//! Only a successful login can read a policy. Without the file, a cluster that restarts after a password has changed would
//! not know that its retries lock the account.
use std::path::{Path, PathBuf};

use dm_dial::lockout::{self, LockoutRecord, Refusal, SharedAccount};
use dm_proto::worker::{FailedLogin, LoginAccount, LoginState};
use parking_lot::Mutex;
use tracing::warn;

use super::message_file::{read_file, write_file};

const FILE_NAME: &str = "login-limits";

/// The worker's copy of the records of failed logins.
pub struct LoginLimits {
    path: PathBuf,
    /// The content on disk.
    stored: Mutex<LoginState>,
}

impl LoginLimits {
    /// Hands the file in `data_dir` to the dialer.
    pub(super) fn open(data_dir: &Path, worker: &str) -> Self {
        let path = data_dir.join(FILE_NAME);
        let stored = read_file(&path).unwrap_or_else(|error| {
            warn!(path = %path.display(), %error, "ignoring the stored limits of failed logins");
            None
        });
        let stored: LoginState = stored.unwrap_or_default();

        lockout::set_worker_name(worker);
        let limits = Self { path, stored: Mutex::new(stored.clone()) };
        limits.merge(stored);
        limits
    }

    /// Returns the records, and this worker's requests for turns.
    pub fn current(&self) -> LoginState {
        LoginState { accounts: lockout::shared_accounts().into_iter().map(to_message).collect() }
    }

    /// Adopts the later records of `state`, and the turns that it grants.
    pub fn merge(&self, state: LoginState) {
        lockout::merge_from_leader(state.accounts.into_iter().map(from_message).collect());
    }

    /// Writes the file if it is outdated. The next call repeats a failed attempt.
    pub(super) fn flush(&self) {
        let mut stored = self.stored.lock();
        let mut wanted = self.current();
        for account in &mut wanted.accounts {
            account.request = 0;
        }
        if wanted == *stored {
            return;
        }

        match write_file(&self.path, &wanted) {
            Ok(()) => *stored = wanted,
            Err(error) if dm_net::should_log("", FILE_NAME) => {
                warn!(path = %self.path.display(), %error, "keeping the limits of failed logins in memory only");
            }
            Err(_) => {}
        }
    }
}

fn to_message(SharedAccount { name, record, request }: SharedAccount) -> LoginAccount {
    let LockoutRecord { version, limit, needs_proxy, refusals } = record;
    let convert = |Refusal { worker, fingerprint, command, is_reset }| FailedLogin {
        worker,
        fingerprint,
        command,
        is_reset,
    };
    let failures = refusals.into_iter().map(convert).collect();
    LoginAccount { name, version, limit, needs_proxy, failures, request }
}

fn from_message(account: LoginAccount) -> SharedAccount {
    let LoginAccount { name, version, limit, needs_proxy, failures, request } = account;
    let convert = |FailedLogin { worker, fingerprint, command, is_reset }| Refusal {
        worker,
        fingerprint,
        command,
        is_reset,
    };
    let refusals = failures.into_iter().map(convert).collect();
    SharedAccount { name, record: LockoutRecord { version, limit, needs_proxy, refusals }, request }
}
