//! Lets one attempt to log in pass, makes it wait, or withholds it.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::time::{error::Elapsed, timeout};
use tracing::{Instrument as _, warn};

use super::{
    AccountGate,
    account::LastRefusal,
    cluster::{Turn, worker_name},
    command, fingerprint,
    record::Applicant,
};
use crate::{Account, DialError, LoginError, Password, error_number::ER_ACCESS_DENIED_ERROR};

/// How long concurrent logins wait for the first login of an account.
const FIRST_LOGIN_WAIT: Duration = Duration::from_secs(3);
/// The timeouts for getting the turn, and for the login itself.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// A rotation may reach a credential before it reaches the server. The provider decides when to try its refused value
/// again, and this pause keeps the logins that were already waiting from doing so.
const ROTATION_DELAY: Duration = Duration::from_secs(4);

tokio::task_local! {
    /// Set when the login within [`timeout_login`] begins to wait for a turn.
    static HAS_QUEUED: Arc<AtomicBool>;
}

/// Applies `limit` to `opening`, which opens one connection. A login that waits for its turn gets additional time.
/// Otherwise, the last of many connections to a distant server could never open.
///
/// # Errors
/// Fails if the time has passed.
pub async fn timeout_login<T>(limit: Duration, opening: impl Future<Output = T>) -> Result<T, Elapsed> {
    let has_queued = Arc::new(AtomicBool::new(false));
    let mut opening = Box::pin(HAS_QUEUED.scope(Arc::clone(&has_queued), opening));
    match timeout(limit, &mut opening).await {
        Err(_) if has_queued.load(Ordering::Relaxed) => {
            timeout(TURN_TIMEOUT + ATTEMPT_TIMEOUT, opening).await
        }
        result => result,
    }
}

/// Runs `attempt`, which sends `password`, unless that could lock the account. A withheld attempt fails like a refused
/// one. `rotates` is whether the password comes from a provider.
pub(crate) async fn pass<T, E>(
    account: Account<'_>,
    password: &Password,
    rotates: bool,
    attempt: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: LoginError,
{
    let gate = AccountGate::of(account);
    let fingerprint = fingerprint(account, password);

    // Only a successful login can read the policy. Until then, concurrent logins share one refusal, so that a check with
    // a mistyped password does not lock the account at once.
    let mut first_login = None;
    if gate.is_unknown() {
        let queued_at = Instant::now();
        first_login = timeout(FIRST_LOGIN_WAIT, gate.queue.lock()).await.ok();
        if let Some(last) = &gate.state.lock().last_refusal
            && last.fingerprint == fingerprint
            && last.at > queued_at
        {
            return Err(E::from_server(last.code, last.message.clone()));
        }
    }
    if !gate.is_unknown() {
        drop(first_login.take());
    }

    if gate.has_policy() {
        drop(first_login);
        return pass_in_turn(&gate, fingerprint, rotates, attempt).await;
    }
    command::record_attempt(&gate.name, fingerprint);
    let result = attempt.await;
    remember_outcome(&gate, fingerprint, result.as_ref().err());
    result
}

async fn pass_in_turn<T, E>(
    gate: &Arc<AccountGate>,
    fingerprint: u32,
    rotates: bool,
    attempt: impl Future<Output = Result<T, E>> + Send + 'static,
) -> Result<T, E>
where
    T: Send + 'static,
    E: LoginError,
{
    let timed_out = |what: &str| E::from(DialError::Lost(io::Error::new(io::ErrorKind::TimedOut, what)));

    // A login that is certain to be withheld need not wait.
    admit::<E>(gate, fingerprint, rotates)?;
    // A caller with a plain timeout has no flag to set.
    let _ = HAS_QUEUED.try_with(|has_queued| has_queued.store(true, Ordering::Relaxed));
    let turn = timeout(TURN_TIMEOUT, Turn::wait(gate)).await;
    let turn = turn.map_err(|_| timed_out("timed out waiting for other logins of the account"))?;
    let login = admit::<E>(gate, fingerprint, rotates)?;
    command::record_attempt(&gate.name, fingerprint);

    // The login finishes even if the caller gives up. Its refusal would otherwise go unrecorded, and MySQL counts an
    // interrupted login as failed although the password is right. The timeout ends the task.
    let gate = Arc::clone(gate);
    let finishing = async move {
        let result = timeout(ATTEMPT_TIMEOUT, attempt).await.unwrap_or_else(|_| Err(timed_out("timed out")));
        let result = record_outcome(&gate, &login, result);
        drop(turn);
        result
    };
    match tokio::spawn(finishing.in_current_span()).await {
        Ok(result) => result,
        Err(error) => Err(DialError::Lost(io::Error::other(error)).into()),
    }
}

/// Returns the description of a login that the account's record admits, and otherwise the error for the caller.
fn admit<E: LoginError>(gate: &AccountGate, fingerprint: u32, rotates: bool) -> Result<Applicant, E> {
    let state = gate.state.lock();
    let was_accepted = state.accepted == Some(fingerprint);
    let has_waited = state.last_refusal.as_ref().is_none_or(|last| last.at.elapsed() >= ROTATION_DELAY);
    let login = Applicant {
        worker: worker_name(),
        fingerprint,
        was_accepted,
        may_be_valid_now: rotates && !was_accepted && has_waited,
        command: command::current(&gate.name, fingerprint),
    };

    if state.record.limit == 0 || state.record.admits(&login) {
        return Ok(login);
    }
    let message = format!(
        "Access denied for {} at an earlier login, which was not repeated ({})",
        gate.name,
        state.record.describe()
    );
    Err(E::from_server(ER_ACCESS_DENIED_ERROR, message))
}

/// Adds the outcome of a login to the shared record, and the distance from the lock to the server's refusal.
fn record_outcome<T, E: LoginError>(
    gate: &AccountGate,
    login: &Applicant,
    result: Result<T, E>,
) -> Result<T, E> {
    remember_outcome(gate, login.fingerprint, result.as_ref().err());
    let record = &mut gate.state.lock().record;
    let error = match result {
        Ok(connection) => {
            record.add_success(login);
            return Ok(connection);
        }
        Err(error) if error.is_refusal() || error.is_plugin_declined() => error,
        Err(error) => return Err(error),
    };

    record.add_refusal(login);
    let note = record.describe();
    warn!(account = %gate.name, %error, "a login has failed: {note}");
    match error.server_error().zip(error.server_message()) {
        Some((code, message)) => Err(E::from_server(code, format!("{message} ({note})"))),
        None => Err(error),
    }
}

/// Stores what only this process needs to know about the outcome of a login.
fn remember_outcome<E: LoginError>(gate: &AccountGate, fingerprint: u32, error: Option<&E>) {
    let mut state = gate.state.lock();
    let Some(error) = error else {
        state.accepted = Some(fingerprint);
        return;
    };

    if error.is_refusal()
        && let Some((code, message)) = error.server_error().zip(error.server_message())
    {
        let message = message.to_owned();
        state.last_refusal = Some(LastRefusal { at: Instant::now(), fingerprint, code, message });
    }
}
