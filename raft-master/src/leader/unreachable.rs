//! Tracks the sources to which their workers cannot connect.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// The time between two searches for a worker that can connect to a source.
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
    moved: bool,
    search_result: String,
}

impl UnreachableSources {
    /// Records which sources are `unreachable` now. Returns those that have been unreachable for `grace` and
    /// are due for a search for another worker.
    pub fn observe(&self, unreachable: BTreeSet<String>, grace: Duration, now: Instant) -> Vec<String> {
        let mut outages = self.lock();
        outages.retain(|id, outage| {
            if !unreachable.contains(id) {
                outage.unreachable_since = None;
            }
            outage.unreachable_since.is_some()
                || outage.moved && now.duration_since(outage.last_unreachable) < SETTLE_TIME
        });
        let mut due = Vec::new();
        for id in unreachable {
            let outage = outages.entry(id.clone()).or_insert_with(|| Outage {
                unreachable_since: None,
                last_unreachable: now,
                last_search: None,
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

    /// Records a search for another worker. `moved` is true if the source was moved to one. `remark`
    /// describes the result to the operator.
    pub fn record_search(&self, source_id: &str, moved: bool, remark: String, now: Instant) {
        if let Some(outage) = self.lock().get_mut(source_id) {
            outage.last_search = Some(now);
            outage.moved |= moved;
            outage.search_result = remark;
        }
    }

    /// Returns the sources that are unreachable now, or were relocated and have not yet been reachable for
    /// `SETTLE_TIME`.
    pub fn sources(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// Returns the description of the last search for another worker for the source.
    pub fn last_search_result(&self, source_id: &str) -> Option<String> {
        self.lock()
            .get(source_id)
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
        let observe = |away: &[&str], s| {
            unreachable.observe(
                away.iter().map(|id| (*id).to_owned()).collect(),
                Duration::from_secs(3),
                at(s),
            )
        };
        assert!(observe(&["a"], 0).is_empty() && observe(&["a"], 2).is_empty(), "it may be back at once");
        assert!(observe(&[], 3).is_empty() && observe(&["a"], 4).is_empty(), "it was back");
        assert_eq!(observe(&["a", "b"], 7), ["a"]);
        unreachable.record_search("a", false, "nobody".into(), at(7));
        assert!(!observe(&["a"], 36).contains(&"a".to_owned()));
        assert_eq!(unreachable.last_search_result("a").unwrap(), "nobody");
        assert_eq!(observe(&["a"], 37), ["a"]);
        unreachable.record_search("a", true, "moved".into(), at(37));
        // The new worker connects for a while and then fails too.
        assert!(
            observe(&[], 38).is_empty()
                && observe(&["a"], 100).is_empty()
                && observe(&["a"], 1000).is_empty()
        );
        assert!(observe(&[], 1299).is_empty() && unreachable.last_search_result("a").is_some());
        assert!(observe(&[], 1300).is_empty() && unreachable.last_search_result("a").is_none());
        assert!(observe(&["a"], 1301).is_empty());
        assert_eq!(observe(&["a"], 1304), ["a"]);
    }
}
