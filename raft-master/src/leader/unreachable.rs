//! Sources that their workers do not reach.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// Between two searches for a worker that reaches a source.
const AGAIN: Duration = Duration::from_secs(30);
/// After a source was moved and reached for this time, it may be moved again.
const SETTLED: Duration = Duration::from_secs(300);

/// Such a source is moved once to a worker that reaches it, and then stays: while a network is half broken, it would move for ever. A new
/// leader begins without these.
#[derive(Default)]
pub struct UnreachableSources {
    cases: Mutex<BTreeMap<String, Case>>,
}

struct Case {
    /// Since when its worker has not reached it; `None` while it does.
    away_since: Option<Instant>,
    last_away: Instant,
    searched: Option<Instant>,
    moved: bool,
    remark: String,
}

impl UnreachableSources {
    /// `away`: all sources that their workers do not reach now. Gives those for which another worker has to be found, because they have not been
    /// reached for `patience`.
    pub fn observe(&self, away: BTreeSet<String>, patience: Duration, now: Instant) -> Vec<String> {
        let mut cases = self.lock();
        cases.retain(|id, case| {
            if !away.contains(id) {
                case.away_since = None;
            }
            case.away_since.is_some() || case.moved && now.duration_since(case.last_away) < SETTLED
        });
        let mut due = Vec::new();
        for id in away {
            let case = cases.entry(id.clone()).or_insert_with(|| Case {
                away_since: None,
                last_away: now,
                searched: None,
                moved: false,
                remark: String::new(),
            });
            case.last_away = now;
            let since = *case.away_since.get_or_insert(now);
            let rested = case.searched.is_none_or(|at| now.duration_since(at) >= AGAIN);
            if !case.moved && rested && now.duration_since(since) >= patience {
                due.push(id);
            }
        }
        due
    }

    /// Another worker was searched for; `remark` is the result for people.
    pub fn searched(&self, source_id: &str, moved: bool, remark: String, now: Instant) {
        if let Some(case) = self.lock().get_mut(source_id) {
            case.searched = Some(now);
            case.moved |= moved;
            case.remark = remark;
        }
    }

    /// Sources that were not reached lately.
    pub fn sources(&self) -> Vec<String> {
        self.lock().keys().cloned().collect()
    }

    /// The result of the last search for another worker.
    pub fn remark(&self, source_id: &str) -> Option<String> {
        self.lock().get(source_id).map(|case| case.remark.clone()).filter(|remark| !remark.is_empty())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Case>> {
        self.cases.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_moved_once_and_is_like_any_other_when_it_was_reached_for_long() {
        let (unreachable, start) = (UnreachableSources::default(), Instant::now());
        let at = |s| start + Duration::from_secs(s);
        let look = |away: &[&str], s| {
            unreachable.observe(
                away.iter().map(|id| (*id).to_owned()).collect(),
                Duration::from_secs(3),
                at(s),
            )
        };
        assert!(look(&["a"], 0).is_empty() && look(&["a"], 2).is_empty(), "it may be back at once");
        assert!(look(&[], 3).is_empty() && look(&["a"], 4).is_empty(), "it was back");
        assert_eq!(look(&["a", "b"], 7), ["a"]);
        unreachable.searched("a", false, "nobody".into(), at(7));
        assert!(!look(&["a"], 36).contains(&"a".to_owned()));
        assert_eq!(unreachable.remark("a").unwrap(), "nobody");
        assert_eq!(look(&["a"], 37), ["a"]);
        unreachable.searched("a", true, "moved".into(), at(37));
        // The new worker reaches it for a while, and then neither.
        assert!(look(&[], 38).is_empty() && look(&["a"], 100).is_empty() && look(&["a"], 1000).is_empty());
        assert!(look(&[], 1299).is_empty() && unreachable.remark("a").is_some());
        assert!(look(&[], 1300).is_empty() && unreachable.remark("a").is_none());
        assert!(look(&["a"], 1301).is_empty());
        assert_eq!(look(&["a"], 1304), ["a"]);
    }
}
