//! Remembers the members that were turned away, so that `doctor` can name the cause. A rejected member retries every
//! few seconds for as long as it runs, so an entry expires soon after the member has stopped.
use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

const EXPIRY: Duration = Duration::from_secs(10);
const MAX_ENTRIES: usize = 32;
/// Limits the combined length of a name and an address, because the rejected member chooses them and every status
/// repeats them. A rejection that exceeds the limit is not recorded.
const MAX_IDENTITY_BYTES: usize = 1024;

/// A member that was turned away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection<R> {
    /// The name that the member has given.
    pub name: String,
    /// The address that the member advertises.
    pub address: String,
    /// Why it was turned away the last time.
    pub reason: R,
}

/// Why a running master is not a member of this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MasterRejection {
    /// The master has a new data directory, and a member has its name.
    NameTaken,
    /// The master belongs to the cluster with this id.
    OtherCluster(String),
    /// The master has a copy of a running member's data directory.
    Cloned,
    /// The leader cannot connect to the master, with this error.
    Unreachable(String),
}

/// The members that were turned away in the last seconds, by name and address.
#[derive(Debug)]
pub struct RecentRejections<R> {
    entries: Mutex<BTreeMap<(String, String), (R, Instant)>>,
}

impl<R> Default for RecentRejections<R> {
    fn default() -> Self {
        Self { entries: Mutex::default() }
    }
}

impl<R: Clone> RecentRejections<R> {
    /// Records that a member has just been turned away.
    pub fn record(&self, name: &str, address: &str, reason: R) {
        if name.len() + address.len() > MAX_IDENTITY_BYTES {
            return;
        }
        let key = (name.to_owned(), address.to_owned());
        let mut entries = self.entries.lock();
        entries.retain(|_, (_, at)| at.elapsed() < EXPIRY);
        if entries.len() < MAX_ENTRIES || entries.contains_key(&key) {
            entries.insert(key, (reason, Instant::now()));
        }
    }

    /// Forgets a member that has been admitted.
    pub fn forget(&self, name: &str, address: &str) {
        self.entries.lock().remove(&(name.to_owned(), address.to_owned()));
    }

    /// Returns the members, sorted by name.
    pub fn list(&self) -> Vec<Rejection<R>> {
        let mut recent = Vec::new();
        for ((name, address), (reason, at)) in self.entries.lock().iter() {
            if at.elapsed() < EXPIRY {
                recent.push(Rejection {
                    name: name.clone(),
                    address: address.clone(),
                    reason: reason.clone(),
                });
            }
        }
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_limited_number_of_members_that_keep_trying_is_listed() {
        let rejections = RecentRejections::default();
        for n in 0..2 * MAX_ENTRIES {
            rejections.record(&format!("w{n}"), "a:1", "first");
        }
        assert_eq!(rejections.list().len(), MAX_ENTRIES);

        tokio::time::advance(EXPIRY / 2).await;
        rejections.record("w0", "a:1", "second");
        rejections.record("w1", "a:1", "second");
        rejections.forget("w1", "a:1");
        tokio::time::advance(EXPIRY / 2).await;
        assert_eq!(
            rejections.list(),
            [Rejection { name: "w0".into(), address: "a:1".into(), reason: "second" }]
        );
    }
}
