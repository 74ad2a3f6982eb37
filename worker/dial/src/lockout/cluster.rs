//! Shares the records with the leader, and takes turns with the other workers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedMutexGuard, watch},
    time::timeout,
};

use super::{
    AccountGate, LockoutRecord,
    account::{ACCOUNTS, CHANGES},
};

/// Logins wait for a new leader for this long, which covers an election. Afterwards each worker decides alone, because
/// tasks must run without masters.
const LEADER_WAIT: Duration = Duration::from_secs(5);
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Queued logins share a turn for this long. That saves their round trips to the leader.
const TURN_REUSE: Duration = Duration::from_secs(1);

static WORKER_NAME: Mutex<String> = Mutex::new(String::new());
static LAST_LEADER_CONTACT: Mutex<Option<Instant>> = Mutex::new(None);

/// An account that has or has had a lockout policy, as a worker and the leader exchange it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedAccount {
    /// `user@host:port`.
    pub name: String,
    pub record: LockoutRecord,
    /// From a worker, its request for the turn to log in. From the leader, the request that it grants. 0 means none.
    pub request: u64,
}

/// Sets the name under which the failed logins of this process are recorded.
pub fn set_worker_name(name: &str) {
    name.clone_into(&mut WORKER_NAME.lock());
}

pub(super) fn worker_name() -> String {
    WORKER_NAME.lock().clone()
}

/// Returns a receiver that is notified when [`shared_accounts`] may have changed.
pub fn subscribe() -> watch::Receiver<()> {
    CHANGES.subscribe()
}

/// Returns the records and the requests of this process.
pub fn shared_accounts() -> Vec<SharedAccount> {
    let mut shared = Vec::new();
    for (name, gate) in &*ACCOUNTS.lock() {
        let state = gate.state.lock();
        if state.record.version > 0 {
            shared.push(SharedAccount {
                name: name.clone(),
                record: state.record.clone(),
                request: state.request,
            });
        }
    }
    shared
}

/// Adopts the leader's records unless they are outdated, and the turns that it grants.
pub fn merge_from_leader(accounts: Vec<SharedAccount>) {
    if accounts.is_empty() {
        return;
    }

    for SharedAccount { name, record, request } in accounts {
        let gate = AccountGate::named(&name);
        let mut state = gate.state.lock();
        state.record.merge(record);
        if request != 0 && request == state.request {
            state.granted_at.get_or_insert_with(Instant::now);
        }
    }
    CHANGES.send_replace(());
}

/// Records a message of a leader that grants turns. Leaders of earlier versions do not.
pub fn record_leader_contact() {
    *LAST_LEADER_CONTACT.lock() = Some(Instant::now());
}

fn has_leader() -> bool {
    LAST_LEADER_CONTACT.lock().is_some_and(|at| at.elapsed() < LEADER_WAIT)
}

/// The right to send a password of one account. Dropping it passes the right on.
pub(super) struct Turn {
    gate: Arc<AccountGate>,
    first_in_queue: Option<OwnedMutexGuard<()>>,
}

impl Turn {
    /// Waits for the earlier logins of this process, and then for those of the other workers. The record is current when
    /// this returns, because the leader sends it with the grant.
    pub(super) async fn wait(gate: &Arc<AccountGate>) -> Self {
        // The value exists from the start, so that its destructor withdraws the request of a login that is cancelled.
        gate.state.lock().waiting += 1;
        let mut turn = Self { gate: Arc::clone(gate), first_in_queue: None };
        turn.first_in_queue = Some(Arc::clone(&gate.queue).lock_owned().await);

        let mut changes = subscribe();
        {
            let mut state = gate.state.lock();
            if state.granted_at.is_none_or(|at| at.elapsed() >= TURN_REUSE) {
                state.request = rand::random::<u64>().max(1);
                state.granted_at = None;
                CHANGES.send_replace(());
            }
        }

        while gate.state.lock().granted_at.is_none() && has_leader() {
            // The timeout only makes the loop check the leader again.
            let _ = timeout(LEADER_CHECK_INTERVAL, changes.changed()).await;
        }
        turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.gate.state.lock();
        state.waiting -= 1;
        if state.waiting == 0 {
            state.request = 0;
            state.granted_at = None;
        }
        CHANGES.send_replace(());
    }
}
