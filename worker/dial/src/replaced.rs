//! Gives newly stored passwords to work that cannot restart, and whose settings therefore have the previous ones.
//!
//! The result is still a fixed password. The refusal of a provider's password would be retried, and this one is final.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

use crate::{Account, Password, PasswordSource, refused};

struct Entry {
    account: String,
    previous: Password,
    current: Password,
}

/// The replacements by their IDs, which increase with time.
static ENTRIES: Mutex<BTreeMap<u64, Entry>> = Mutex::new(BTreeMap::new());
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

tokio::task_local! {
    static IS_EXEMPT: ();
}

/// While this value exists, the process sends an account's current password instead of a previous one.
#[derive(Debug)]
pub struct PasswordReplacement {
    id: u64,
}

impl PasswordReplacement {
    /// Replaces `previous` in the logins to `account`. Of several replacements of one password, the latest applies.
    pub fn new(account: Account<'_>, previous: Password, current: Password) -> Self {
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        ENTRIES.lock().insert(id, Entry { account: account.to_string(), previous, current });
        refused::wake_watches();
        Self { id }
    }
}

impl Drop for PasswordReplacement {
    fn drop(&mut self) {
        ENTRIES.lock().remove(&self.id);
        refused::wake_watches();
    }
}

/// Runs `work`, whose logins send exactly the passwords that they are given, as the check of a submitted file must.
/// Tasks that it spawns are not included.
pub fn without_replacements<F: Future>(work: F) -> impl Future<Output = F::Output> {
    IS_EXEMPT.scope((), work)
}

/// Returns the password that a login to `account` sends if its settings have `password`.
pub fn current_password(account: Account<'_>, password: &Password) -> Password {
    if IS_EXEMPT.try_with(|()| ()).is_ok() {
        return password.clone();
    }

    let account = account.to_string();
    let entries = ENTRIES.lock();
    let latest = entries.values().rfind(|entry| entry.account == account && entry.previous == *password);
    latest.map_or(password, |entry| &entry.current).clone()
}

/// Applies [`current_password`] to a fixed password.
pub(crate) fn current_source(account: Account<'_>, source: &PasswordSource) -> PasswordSource {
    match source {
        PasswordSource::Fixed(password) => PasswordSource::Fixed(current_password(account, password)),
        PasswordSource::Provider(_) => source.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_replacement_is_limited_to_its_account_and_lifetime_and_spares_checks() {
        let account = Account { host: "replaced", port: 1, user: "u" };
        let old = Password::new("old");
        let replacement = PasswordReplacement::new(account, old.clone(), Password::new("new"));

        assert_eq!(current_password(account, &old).expose(), "new");
        assert_eq!(current_password(account, &Password::new("other")).expose(), "other");
        assert_eq!(current_password(Account { port: 2, ..account }, &old), old);
        assert_eq!(without_replacements(async { current_password(account, &old) }).await, old);

        drop(replacement);
        assert_eq!(current_password(account, &old), old);
    }
}
