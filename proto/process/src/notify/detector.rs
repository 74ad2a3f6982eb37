//! Turns successive overviews into events, and announces each problem once however often it flaps. The module is pure.
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use dm_proto::pb::GetOverviewResponse;

use super::{
    conditions::{Condition, Subject, Topic, read_conditions},
    event::Event,
};

/// A failover, a restart and an election leave a task without a worker for less than this.
const NO_WORKER_DELAY: Duration = Duration::from_secs(10);
/// How long a problem must be absent until its end is announced: the first time, and each time that it has returned.
/// While the problem stays open its returns cause no event, so a flapping task soon falls silent.
const QUIET_TIMES: [Duration; 4] =
    [Duration::from_secs(10), Duration::from_mins(1), Duration::from_mins(10), Duration::from_hours(1)];
/// A subject that has been absent for this long is forgotten.
const RETENTION: Duration = Duration::from_hours(2);

/// What the detector remembers about a subject.
#[derive(Default)]
struct Record {
    /// The subject was announced, and its end was not.
    is_announced: bool,
    holds_since: Option<Instant>,
    absent_since: Option<Instant>,
    /// How often the end of the problem has been announced.
    ends: usize,
}

/// Detects the events of all tasks in an overview.
pub struct Detector {
    records: BTreeMap<Subject, Record>,
    switches_since_ms: u64,
    withholds_ready: bool,
}

impl Detector {
    /// Creates a detector that ignores the switches which have ended before the Unix time `switches_since_ms`.
    pub fn new(switches_since_ms: u64) -> Self {
        Self { records: BTreeMap::new(), switches_since_ms, withholds_ready: false }
    }

    /// Delays the event `ready` for as long as the caller does not trust the stored results of the tables.
    pub fn withhold_ready(&mut self, withholds: bool) {
        self.withholds_ready = withholds;
    }

    /// Returns the announced subjects as JSON, from which another detector can continue.
    pub fn announced(&self) -> String {
        let announced = self.records.iter().filter(|(_, record)| record.is_announced);
        announced
            .map(|(subject, _)| serde_json::json!([subject.topic.name(), subject.task, subject.part]))
            .collect::<serde_json::Value>()
            .to_string()
    }

    /// Continues from the text of [`Self::announced`]. Skips the topics of later versions.
    pub fn restore(&mut self, announced: &str) -> Result<(), serde_json::Error> {
        for [name, task, part] in serde_json::from_str::<Vec<[String; 3]>>(announced)? {
            if let Some(topic) = Topic::ALL.into_iter().find(|topic| topic.name() == name) {
                self.records.entry(Subject { task, topic, part }).or_default().is_announced = true;
            }
        }
        Ok(())
    }

    /// Returns the events that are due, given the complete `overview` of the watched tasks at the time `now`.
    pub fn observe(&mut self, overview: &GetOverviewResponse, now: Instant) -> Vec<Event> {
        let mut conditions = read_conditions(overview, self.switches_since_ms);
        for (subject, condition) in &mut conditions {
            if self.withholds_ready && subject.topic == Topic::Ready {
                *condition = Condition::Unknown;
            }
            if matches!(condition, Condition::Holds(_)) {
                self.records.entry(subject.clone()).or_default();
            }
        }

        let mut events = Vec::new();
        for (subject, record) in &mut self.records {
            match conditions.remove(subject) {
                Some(Condition::Holds(event)) => {
                    if record.note_holding(subject.topic, now) {
                        events.push(event);
                    }
                }
                Some(Condition::Unknown) => {
                    record.holds_since = None;
                    record.absent_since = None;
                }
                None => {
                    if record.note_absence(subject.topic, now) {
                        events.extend(subject.resolved_event(overview));
                    }
                }
            }
        }

        self.records.retain(|_, record| record.absent_since.is_none_or(|since| now - since < RETENTION));
        events
    }
}

impl Record {
    /// Records that the subject holds, and returns whether to announce it now.
    fn note_holding(&mut self, topic: Topic, now: Instant) -> bool {
        self.absent_since = None;
        let held = now - *self.holds_since.get_or_insert(now);
        if self.is_announced || (topic == Topic::NoWorker && held < NO_WORKER_DELAY) {
            return false;
        }

        self.is_announced = true;
        true
    }

    /// Records that the subject does not hold, and returns whether it has ended now.
    fn note_absence(&mut self, topic: Topic, now: Instant) -> bool {
        self.holds_since = None;
        let absent = now - *self.absent_since.get_or_insert(now);
        let quiet_time = match topic {
            // The task was removed, and a new one with its name can become ready.
            Topic::Ready => Duration::ZERO,
            // A finished cutover leaves the overview, but the caller may add it again.
            Topic::Switch => RETENTION,
            _ => QUIET_TIMES[self.ends.min(QUIET_TIMES.len() - 1)],
        };
        if !self.is_announced || absent < quiet_time {
            return false;
        }

        self.is_announced = false;
        self.ends += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use dm_proto::{
        FindingKind,
        pb::{
            Cutover, CutoverEvent, CutoverStage, Finding, Severity, SubtaskState, SubtaskView, Verification,
        },
    };

    use super::*;

    fn overview(state: SubtaskState) -> GetOverviewResponse {
        let task = "shop".to_owned();
        let source = "s1".to_owned();
        let mut overview = GetOverviewResponse::default();
        if state == SubtaskState::Failed {
            let finding = Finding::with_advice(Severity::Critical, FindingKind::TaskError, String::new(), "");
            overview.findings.push(Finding { task: task.clone(), source: source.clone(), ..finding });
        }
        overview.subtasks.push(SubtaskView { task, source, state: state.into(), ..Default::default() });
        overview
    }

    /// A detector with a simulated clock.
    struct Watch {
        detector: Detector,
        now: Instant,
    }

    impl Watch {
        fn new() -> Self {
            Self { detector: Detector::new(1000), now: Instant::now() }
        }

        /// Shows `overview` once per second, and returns the names of the events.
        fn show(&mut self, overview: &GetOverviewResponse, seconds: u32) -> Vec<&'static str> {
            let mut names = Vec::new();
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                names.extend(self.detector.observe(overview, self.now).iter().map(Event::name));
            }
            names
        }
    }

    #[test]
    fn a_flapping_task_falls_silent_and_is_last_reported_as_stopped() {
        let mut watch = Watch::new();
        let mut events = Vec::new();
        for _ in 0..100 {
            events.extend(watch.show(&overview(SubtaskState::Failed), 5));
            events.extend(watch.show(&overview(SubtaskState::Replicating), 30));
        }

        assert_eq!(events, ["stopped", "resolved", "stopped"]);
        assert_eq!(watch.show(&overview(SubtaskState::Replicating), 60), ["resolved"]);
    }

    #[test]
    fn neither_a_pause_nor_a_retry_ends_a_stop() {
        let mut watch = Watch::new();
        assert_eq!(watch.show(&overview(SubtaskState::Failed), 1), ["stopped"]);

        for state in [SubtaskState::PausedByUser, SubtaskState::Retrying, SubtaskState::Failed] {
            assert_eq!(watch.show(&overview(state), 100), [""; 0]);
        }
        assert_eq!(watch.show(&GetOverviewResponse::default(), 100), ["resolved"]);
    }

    #[test]
    fn a_quick_failover_is_no_event() {
        let mut watch = Watch::new();
        assert_eq!(watch.show(&overview(SubtaskState::NoWorker), 5), [""; 0]);
        assert_eq!(watch.show(&overview(SubtaskState::Replicating), 100), [""; 0]);
        assert_eq!(watch.show(&overview(SubtaskState::NoWorker), 100), ["no-worker"]);
    }

    #[test]
    fn a_new_leader_continues_without_repeating() {
        let mut previous = Watch::new();
        assert_eq!(previous.show(&overview(SubtaskState::Failed), 1), ["stopped"]);

        let mut next = Watch::new();
        next.detector.restore(r#"[["later-topic", "shop", ""]]"#).unwrap();
        next.detector.restore(&previous.detector.announced()).unwrap();
        assert_eq!(next.detector.announced(), r#"[["task-stopped","shop","s1"]]"#);

        assert_eq!(next.show(&overview(SubtaskState::StateUnknown), 3), [""; 0]);
        assert_eq!(next.show(&overview(SubtaskState::Failed), 100), [""; 0]);
        assert_eq!(next.show(&overview(SubtaskState::Replicating), 100), ["resolved"]);
    }

    #[test]
    fn a_task_is_ready_once() {
        let mut verified = overview(SubtaskState::Replicating);
        verified.subtasks[0].verification = Some(Verification { verified: 2, ..Default::default() });
        let mut outdated = verified.clone();
        outdated.subtasks[0].verification =
            Some(Verification { verified: 1, outdated: 1, ..Default::default() });
        let mut watch = Watch::new();

        assert_eq!(watch.show(&outdated, 100), [""; 0]);
        watch.detector.withhold_ready(true);
        assert_eq!(watch.show(&verified, 100), [""; 0]);
        watch.detector.withhold_ready(false);
        assert_eq!(watch.show(&verified, 100), ["ready"]);
        assert_eq!(watch.show(&outdated, 10_000), [""; 0]);
        assert_eq!(watch.show(&verified, 100), [""; 0]);
    }

    #[test]
    fn each_recent_switch_is_announced_once() {
        let switch = |id, stage: CutoverStage, at_ms| {
            let timeline = vec![CutoverEvent { at_ms, stage: stage.into(), text: String::new() }];
            let cutover =
                Cutover { id, task: "shop".to_owned(), stage: stage.into(), timeline, ..Default::default() };
            GetOverviewResponse { cutovers: vec![cutover], ..Default::default() }
        };
        let mut watch = Watch::new();

        assert_eq!(watch.show(&switch(1, CutoverStage::CutoverUndone, 999), 100), [""; 0]);
        assert_eq!(watch.show(&switch(2, CutoverStage::CutoverUndone, 1000), 100), ["switch-undone"]);
        assert_eq!(watch.show(&switch(3, CutoverStage::CutoverDraining, 2000), 100), [""; 0]);
        assert_eq!(watch.show(&switch(3, CutoverStage::CutoverSwitched, 3000), 10_000), ["switched"]);
    }
}
