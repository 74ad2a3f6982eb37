//! Remembers which logins the servers currently refuse. Open connections keep working after a password has changed, and
//! the polls that notice it ignore their errors, so the status would otherwise show nothing.

use std::{collections::BTreeMap, sync::LazyLock};

use tokio::sync::watch;

use crate::{Account, PasswordSource, lockout::fingerprint, replaced::current_source};

/// Checks with wrong passwords leave entries that no login removes. A refused poll soon restores its entry.
const MAX_ENTRIES: usize = 4096;

/// An account, and the fingerprint of its password unless that comes from a provider. A check with another password
/// says nothing about the logins of a task.
type Key = (String, Option<u32>);

static REFUSED: LazyLock<watch::Sender<BTreeMap<Key, String>>> = LazyLock::new(watch::Sender::default);

fn key(account: Account<'_>, source: &PasswordSource) -> Key {
    match source {
        PasswordSource::Fixed(password) => (account.to_string(), Some(fingerprint(account, password))),
        PasswordSource::Provider(_) => (account.to_string(), None),
    }
}

/// Records the server's `refusal` of a login, or its acceptance.
pub(crate) fn record(account: Account<'_>, source: &PasswordSource, refusal: Option<String>) {
    let key = key(account, source);
    REFUSED.send_if_modified(|refused| {
        let Some(refusal) = refusal else { return refused.remove(&key).is_some() };
        if refused.len() >= MAX_ENTRIES {
            refused.clear();
        }
        refused.insert(key, refusal.clone()) != Some(refusal)
    });
}

/// Makes every watch look again, because its logins may now send another password.
pub(crate) fn wake_watches() {
    REFUSED.send_modify(|_| {});
}

/// Follows whether the server refuses the logins of this process with one account and password.
pub struct RefusalWatch<'a> {
    account: Account<'a>,
    source: PasswordSource,
    refused: watch::Receiver<BTreeMap<Key, String>>,
}

impl<'a> RefusalWatch<'a> {
    pub fn new(account: Account<'a>, source: &PasswordSource) -> Self {
        Self { account, source: source.clone(), refused: REFUSED.subscribe() }
    }

    /// Returns the error of the last login if the server has refused it.
    pub fn current(&mut self) -> Option<String> {
        // The password is looked up afterwards, so that a replacement in between wakes the watch again.
        self.refused.mark_unchanged();
        let key = key(self.account, &current_source(self.account, &self.source));
        self.refused.borrow().get(&key).cloned()
    }

    /// Waits until [`Self::current`] may have changed.
    pub async fn changed(&mut self) {
        // The sender is static, so the channel never closes.
        let _ = self.refused.changed().await;
    }
}
