//! What the cluster knows about an account with a lockout policy, and the rule that decides whether a login may reach
//! the server.

use std::collections::BTreeSet;

use super::Command;

/// The failed logins that the cluster spends on one password without a command of the operator.
const MAX_AUTOMATIC_FAILURES: usize = 3;
/// A higher limit of the server is treated as this one, so that a record stays small.
const MAX_LIMIT: usize = 32;
const MAX_REFUSALS: usize = 2 * MAX_LIMIT;

/// The policy and the recent failed logins of one account.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockoutRecord {
    /// Increases with each change. The copy with the highest version replaces the others.
    pub version: u64,
    /// The number of consecutive failed logins that locks the account, or 0 if the account has lost its policy.
    pub limit: u32,
    /// Whether the SQL driver by itself would spoil logins with the account's authentication plugin.
    pub needs_proxy: bool,
    /// The failed logins, oldest first.
    pub refusals: Vec<Refusal>,
}

/// One failed login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The name of the worker.
    pub worker: String,
    /// A short hash of the password.
    pub fingerprint: u32,
    /// The [`Command::id`] on whose behalf the worker has tried, or 0.
    pub command: u64,
    /// Whether another worker has logged in since, which resets the server's count. The refusal is kept, because the
    /// server may refuse only this worker's host.
    pub is_reset: bool,
}

/// A login that asks for admission.
#[derive(Clone, Debug)]
pub(super) struct Applicant {
    pub worker: String,
    pub fingerprint: u32,
    /// Whether this is the last password that the server has accepted from this worker.
    pub was_accepted: bool,
    /// Whether the password may have become valid since this worker has last tried it.
    pub may_be_valid_now: bool,
    pub command: Option<Command>,
}

impl LockoutRecord {
    /// Returns whether `login` may send its password to the server.
    pub(super) fn admits(&self, login: &Applicant) -> bool {
        let has_password = |refusal: &&Refusal| refusal.fingerprint == login.fingerprint;
        let in_a_row = self.counted().filter(has_password).count();
        let own: Vec<&Refusal> = self
            .refusals
            .iter()
            .filter(has_password)
            .filter(|refusal| refusal.worker == login.worker)
            .collect();
        let spare = self.spare_failures();

        // A command reaches several workers, and each of them with several requests. It still gets only one attempt.
        let is_spent = |command: &Command| {
            let mut earlier = self.counted().filter(has_password).chain(own.iter().copied());
            earlier.any(|refusal| refusal.command == command.id)
        };
        let command = login.command.filter(|command| !is_spent(command));

        if in_a_row == 0 && own.is_empty() {
            // A new password may take the last attempt, unless passwords keep changing and being refused, as tokens do.
            let refused: BTreeSet<u32> = self.counted().map(|refusal| refusal.fingerprint).collect();
            return spare > 0 || refused.len() < 2 || command.is_some();
        }
        if let Some(command) = command {
            return spare > 0 || command.supplies_password;
        }

        if spare == 0 || own.len() >= MAX_AUTOMATIC_FAILURES {
            return false;
        }
        if own.iter().any(|refusal| !refusal.is_reset) {
            return login.may_be_valid_now && self.counted().count() < MAX_AUTOMATIC_FAILURES;
        }

        // The server may refuse only the other workers' hosts. The last attempt is reserved for a worker that has used
        // the password, so that the probes of standby workers cannot shut out a task that works.
        let reserved = usize::from(!login.was_accepted);
        spare > reserved && in_a_row + reserved < MAX_AUTOMATIC_FAILURES
    }

    pub(super) fn add_refusal(&mut self, login: &Applicant) {
        if self.refusals.len() >= MAX_REFUSALS {
            self.refusals.remove(0);
        }
        self.refusals.push(Refusal {
            worker: login.worker.clone(),
            fingerprint: login.fingerprint,
            command: login.command.map_or(0, |command| command.id),
            is_reset: false,
        });
        self.version += 1;
    }

    pub(super) fn add_success(&mut self, login: &Applicant) {
        let previous = self.refusals.clone();

        // If the server had refused this very login, the account has been repaired, probably for the other workers too.
        let is_own = |refusal: &Refusal| refusal.worker == login.worker;
        if previous.iter().any(|refusal| is_own(refusal) && refusal.fingerprint == login.fingerprint) {
            self.refusals.clear();
        }
        self.refusals.retain(|refusal| !is_own(refusal));

        // The other workers may have tried a new password before the server had it, so they get their attempts back.
        if !login.was_accepted {
            self.refusals.retain(|refusal| refusal.fingerprint != login.fingerprint);
        }
        for refusal in &mut self.refusals {
            refusal.is_reset = true;
        }

        if self.refusals != previous {
            self.version += 1;
        }
    }

    /// Adopts the leader's copy unless it is outdated.
    pub(super) fn merge(&mut self, mut shared: Self) {
        // Equal versions differ if two workers have logged in without a leader. The server has counted the failures of both.
        if shared.version == self.version {
            let unshared = self.counted().filter(|refusal| !shared.refusals.contains(refusal));
            let unshared: Vec<Refusal> = unshared.cloned().collect();
            if !unshared.is_empty() && shared.refusals.len() < MAX_REFUSALS {
                shared.refusals.extend(unshared);
                shared.version += 1;
            }
        }

        if shared.version >= self.version {
            *self = shared;
        }
    }

    /// Tells the operator how near the lock is, and what causes another attempt.
    pub(super) fn describe(&self) -> String {
        let next = if self.spare_failures() > 0 {
            "a refused password is tried again only for a command, such as doctor or resume-task"
        } else {
            "the next one locks it, so a refused password is tried again only for change-password or start-task"
        };
        let failures = self.counted().count();
        format!("{} failed logins in a row lock the account, and it has {failures}; {next}", self.limit)
    }

    /// Returns the failed logins that the server is counting.
    fn counted(&self) -> impl Iterator<Item = &Refusal> {
        self.refusals.iter().filter(|refusal| !refusal.is_reset)
    }

    /// Returns how many more logins can fail without locking the account.
    fn spare_failures(&self) -> usize {
        (self.limit as usize).min(MAX_LIMIT).saturating_sub(self.counted().count() + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: u32 = 1;
    const NEW: u32 = 2;

    fn owner(worker: usize, fingerprint: u32) -> Applicant {
        let worker = format!("w{worker}");
        Applicant { worker, fingerprint, was_accepted: true, may_be_valid_now: false, command: None }
    }

    fn standby(worker: usize, fingerprint: u32) -> Applicant {
        Applicant { was_accepted: false, ..owner(worker, fingerprint) }
    }

    /// Lets the server refuse each of `logins` that is admitted, and returns their number.
    fn refuse(record: &mut LockoutRecord, logins: impl IntoIterator<Item = Applicant>) -> usize {
        let mut count = 0;
        for login in logins {
            if record.admits(&login) {
                record.add_refusal(&login);
                count += 1;
            }
        }
        count
    }

    #[test]
    fn neither_workers_nor_commands_reach_the_lock() {
        for limit in 2..10 {
            let mut record = LockoutRecord { limit, ..LockoutRecord::default() };
            let workers = || (0..100).map(|n| owner(n % 10, OLD));
            let mut failures = refuse(&mut record, workers());
            assert_eq!(failures, 3.min(limit as usize - 1));

            for id in 1..20 {
                let command = Some(Command { id, supplies_password: false });
                let cost = refuse(&mut record, workers().map(|login| Applicant { command, ..login }));
                assert!(cost <= 1);
                failures += cost;
            }
            assert_eq!(failures, limit as usize - 1);

            assert!(record.admits(&standby(0, NEW)));
            let command = Some(Command { id: 20, supplies_password: true });
            assert!(record.admits(&Applicant { command, ..owner(0, OLD) }));
            record.add_success(&owner(0, OLD));
            assert!(record.refusals.is_empty());
        }
    }

    #[test]
    fn refused_standbys_do_not_shut_out_an_owner() {
        for limit in 3..10 {
            let mut record = LockoutRecord { limit, ..LockoutRecord::default() };
            for _ in 0..20 {
                refuse(&mut record, (1..5).map(|n| standby(n, OLD)));
                assert!(record.admits(&owner(0, OLD)), "{record:?}");
                record.add_success(&owner(0, OLD));
            }
            assert_eq!(record.refusals.iter().filter(|refusal| refusal.worker == "w1").count(), 3);
        }
    }

    #[test]
    fn a_standby_that_tried_a_new_password_too_early_may_use_it_later() {
        let mut record = LockoutRecord { limit: 5, ..LockoutRecord::default() };
        let early = Applicant { may_be_valid_now: true, ..standby(1, NEW) };
        assert_eq!(refuse(&mut record, vec![early.clone(); 10]), 3);

        record.add_success(&Applicant { was_accepted: false, ..owner(0, NEW) });
        assert!(record.admits(&early));
    }

    #[test]
    fn failures_without_a_leader_add_up() {
        let mut copies = [0, 1].map(|_| LockoutRecord { limit: 5, ..LockoutRecord::default() });
        for (worker, copy) in copies.iter_mut().enumerate() {
            copy.add_refusal(&owner(worker, OLD));
        }

        let [mut first, mut second] = copies;
        second.merge(first.clone());
        first.merge(second.clone());
        assert_eq!((first.counted().count(), &first), (2, &second));
    }

    #[test]
    fn changing_passwords_stop_before_the_lock() {
        let mut record = LockoutRecord { limit: 5, ..LockoutRecord::default() };
        assert_eq!(refuse(&mut record, (0..100).map(|token| standby(0, token))), 4);

        let mut record = LockoutRecord { limit: 5, ..LockoutRecord::default() };
        let early = Applicant { may_be_valid_now: true, ..standby(0, NEW) };
        assert_eq!(refuse(&mut record, vec![early; 100]), 3);
    }
}
