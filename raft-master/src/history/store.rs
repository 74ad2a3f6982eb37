//! The history that one master holds.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::pb::{ClusterEvent, EventCause, GetHistoryRequest, GetHistoryResponse, Series, SubtaskView};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::{
    incidents::Incidents,
    samples::{Sample, Samples},
};

/// The number of subtasks that have samples. Each series takes 30 KB.
const MAX_SERIES: usize = 1000;
const MAX_EVENTS: usize = 1000;

/// A planned source move that has started.
#[derive(Clone, Debug)]
pub struct AnnouncedMove {
    /// The reason for the move.
    pub cause: EventCause,
    /// The caller; empty for the leader itself.
    pub who: String,
    /// When the move started.
    pub at_ms: u64,
}

/// The samples, the cluster events, and the times at which states and findings first appeared.
#[derive(Default)]
pub struct History(Mutex<HistoryData>);

#[derive(Default)]
struct HistoryData {
    /// By task and source.
    series: BTreeMap<(String, String), Samples>,
    /// By time and source.
    events: BTreeMap<(u64, String), ClusterEvent>,
    first_seen: BTreeMap<String, u64>,
    incidents: Incidents,
    /// By source.
    announced: BTreeMap<String, AnnouncedMove>,
}

impl History {
    fn lock(&self) -> MutexGuard<'_, HistoryData> {
        self.0.lock()
    }

    /// Records one sample for each of `subtasks`, up to `MAX_SERIES`, and drops the series of all other
    /// subtasks.
    pub fn record_samples(&self, subtasks: &[SubtaskView], at_ms: u64) {
        let samples = subtasks.iter().map(|subtask| {
            let lag_seconds = subtask.lag_seconds.map_or(-1, |lag| lag.try_into().unwrap_or(i32::MAX));
            let rows_per_second = subtask.rows_per_second.try_into().unwrap_or(u32::MAX);
            ((subtask.task.clone(), subtask.source.clone()), [Sample { at_ms, lag_seconds, rows_per_second }])
        });
        self.lock().extend(samples);
    }

    /// Locks the history and returns its open incidents.
    pub fn incidents(&self) -> MappedMutexGuard<'_, Incidents> {
        MutexGuard::map(self.lock(), |data| &mut data.incidents)
    }

    /// Adds an event, replacing any event with the same time and source.
    pub fn record(&self, event: ClusterEvent) {
        self.lock().record(event);
    }

    /// Records why a source is about to move, for the event that is created after the move.
    pub fn announce_move(&self, source: &str, announced: AnnouncedMove) {
        self.lock().announced.insert(source.to_owned(), announced);
    }

    /// Removes and returns the announced move of a source.
    pub fn take_announced(&self, source: &str) -> Option<AnnouncedMove> {
        self.lock().announced.remove(source)
    }

    /// Returns when each of `keys` was first seen, recording `now_ms` for new keys. Forgets all other keys if
    /// `complete` is true, which means that all workers have reported.
    pub fn first_seen(&self, keys: &[String], now_ms: u64, complete: bool) -> Vec<u64> {
        let mut data = self.lock();
        if complete {
            let present: BTreeSet<&String> = keys.iter().collect();
            data.first_seen.retain(|key, _| present.contains(key));
        }
        keys.iter().map(|key| *data.first_seen.entry(key.clone()).or_insert(now_ms)).collect()
    }

    /// Returns the samples that `request` selects, and all events. A request for samples without
    /// downsampling, as a follower sends it, also gets the first-seen times.
    pub fn read(&self, request: &GetHistoryRequest, now_ms: u64) -> GetHistoryResponse {
        let data = self.lock();
        let series = data.series.iter().filter(|((task, source), _)| {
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
            events: data.events.values().cloned().collect(),
            since: if is_copy { data.first_seen.clone() } else { BTreeMap::new() },
        }
    }

    /// Merges the leader's samples and events into this follower's copy. Drops the series that the leader
    /// lacks, and replaces the first-seen times.
    pub fn merge_from_leader(&self, response: GetHistoryResponse) {
        let mut data = self.lock();
        data.extend(response.series.into_iter().map(|series| {
            let values = series.lag_seconds.into_iter().zip(series.rows_per_second);
            let samples = series.at_ms.into_iter().zip(values);
            let sample =
                |(at_ms, (lag_seconds, rows_per_second))| Sample { at_ms, lag_seconds, rows_per_second };
            ((series.task, series.source), samples.map(sample))
        }));
        for event in response.events {
            data.record(event);
        }
        data.first_seen = response.since;
        // The incidents of an earlier term would be outdated if this master led again, so a follower drops them.
        data.incidents = Incidents::default();
    }
}

impl HistoryData {
    /// Adds samples to these series, and drops all others.
    fn extend<S: IntoIterator<Item = Sample>>(
        &mut self,
        series: impl Iterator<Item = ((String, String), S)>,
    ) {
        let mut before = std::mem::take(&mut self.series);
        for (key, new) in series.take(MAX_SERIES) {
            let mut samples = before.remove(&key).unwrap_or_default();
            for sample in new {
                samples.push(sample);
            }
            self.series.insert(key, samples);
        }
    }

    /// Stores an event, and drops the oldest event if the limit is exceeded.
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
    fn first_seen_times_survive_a_leader_change() {
        let (leader, follower) = (History::default(), History::default());
        let keys = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        assert_eq!(leader.first_seen(&keys(&["a"]), 10, true), [10]);
        assert_eq!(leader.first_seen(&keys(&["a", "b"]), 20, true), [10, 20]);
        follower.merge_from_leader(leader.read(&GetHistoryRequest::default(), 25));
        follower.first_seen(&[], 30, false);
        assert_eq!(follower.first_seen(&keys(&["a"]), 40, true), [10]);
        assert_eq!(follower.first_seen(&keys(&["a", "b"]), 50, true), [10, 50], "b had ended in between");
    }
}
