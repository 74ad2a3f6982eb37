//! Lets one worker at a time log in to an account with a lockout policy, and passes each outcome on to all workers.
//!
//! The workers decide whether a login may be tried (`worker/dial/src/lockout`). Each of them has a copy of the records,
//! from which a new leader rebuilds this table.
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use dm_proto::worker::{LoginAccount, LoginState};
use tokio::sync::watch;

/// The next worker gets its turn after this time, so that a dead worker or a firewall does not block the others.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ACCOUNTS: usize = 4096;

struct Waiter {
    worker: String,
    request: u64,
    granted_at: Option<Instant>,
}

#[derive(Default)]
struct Account {
    /// The latest record, without a request.
    record: LoginAccount,
    /// In the order of arrival. A waiter stays until its worker withdraws the request.
    queue: Vec<Waiter>,
}

impl Account {
    /// Grants the turn to the next waiter unless another one is using it. Returns whether it did.
    fn grant_next(&mut self, now: Instant) -> bool {
        let is_using = |waiter: &Waiter| waiter.granted_at.is_some_and(|at| now < at + TURN_TIMEOUT);
        if self.queue.iter().any(is_using) {
            return false;
        }
        let Some(next) = self.queue.iter_mut().find(|waiter| waiter.granted_at.is_none()) else {
            return false;
        };
        next.granted_at = Some(now);
        true
    }
}

/// The accounts by name.
#[derive(Default)]
pub struct LoginTurns(watch::Sender<Table>);

/// The content of [`LoginTurns`], of which other modules only observe that it changes.
#[derive(Default)]
pub struct Table(BTreeMap<String, Account>);

impl LoginTurns {
    pub fn subscribe(&self) -> watch::Receiver<Table> {
        self.0.subscribe()
    }

    /// Merges the records of `worker`, and replaces its requests. One message both ends a turn and carries its outcome,
    /// so the next worker always knows that outcome.
    pub fn update(&self, worker: &str, state: LoginState, now: Instant) {
        self.0.send_modify(|Table(accounts)| {
            for reported in state.accounts {
                if accounts.len() >= MAX_ACCOUNTS && !accounts.contains_key(&reported.name) {
                    continue;
                }
                let account = accounts.entry(reported.name.clone()).or_default();
                let request = reported.request;
                if reported.version > account.record.version {
                    account.record = LoginAccount { request: 0, ..reported };
                }

                account.queue.retain(|waiter| waiter.worker != worker || waiter.request == request);
                if request != 0 && account.queue.iter().all(|waiter| waiter.worker != worker) {
                    account.queue.push(Waiter { worker: worker.to_owned(), request, granted_at: None });
                }
                account.grant_next(now);
            }
        });
    }

    /// Passes on the turns that have timed out.
    pub fn expire(&self, now: Instant) {
        self.0.send_if_modified(|Table(accounts)| {
            let mut has_granted = false;
            for account in accounts.values_mut() {
                has_granted |= account.grant_next(now);
            }
            has_granted
        });
    }

    /// Returns all records, with the requests of `worker` that are granted.
    pub fn for_worker(&self, worker: &str) -> LoginState {
        let with_grant = |account: &Account| {
            let granted =
                account.queue.iter().find(|waiter| waiter.worker == worker && waiter.granted_at.is_some());
            LoginAccount { request: granted.map_or(0, |waiter| waiter.request), ..account.record.clone() }
        };
        LoginState { accounts: self.0.borrow().0.values().map(with_grant).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_passes_on_with_its_outcome_or_after_the_timeout() {
        let turns = LoginTurns::default();
        let now = Instant::now();
        let report = |worker, version, request| {
            let account = LoginAccount { name: "a".into(), version, request, ..LoginAccount::default() };
            turns.update(worker, LoginState { accounts: vec![account] }, now);
        };
        let grants = || ["w1", "w2", "w3"].map(|worker| turns.for_worker(worker).accounts[0].request);

        report("w1", 1, 10);
        report("w2", 1, 20);
        report("w3", 1, 30);
        assert_eq!(grants(), [10, 0, 0]);

        report("w1", 2, 11);
        report("w3", 1, 30);
        assert_eq!(grants(), [0, 20, 0]);
        assert_eq!(turns.for_worker("w2").accounts[0].version, 2);

        turns.expire(now + TURN_TIMEOUT);
        assert_eq!(grants(), [0, 20, 30]);
    }
}
