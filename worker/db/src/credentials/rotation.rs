//! Chooses the password to try while a credential and its server change at different moments. It uses no clock.
//!
//! - If the server changes first, it refuses the credential's answer. That answer is then rarely tried, because each
//!   refusal counts towards locking the account. A new answer is tried at once.
//! - If the credential changes first, the server refuses the new answer. The previous password is then used until the
//!   server refuses it too, which shows that the server has changed.
use std::time::Duration;

use dm_dial::Password;
use tokio::time::Instant;

/// How long an answer is still used while the credential fails.
const MAX_ANSWER_AGE: Duration = Duration::from_secs(600);
/// How long a password rests after its first, its second and each further refusal. A worker that starts in the middle of
/// a rotation has no previous password, so it must try a refused one again.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_secs(10), Duration::from_secs(30), Duration::from_secs(60)];

/// What a worker knows about the passwords of one credential.
#[derive(Debug, Default)]
pub(super) struct Rotation {
    answer: Option<Answer>,
    /// The password of the last successful login, unless the server has refused it since.
    accepted: Option<Password>,
}

/// The last password that the credential has returned.
#[derive(Debug)]
struct Answer {
    password: Password,
    read_at: Instant,
    refusal: Option<Refusal>,
}

#[derive(Debug)]
struct Refusal {
    /// The server's error.
    message: String,
    count: usize,
    retry_at: Instant,
}

impl Rotation {
    /// Records that the credential has returned `password`.
    pub(super) fn record_answer(&mut self, password: Password, now: Instant) {
        let unchanged = self.answer.take().filter(|answer| answer.password == password);
        self.answer =
            Some(Answer { password, read_at: now, refusal: unchanged.and_then(|answer| answer.refusal) });
    }

    /// Records that the server has accepted `password`.
    pub(super) fn record_accepted(&mut self, password: &Password) {
        self.accepted = Some(password.clone());
        if let Some(answer) = &mut self.answer
            && answer.password == *password
        {
            answer.refusal = None;
        }
    }

    /// Records that the server has refused `password` with `message`.
    pub(super) fn record_refused(&mut self, password: &Password, message: &str, now: Instant) {
        let has_server_changed = self.accepted.take_if(|accepted| accepted == password).is_some();
        let Some(answer) = &mut self.answer else { return };
        if answer.password != *password {
            if has_server_changed {
                answer.refusal = None;
            }
            return;
        }

        // Concurrent logins are refused together, and count as one. The latest message says how near the lock is.
        if let Some(refusal) = &mut answer.refusal
            && now < refusal.retry_at
        {
            message.clone_into(&mut refusal.message);
            return;
        }
        let earlier = answer.refusal.as_ref().map_or(0, |refusal| refusal.count);
        let delay = RETRY_DELAYS[earlier.min(RETRY_DELAYS.len() - 1)];
        answer.refusal =
            Some(Refusal { message: message.to_owned(), count: earlier + 1, retry_at: now + delay });
    }

    /// Returns the password to try `now`, which is none of `refused`.
    pub(super) fn choose(&self, refused: &[Password], now: Instant) -> Option<Password> {
        let answer = self.answer.as_ref().filter(|answer| now < answer.read_at + MAX_ANSWER_AGE)?;
        let candidate = match (&answer.refusal, &self.accepted) {
            (None, _) => &answer.password,
            (Some(_), Some(previous)) => previous,
            (Some(refusal), None) if now >= refusal.retry_at => &answer.password,
            (Some(_), None) => return None,
        };
        (!refused.contains(candidate)).then(|| candidate.clone())
    }

    /// Returns the last answer if the server has refused it.
    pub(super) fn refused_answer(&self) -> Option<Password> {
        let answer = self.answer.as_ref()?;
        answer.refusal.is_some().then(|| answer.password.clone())
    }

    /// Returns the server's error if it has refused the last answer.
    pub(super) fn refusal(&self) -> Option<&str> {
        Some(&self.answer.as_ref()?.refusal.as_ref()?.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A worker that has logged in with `old`, and a server whose password the test changes.
    struct Fixture {
        rotation: Rotation,
        server: &'static str,
        now: Instant,
        failed_logins: usize,
    }

    impl Fixture {
        fn new() -> Self {
            let mut fixture =
                Self { rotation: Rotation::default(), server: "old", now: Instant::now(), failed_logins: 0 };
            assert!(fixture.log_in(Some("old")));
            fixture
        }

        /// Logs in one second later, after the credential has returned `answer` or has failed.
        fn log_in(&mut self, answer: Option<&str>) -> bool {
            self.now += Duration::from_secs(1);
            if let Some(answer) = answer {
                self.rotation.record_answer(Password::new(answer), self.now);
            }

            let mut refused = Vec::new();
            while let Some(password) = self.rotation.choose(&refused, self.now) {
                if password.expose() == self.server {
                    self.rotation.record_accepted(&password);
                    return true;
                }
                self.failed_logins += 1;
                self.rotation.record_refused(&password, "denied", self.now);
                refused.push(password);
            }
            false
        }
    }

    #[test]
    fn a_server_that_changes_first_sees_few_failed_logins() {
        let mut fixture = Fixture::new();
        fixture.server = "new";
        assert!((0..30).all(|_| !fixture.log_in(Some("old"))));
        assert_eq!((fixture.failed_logins, fixture.rotation.refusal()), (2, Some("denied")));
        assert!(fixture.log_in(Some("new")));
    }

    #[test]
    fn a_credential_that_changes_first_fails_no_login() {
        let mut fixture = Fixture::new();
        assert!((0..1000).all(|_| fixture.log_in(Some("new"))));
        fixture.server = "new";
        assert!((0..10).all(|_| fixture.log_in(Some("new"))));
        assert_eq!(fixture.failed_logins, 2);
    }

    #[test]
    fn a_worker_without_the_previous_password_tries_the_new_one_again() {
        let mut fixture = Fixture { rotation: Rotation::default(), ..Fixture::new() };
        assert!(!fixture.log_in(Some("new")));
        fixture.server = "new";
        assert_eq!((0..20).position(|_| fixture.log_in(Some("new"))), Some(9));
    }

    #[test]
    fn an_answer_outlasts_a_short_outage_only() {
        let mut fixture = Fixture::new();
        assert_eq!((0..1000).position(|_| !fixture.log_in(None)), Some(599));
    }
}
