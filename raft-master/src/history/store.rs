//! The history that one master holds.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::pb::{ClusterEvent, EventCause, GetHistoryRequest, GetHistoryResponse, Series, SubtaskView};
use parking_lot::{Mutex, MutexGuard};

use super::samples::{Sample, Samples};

/// Subtasks with samples, of 30 KB each.
const MAX_SERIES: usize = 1000;
/// Events that are kept.
const MAX_EVENTS: usize = 1000;

/// A hand-over that has begun.
#[derive(Clone, Debug)]
pub struct Announced {
    /// Why.
    pub cause: EventCause,
    /// The caller; empty for the leader itself.
    pub who: String,
    /// When.
    pub at_ms: u64,
}

/// Samples, events, and since when something is so.
#[derive(Default)]
pub struct History(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    /// By task and source.
    series: BTreeMap<(String, String), Samples>,
    /// By time and source.
    events: BTreeMap<(u64, String), ClusterEvent>,
    since: BTreeMap<String, u64>,
    /// By source.
    announced: BTreeMap<String, Announced>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock()
    }

    /// One sample of each subtask; those of subtasks that are gone are forgotten.
    pub fn sample(&self, subtasks: &[SubtaskView], at_ms: u64) {
        let samples = subtasks.iter().map(|subtask| {
            let lag_seconds = subtask.lag_seconds.map_or(-1, |lag| lag.try_into().unwrap_or(i32::MAX));
            let rows_per_second = subtask.rows_per_second.try_into().unwrap_or(u32::MAX);
            ((subtask.task.clone(), subtask.source.clone()), [Sample { at_ms, lag_seconds, rows_per_second }])
        });
        self.lock().extend(samples);
    }

    /// Adds an event, or completes the one of the same time and source.
    pub fn record(&self, event: ClusterEvent) {
        self.lock().record(event);
    }

    /// Says why a source is about to move.
    pub fn announce(&self, source: &str, announced: Announced) {
        self.lock().announced.insert(source.to_owned(), announced);
    }

    /// What was announced for a source; it counts once.
    pub fn take_announced(&self, source: &str) -> Option<Announced> {
        self.lock().announced.remove(source)
    }

    /// When each of these was first seen. Others are over, unless `complete` is false: some workers have not reported yet.
    pub fn since(&self, keys: &[String], now_ms: u64, complete: bool) -> Vec<u64> {
        let mut kept = self.lock();
        if complete {
            let present: BTreeSet<&String> = keys.iter().collect();
            kept.since.retain(|key, _| present.contains(key));
        }
        keys.iter().map(|key| *kept.since.entry(key.clone()).or_insert(now_ms)).collect()
    }

    /// The answer to a client, or to a follower.
    pub fn read(&self, request: &GetHistoryRequest, now_ms: u64) -> GetHistoryResponse {
        let kept = self.lock();
        let series = kept.series.iter().filter(|((task, source), _)| {
            !request.events_only
                && (request.task.is_empty() || request.task == *task)
                && (request.sources.is_empty() || request.sources.contains(source))
        });
        let series = series.map(|((task, source), samples)| {
            let (samples, step_ms) = samples.read(request.after_ms, now_ms, request.points);
            Series {
                task: task.clone(),
                source: source.clone(),
                step_ms,
                at_ms: samples.iter().map(|s| s.at_ms).collect(),
                lag_seconds: samples.iter().map(|s| s.lag_seconds).collect(),
                rows_per_second: samples.iter().map(|s| s.rows_per_second).collect(),
            }
        });
        let is_copy = request.points == 0 && !request.events_only;
        GetHistoryResponse {
            result: true,
            msg: String::new(),
            now_ms,
            series: series.collect(),
            events: kept.events.values().cloned().collect(),
            since: if is_copy { kept.since.clone() } else { BTreeMap::new() },
        }
    }

    /// Takes over what the leader has answered.
    pub fn copy(&self, answer: GetHistoryResponse) {
        let mut kept = self.lock();
        kept.extend(answer.series.into_iter().map(|series| {
            let values = series.lag_seconds.into_iter().zip(series.rows_per_second);
            let samples = series.at_ms.into_iter().zip(values);
            let sample =
                |(at_ms, (lag_seconds, rows_per_second))| Sample { at_ms, lag_seconds, rows_per_second };
            ((series.task, series.source), samples.map(sample))
        }));
        answer.events.into_iter().for_each(|event| kept.record(event));
        kept.since = answer.since;
    }
}

impl Kept {
    /// Adds samples to these series, and drops all others.
    fn extend<S: IntoIterator<Item = Sample>>(
        &mut self,
        series: impl Iterator<Item = ((String, String), S)>,
    ) {
        let mut before = std::mem::take(&mut self.series);
        for (key, new) in series.take(MAX_SERIES) {
            let mut samples = before.remove(&key).unwrap_or_default();
            new.into_iter().for_each(|sample| samples.push(sample));
            self.series.insert(key, samples);
        }
    }

    fn record(&mut self, event: ClusterEvent) {
        self.events.insert((event.at_ms, event.source.clone()), event);
        if self.events.len() > MAX_EVENTS {
            self.events.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_knows_since_when_although_workers_report_late() {
        let (leader, follower) = (History::default(), History::default());
        let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(leader.since(&keys(&["a"]), 10, true), [10]);
        assert_eq!(leader.since(&keys(&["a", "b"]), 20, true), [10, 20]);
        follower.copy(leader.read(&GetHistoryRequest::default(), 25));
        follower.since(&[], 30, false);
        assert_eq!(follower.since(&keys(&["a"]), 40, true), [10]);
        assert_eq!(follower.since(&keys(&["a", "b"]), 50, true), [10, 50], "b was over meanwhile");
    }
}
