//! What this process knows about each account. The state is global because the server's count is: it includes the
//! logins of every subtask, check and poll.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

use super::{LockoutRecord, Policy};
use crate::{Account, Password};

/// A login reads the policy again after this time, so that each poll of a running task notices a new policy.
const POLICY_MAX_AGE: Duration = Duration::from_secs(3);
/// Beyond this number, the accounts without a policy are forgotten.
const MAX_ACCOUNTS: usize = 4096;

pub(super) static ACCOUNTS: Mutex<BTreeMap<String, Arc<AccountGate>>> = Mutex::new(BTreeMap::new());
/// Signals that a record or a turn has changed.
pub(super) static CHANGES: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// Returns a hash that tells the passwords of one account apart. It is short because other workers receive it.
pub(crate) fn fingerprint(account: Account<'_>, password: &Password) -> u32 {
    let digest = Sha256::new().chain_update(account.to_string()).chain_update(password.as_bytes()).finalize();
    u32::from_le_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// How the SQL driver reaches a server without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// Directly, and after a refusal again through the proxy. Only for an account whose failures are not counted.
    Either,
    Direct,
    Proxy,
}

/// The gate of one account.
pub(crate) struct AccountGate {
    /// `user@host:port`.
    pub(super) name: String,
    pub(super) state: Mutex<AccountState>,
    /// Held by the one login of this process that may be in progress.
    pub(super) queue: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
pub(super) struct AccountState {
    /// The part that the cluster shares. Its version is 0 if the account has never had a policy.
    pub record: LockoutRecord,
    pub policy_read_at: Option<Instant>,
    /// The fingerprint of the last password that the server has accepted from this process.
    pub accepted: Option<u32>,
    pub last_refusal: Option<LastRefusal>,
    /// The number of logins that are waiting for the turn or using it.
    pub waiting: usize,
    /// The random id of the request for the turn, or 0 if there is none.
    pub request: u64,
    pub granted_at: Option<Instant>,
}

pub(super) struct LastRefusal {
    pub at: Instant,
    pub fingerprint: u32,
    pub code: u16,
    pub message: String,
}

impl AccountGate {
    pub(crate) fn of(account: Account<'_>) -> Arc<Self> {
        Self::named(&account.to_string())
    }

    pub(super) fn named(name: &str) -> Arc<Self> {
        let mut accounts = ACCOUNTS.lock();
        if accounts.len() >= MAX_ACCOUNTS {
            accounts.retain(|_, gate| gate.has_policy());
        }

        let new = || Arc::new(Self { name: name.to_owned(), state: Mutex::default(), queue: Arc::default() });
        Arc::clone(accounts.entry(name.to_owned()).or_insert_with(new))
    }

    pub(super) fn has_policy(&self) -> bool {
        self.state.lock().record.limit > 0
    }

    /// Returns whether the account may have a policy that nobody could read yet.
    pub(super) fn is_unknown(&self) -> bool {
        let state = self.state.lock();
        state.accepted.is_none() && state.record.version == 0
    }

    pub(crate) fn route(&self) -> Route {
        match self.state.lock().record {
            LockoutRecord { limit: 0, .. } => Route::Either,
            LockoutRecord { needs_proxy: true, .. } => Route::Proxy,
            _ => Route::Direct,
        }
    }

    /// Returns whether the caller, who has just logged in, should read the policy.
    pub(crate) fn is_policy_due(&self) -> bool {
        self.state.lock().policy_read_at.is_none_or(|at| at.elapsed() >= POLICY_MAX_AGE)
    }

    /// Records what a session has read. `None` means that the server does not tell, as a proxy may not.
    pub(crate) fn record_policy(&self, policy: Option<Policy>) {
        let mut state = self.state.lock();
        state.policy_read_at = Some(Instant::now());
        let Some(Policy { limit, needs_proxy }) = policy else { return };

        let record = &mut state.record;
        if record.limit != limit || record.needs_proxy != needs_proxy {
            tracing::info!(account = %self.name, limit, "the account's limit of failed logins has changed");
            record.limit = limit;
            record.needs_proxy = needs_proxy;
            record.version += 1;
            CHANGES.send_replace(());
        }
    }
}
