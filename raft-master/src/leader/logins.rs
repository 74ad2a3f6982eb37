//! Remembers which worker processes can log in to which servers, and limits how often the leader tries by itself.
//!
//! A result belongs to one worker process and one [`LoginId`], and exists only in the leader's memory. A restart, a
//! changed account and an election therefore each discard it.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use dm_proto::error::Error;
use parking_lot::Mutex;

use super::servers::{LoginId, Server, ServersBySource};

/// After this many rejected passwords in a row, only the operator's commands try an account. The first rejection may
/// concern one host. The second suggests a changed password, and more could lock the account.
const MAX_REJECTIONS_IN_A_ROW: u32 = 2;
/// The shortest time before the leader repeats a failed probe.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(20);
/// The delay before a failed probe is repeated is the time since the first failure, divided by this number. A server
/// blocks a host after 100 interrupted handshakes (`max_connect_errors`). With the growing delay, even a year of
/// failures has fewer probes than that.
const RETRY_DELAY_DIVISOR: u32 = 4;

/// The cause of a probe, with its time. A result from after that time is reused, so that many sources cost one login.
#[derive(Clone, Copy, Debug)]
pub enum Trigger {
    /// A command of the operator, who may just have repaired the access.
    Command(Instant),
    /// A duty of the leader, which repeats its probes.
    Duty(Instant),
}

/// Whether a worker can use a server.
#[derive(Clone, Debug)]
pub enum Access {
    Granted,
    Failed(LoginFailure),
    /// The worker runs an earlier version that cannot check the server.
    Unknown,
}

/// Why a worker cannot use a server.
#[derive(Clone, Debug)]
pub struct LoginFailure {
    pub error: Error,
    /// Whether the server has rejected the password, which counts towards locking the account.
    pub is_rejection: bool,
}

struct Probe {
    incarnation: u64,
    at: Instant,
    failure: Option<LoginFailure>,
    /// The first of the consecutive failures.
    failing_since: Instant,
    /// Whether another worker could use the server, so that the failure is the worker's and not the server's.
    is_confirmed: bool,
}

#[derive(Default)]
struct LoginHistory {
    /// The last probe of each worker.
    probes: BTreeMap<String, Probe>,
    rejections_in_a_row: u32,
    last_rejection: Option<LoginFailure>,
}

/// The results of the probes of all workers. A worker process is identified by its name and its incarnation.
#[derive(Default)]
pub struct Logins {
    by_login: Mutex<BTreeMap<LoginId, LoginHistory>>,
    without_access: Mutex<BTreeMap<String, BTreeSet<String>>>,
}

impl Logins {
    /// Returns the result that replaces a new probe, or `None` if the worker may try the login now.
    pub fn reusable_result(
        &self,
        login: LoginId,
        (worker, incarnation): (&str, u64),
        trigger: Trigger,
        now: Instant,
    ) -> Option<Access> {
        let by_login = self.by_login.lock();
        let history = by_login.get(&login)?;
        let last = history.probes.get(worker).filter(|probe| probe.incarnation == incarnation);

        let (Trigger::Command(since) | Trigger::Duty(since)) = trigger;
        if let Some(probe) = last.filter(|probe| probe.at > since) {
            return Some(probe.failure.clone().map_or(Access::Granted, Access::Failed));
        }
        if matches!(trigger, Trigger::Command(_)) {
            return None;
        }

        if let Some(probe) = last
            && let Some(failure) = &probe.failure
        {
            let delay = MIN_RETRY_DELAY.max((probe.at - probe.failing_since) / RETRY_DELAY_DIVISOR);
            if failure.is_rejection || now < probe.at + delay {
                return Some(Access::Failed(failure.clone()));
            }
        }
        if history.rejections_in_a_row >= MAX_REJECTIONS_IN_A_ROW {
            return history.last_rejection.clone().map(Access::Failed);
        }
        None
    }

    /// Records a probe that has ended `now`.
    pub fn record(
        &self,
        login: LoginId,
        (worker, incarnation): (&str, u64),
        failure: Option<LoginFailure>,
        now: Instant,
    ) {
        let mut by_login = self.by_login.lock();
        let history = by_login.entry(login).or_default();
        match &failure {
            None => history.rejections_in_a_row = 0,
            Some(failure) if failure.is_rejection => {
                history.rejections_in_a_row += 1;
                history.last_rejection = Some(failure.clone());
            }
            Some(_) => {}
        }

        let continued = history
            .probes
            .get(worker)
            .filter(|last| last.incarnation == incarnation && last.failure.is_some() && failure.is_some());
        let failing_since = continued.map_or(now, |last| last.failing_since);
        let is_confirmed = continued.is_some_and(|last| last.is_confirmed);
        history
            .probes
            .insert(worker.to_owned(), Probe { incarnation, at: now, failure, failing_since, is_confirmed });
    }

    /// Records that another worker can use the server on which `worker` has just failed.
    pub fn confirm_failure(&self, login: LoginId, worker: &str) {
        let mut by_login = self.by_login.lock();
        if let Some(probe) = by_login.get_mut(&login).and_then(|history| history.probes.get_mut(worker)) {
            probe.is_confirmed = probe.failure.is_some();
        }
    }

    /// Forgets the successful probes of a server whose owner cannot log in. The password may have been changed.
    pub fn forget_successes(&self, login: LoginId) {
        if let Some(history) = self.by_login.lock().get_mut(&login) {
            history.probes.retain(|_, probe| probe.failure.is_some());
        }
    }

    /// Returns since when the process is known to have access to all `servers`: the time of the oldest probe.
    pub fn granted_at(&self, servers: &[Server], (worker, incarnation): (&str, u64)) -> Option<Instant> {
        let by_login = self.by_login.lock();
        let granted_at = |server: &Server| {
            let probe = by_login.get(&server.login)?.probes.get(worker)?;
            (probe.incarnation == incarnation && probe.failure.is_none()).then_some(probe.at)
        };
        servers.iter().map(granted_at).collect::<Option<Vec<_>>>()?.into_iter().min()
    }

    /// Returns the error of a process that cannot use a server although another worker can.
    pub fn confirmed_failure(&self, login: LoginId, (worker, incarnation): (&str, u64)) -> Option<Error> {
        let by_login = self.by_login.lock();
        let probe = by_login.get(&login)?.probes.get(worker)?;
        let failure = probe.failure.as_ref()?;
        (probe.incarnation == incarnation && probe.is_confirmed).then(|| failure.error.clone())
    }

    /// Returns when the last probe of the worker has failed, so that a search can try the workers in turn.
    pub fn last_failure_at(&self, login: LoginId, worker: &str) -> Option<Instant> {
        let by_login = self.by_login.lock();
        let probe = by_login.get(&login)?.probes.get(worker)?;
        probe.failure.is_some().then_some(probe.at)
    }

    /// Returns whether nothing has been probed.
    pub fn is_empty(&self) -> bool {
        self.by_login.lock().is_empty()
    }

    /// Forgets the failures from an outage of each server in `working`, which would otherwise delay the next search.
    pub fn forget_outages(&self, working: &BTreeSet<LoginId>, now: Instant) {
        for (_, history) in self.by_login.lock().iter_mut().filter(|(login, _)| working.contains(login)) {
            // A recent failure is kept, because another worker's probe may be about to confirm it.
            let is_over = |probe: &Probe| {
                probe.failure.is_some() && !probe.is_confirmed && now >= probe.at + MIN_RETRY_DELAY
            };
            if history.probes.values().any(is_over) {
                history.probes.retain(|_, probe| !is_over(probe));
                history.rejections_in_a_row = 0;
            }
        }
    }

    /// Drops the results of logins and processes that no longer exist, and updates [`Self::workers_without_access`].
    /// `incarnations` has the registered process of each worker.
    pub fn refresh(&self, servers: &ServersBySource, incarnations: &BTreeMap<String, u64>) {
        let mut by_login = self.by_login.lock();
        let in_use: BTreeSet<LoginId> = servers.values().flatten().map(|server| server.login).collect();
        by_login.retain(|login, _| in_use.contains(login));
        for history in by_login.values_mut() {
            history.probes.retain(|worker, probe| incarnations.get(worker) == Some(&probe.incarnation));
        }

        let mut without_access: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for server in servers.values().flatten() {
            let probes = by_login.get(&server.login).into_iter().flat_map(|history| &history.probes);
            for (worker, _) in probes.filter(|(_, probe)| probe.is_confirmed) {
                without_access.entry(server.source_id.clone()).or_default().insert(worker.clone());
            }
        }
        *self.without_access.lock() = without_access;
    }

    /// Returns, by source, the workers that a failover should avoid. It never waits for a probe.
    pub fn workers_without_access(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.without_access.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::error::Code;

    use super::*;

    /// Lets a duty ask each worker every 30 s for a month while all fail, and returns the number of logins.
    fn count_logins(workers: &[&str], is_rejection: bool) -> usize {
        let logins = Logins::default();
        let login = LoginId::new("target");
        let start = Instant::now();
        let mut count = 0;
        for seconds in (0..30 * 86_400).step_by(30).map(Duration::from_secs) {
            let now = start + seconds;
            for worker in workers {
                if logins.reusable_result(login, (worker, 1), Trigger::Duty(now), now).is_none() {
                    let failure = LoginFailure { error: Code::DatabaseOpen.error("no"), is_rejection };
                    logins.record(login, (worker, 1), Some(failure), now);
                    count += 1;
                }
            }
        }
        count
    }

    #[test]
    fn a_duty_neither_locks_an_account_nor_blocks_a_host() {
        assert_eq!(count_logins(&["w1"], true), 1);
        assert_eq!(count_logins(&["w1", "w2", "w3", "w4"], true), 2);
        assert!((20..100).contains(&count_logins(&["w1"], false)));
    }
}
