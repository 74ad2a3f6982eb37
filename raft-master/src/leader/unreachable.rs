//! Tracks the sources whose workers cannot use them or one of their targets.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// The time between two searches for a worker that can serve a source.
const SEARCH_INTERVAL: Duration = Duration::from_secs(30);
/// A relocated source may be moved again after it has been reachable for this long.
const SETTLE_TIME: Duration = Duration::from_secs(300);

/// The recent outages of sources. A source is relocated only once per outage, because it would otherwise keep
/// moving during a partial network failure. A new leader starts with no records.
#[derive(Default)]
pub struct UnreachableSources {
    outages: Mutex<BTreeMap<String, Outage>>,
}

struct Outage {
    /// Since when the source has been unreachable, or `None` while it is reachable.
    unreachable_since: Option<Instant>,
    last_unreachable: Instant,
    last_search: Option<Instant>,
    /// The binding to which the record applies.
    epoch: u64,
    moved: bool,
    search_result: String,
}

/// The outcome of a search for another worker.
pub struct SearchResult {
    /// The epoch of the new binding, if the source was moved.
    pub moved_to_epoch: Option<u64>,
    /// Describes the result to the operator.
    pub remark: String,
}

impl UnreachableSources {
    /// Records which sources are `unreachable` now. Returns those that have been unreachable for `grace` and
    /// are due for a search for another worker. `epoch_of` returns the epoch of a source's binding.
    pub fn observe(
        &self,
        unreachable: BTreeSet<String>,
        epoch_of: impl Fn(&str) -> u64,
        grace: Duration,
        now: Instant,
    ) -> Vec<String> {
        let mut outages = self.lock();
        outages.retain(|id, outage| {
            if !unreachable.contains(id) {
                outage.unreachable_since = None;
            }
            let is_recent = outage.unreachable_since.is_some()
                || outage.moved && now.duration_since(outage.last_unreachable) < SETTLE_TIME;
            // A failover starts a new outage, so the record of an earlier binding is dropped. Otherwise a source that
            // has been relocated once could not leave the worker to which it has failed over.
            is_recent && outage.epoch == epoch_of(id)
        });

        let mut due = Vec::new();
        for id in unreachable {
            let outage = outages.entry(id.clone()).or_insert_with(|| Outage {
                unreachable_since: None,
                last_unreachable: now,
                last_search: None,
                epoch: epoch_of(&id),
                moved: false,
                search_result: String::new(),
            });
            outage.last_unreachable = now;
            let since = *outage.unreachable_since.get_or_insert(now);
            let search_due = outage.last_search.is_none_or(|at| now.duration_since(at) >= SEARCH_INTERVAL);
            if !outage.moved && search_due && now.duration_since(since) >= grace {
                due.push(id);
            }
        }
        due
    }

    /// Records a search for another worker.
    pub fn record_search(&self, source_id: &str, result: SearchResult, now: Instant) {
        if let Some(outage) = self.lock().get_mut(source_id) {
            outage.last_search = Some(now);
            outage.search_result = result.remark;
            if let Some(epoch) = result.moved_to_epoch {
                outage.moved = true;
                outage.epoch = epoch;
            }
        }
    }

    /// Makes the next search of every source due at once, because another worker has come online.
    pub fn search_again(&self) {
        for outage in self.lock().values_mut() {
            outage.last_search = None;
        }
    }

    /// Returns the sources that are unreachable now, or were relocated and have not yet been reachable for
    /// `SETTLE_TIME`.
    pub fn sources(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// Returns the description of the last search for another worker, while the source is unreachable.
    pub fn last_search_result(&self, source_id: &str) -> Option<String> {
        self.lock()
            .get(source_id)
            .filter(|outage| outage.unreachable_since.is_some())
            .map(|outage| outage.search_result.clone())
            .filter(|remark| !remark.is_empty())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Outage>> {
        self.outages.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_relocated_only_once_until_it_has_settled() {
        let (unreachable, start) = (UnreachableSources::default(), Instant::now());
        let at = |s| start + Duration::from_secs(s);
        let epoch = std::cell::Cell::new(1);
        let result = |moved_to_epoch, remark: &str| SearchResult { moved_to_epoch, remark: remark.into() };
        let observe = |away: &[&str], s| {
            unreachable.observe(
                away.iter().map(|id| (*id).to_owned()).collect(),
                |_| epoch.get(),
                Duration::from_secs(3),
                at(s),
            )
        };
        assert!(observe(&["a"], 0).is_empty() && observe(&["a"], 2).is_empty(), "it may be back at once");
        assert!(observe(&[], 3).is_empty() && observe(&["a"], 4).is_empty(), "it was back");
        assert_eq!(observe(&["a", "b"], 7), ["a"]);
        unreachable.record_search("a", result(None, "nobody"), at(7));
        assert!(!observe(&["a"], 36).contains(&"a".to_owned()));
        assert_eq!(unreachable.last_search_result("a").unwrap(), "nobody");
        assert_eq!(observe(&["a"], 37), ["a"]);
        unreachable.record_search("a", result(Some(2), "moved"), at(37));
        epoch.set(2);
        // The new worker connects for a while and then fails too.
        assert!(
            observe(&[], 38).is_empty()
                && observe(&["a"], 100).is_empty()
                && observe(&["a"], 1000).is_empty()
        );
        assert!(observe(&[], 1299).is_empty() && unreachable.sources() == ["a"]);
        assert!(observe(&[], 1300).is_empty() && unreachable.sources().is_empty());
        assert!(observe(&["a"], 1301).is_empty());
        assert_eq!(observe(&["a"], 1304), ["a"]);

        unreachable.record_search("a", result(Some(3), "moved"), at(1304));
        epoch.set(4);
        assert!(observe(&["a"], 1310).is_empty());
        assert_eq!(observe(&["a"], 1313), ["a"], "a failover has followed the move");
    }
}
