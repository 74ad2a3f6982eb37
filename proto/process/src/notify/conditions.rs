//! Reads from one overview which problems exist, and which milestones have been reached.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::{
    FindingKind,
    error::{Code, shell_word},
    pb::{
        Cutover, CutoverStage, DiffStage, Finding, GetOverviewResponse, Severity, SubtaskState, SubtaskView,
    },
};

use super::event::Event;

/// The number of differing tables that an event names.
const MAX_NAMED_TABLES: usize = 5;

/// What a notification is about. All but the last two are problems, whose end is announced too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Stopped,
    NoWorker,
    TablesDiffer,
    RowsDiffer,
    ForeignWrite,
    SwitchStalled,
    Ready,
    Switch,
}

impl Topic {
    pub(super) const ALL: [Self; 8] = [
        Self::Stopped,
        Self::NoWorker,
        Self::TablesDiffer,
        Self::RowsDiffer,
        Self::ForeignWrite,
        Self::SwitchStalled,
        Self::Ready,
        Self::Switch,
    ];

    /// Returns the field `problem` of an event. The masters also store these names.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Stopped => "task-stopped",
            Self::NoWorker => "no-worker",
            Self::TablesDiffer => "tables-differ",
            Self::RowsDiffer => "rows-differ",
            Self::ForeignWrite => "foreign-write",
            Self::SwitchStalled => "cutover-stalled",
            Self::Ready => "ready",
            Self::Switch => "switch",
        }
    }
}

/// Identifies one problem or milestone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Subject {
    pub task: String,
    pub topic: Topic,
    /// The source of a problem, or the ID of a switch. It is empty if the subject is the whole task.
    pub part: String,
}

impl Subject {
    fn new(topic: Topic, task: &str, part: &str) -> Self {
        Self { task: task.to_owned(), topic, part: part.to_owned() }
    }

    /// Creates an event about a problem, whose `state` completes the sentence that begins with the task.
    fn problem_event(&self, name: &'static str, state: &str) -> Event {
        let Self { task, part: source, .. } = self;
        let text = match source.as_str() {
            "" => format!("Task {task} {state}."),
            source => format!("Task {task} on source {source} {state}."),
        };
        Event::new(name, task, text).with_name("source", source).with("problem", self.topic.name())
    }

    /// Returns the event for the end of a problem, or `None` for a milestone.
    pub(super) fn resolved_event(&self, overview: &GetOverviewResponse) -> Option<Event> {
        let state = match self.topic {
            Topic::Ready | Topic::Switch => return None,
            Topic::ForeignWrite => "no longer reports writes on its idle side",
            Topic::SwitchStalled => "is no longer stalled in its cutover",
            _ if !overview.subtasks.iter().any(|view| view.task == self.task && view.source == self.part) => {
                "has been removed"
            }
            Topic::Stopped => "is no longer stopped",
            Topic::NoWorker => "has a worker again",
            Topic::TablesDiffer => "no longer has tables that are known to differ",
            Topic::RowsDiffer => "no longer has unresolved validation errors",
        };
        Some(self.problem_event("resolved", state))
    }
}

/// The state of a subject. A subject without a condition does not hold.
pub(super) enum Condition {
    Holds(Event),
    /// The overview shows neither that the subject holds nor that it has ended, for example while a task restarts.
    Unknown,
}

pub(super) type Conditions = BTreeMap<Subject, Condition>;

/// Returns the conditions of all tasks. Switches that have ended before `switches_since_ms` are not news.
pub(super) fn read_conditions(overview: &GetOverviewResponse, switches_since_ms: u64) -> Conditions {
    let mut conditions = Conditions::new();
    for view in &overview.subtasks {
        add_subtask(&mut conditions, view);
    }

    // Findings are sorted with the worst first, and a later one replaces an earlier one.
    for finding in overview.findings.iter().rev() {
        if let Some((subject, event)) = finding_event(finding) {
            conditions.insert(subject, Condition::Holds(event));
        }
    }

    add_readiness(&mut conditions, overview);
    for cutover in &overview.cutovers {
        if let Some(event) = switch_event(cutover, switches_since_ms) {
            let subject = Subject::new(Topic::Switch, &cutover.task, &cutover.id.to_string());
            conditions.insert(subject, Condition::Holds(event));
        }
    }
    conditions
}

fn add_subtask(conditions: &mut Conditions, view: &SubtaskView) {
    use SubtaskState::{
        Done, Loading, NoWorker, NotStarted, PausedByUser, Replicating, SourceDisabled, StateUnknown,
        Switched,
    };
    let subject = |topic| Subject::new(topic, &view.task, &view.source);
    let mut add = |topic, condition| conditions.insert(subject(topic), condition);
    let state = view.state();
    if state == Switched {
        return;
    }

    // Only a task that works again has ended its stop. A pause or a retry has not.
    let is_working = matches!(state, Loading | Replicating | Done);
    if !is_working {
        add(Topic::Stopped, Condition::Unknown);
    }

    if matches!(state, NoWorker | StateUnknown) {
        let event = subject(Topic::NoWorker)
            .problem_event("no-worker", "has no worker that responds")
            .with_sentence("Run `dmctl list-member`.");
        add(Topic::NoWorker, Condition::Holds(event));
    } else if matches!(state, NotStarted | PausedByUser | SourceDisabled) {
        add(Topic::NoWorker, Condition::Unknown);
    }

    match &view.verification {
        Some(tables) if tables.different > 0 => {
            // The list begins with the different tables.
            let count = MAX_NAMED_TABLES.min(tables.different as usize);
            let names = Vec::from_iter(tables.tables.iter().take(count).map(|table| table.table.as_str()));
            let state =
                format!("has tables that differ ({}), such as {}", tables.different, names.join(", "));
            let event = subject(Topic::TablesDiffer)
                .problem_event("differs", &state)
                .with("tables", names)
                .with("tablesDifferent", tables.different)
                .with_sentence(&format!("Run `dmctl diff {}`.", shell_word(&view.task)));
            add(Topic::TablesDiffer, Condition::Holds(event));
        }
        Some(tables) if is_working && tables.healing == 0 => {}
        _ => {
            add(Topic::TablesDiffer, Condition::Unknown);
        }
    }

    if !is_working {
        add(Topic::RowsDiffer, Condition::Unknown);
    }
}

/// Returns the problem that a finding reports, if the user has to hear of it.
fn finding_event(finding: &Finding) -> Option<(Subject, Event)> {
    // The leader raises a retry or a wait to critical once it has lasted a minute.
    let is_critical = finding.severity() == Severity::Critical;
    let (topic, name, state) = match finding.kind()? {
        FindingKind::TaskFinding if finding.code == Code::NoProgress.number() => {
            (Topic::Stopped, "stopped", "makes no progress")
        }
        _ if !is_critical => return None,
        FindingKind::TaskError => (Topic::Stopped, "stopped", "has stopped"),
        FindingKind::TaskRetrying => (Topic::Stopped, "stopped", "keeps retrying after an error"),
        FindingKind::TargetLock => (Topic::Stopped, "stopped", "is blocked by a lock on the target"),
        FindingKind::ShardLock => (Topic::Stopped, "stopped", "is waiting for other shards"),
        FindingKind::RestorePaused => {
            (Topic::Stopped, "stopped", "was paused after a restore of the masters")
        }
        FindingKind::CutoverStalled => (Topic::SwitchStalled, "stopped", "is stalled in its cutover"),
        FindingKind::RowsDiffer => {
            (Topic::RowsDiffer, "differs", "has rows that the validation found to differ")
        }
        FindingKind::ForeignWrite => (Topic::ForeignWrite, "differs", "reports writes on its idle side"),
        _ => return None,
    };

    let subject = Subject::new(topic, &finding.task, &finding.source);
    let event = subject
        .problem_event(name, state)
        .with_finding(finding)
        .with_sentence(&format!("Run `dmctl query-status {}`.", shell_word(&finding.task)));
    Some((subject, event))
}

/// Adds the readiness of each task. It never ends while the task exists, so it is announced once.
fn add_readiness(conditions: &mut Conditions, overview: &GetOverviewResponse) {
    let mut not_ready = BTreeSet::new();
    for finding in &overview.findings {
        if finding.severity() == Severity::Critical || finding.kind() == Some(FindingKind::Lag) {
            not_ready.insert(&finding.task);
        }
    }
    for cutover in &overview.cutovers {
        not_ready.extend(&cutover.reverse_tasks);
        if cutover.stage() != CutoverStage::CutoverUndone && cutover.stage() != CutoverStage::CutoverFinished
        {
            not_ready.insert(&cutover.task);
        }
    }

    // The overview sorts the subtasks by task.
    for views in overview.subtasks.chunk_by(|a, b| a.task == b.task) {
        let task = &views[0].task;
        let condition = if !not_ready.contains(task) && views.iter().all(is_verified) {
            Condition::Holds(ready_event(task, views))
        } else {
            Condition::Unknown
        };
        conditions.insert(Subject::new(Topic::Ready, task, ""), condition);
    }
}

/// Returns whether a subtask is replicating, and all its tables have been found equal.
fn is_verified(view: &SubtaskView) -> bool {
    // A diff that is running or has failed leaves the earlier results of its tables in place.
    let has_open_diff = view.diff.as_ref().is_some_and(|diff| diff.stage() != DiffStage::DiffFinished);
    let has_equal_tables = view.verification.as_ref().is_some_and(|tables| {
        let open = tables.never_verified + tables.outdated + tables.different + tables.not_compared;
        tables.verified > 0 && open == 0
    });
    view.state() == SubtaskState::Replicating && has_equal_tables && !has_open_diff
}

fn ready_event(task: &str, views: &[SubtaskView]) -> Event {
    let text = format!("Task {task} is replicating, and all its tables are verified.");
    let mut event = Event::new("ready", task, text);

    let diffs = views.iter().filter_map(|view| view.diff.as_ref());
    let objects: u64 = diffs.map(|diff| diff.objects_different + diff.objects_not_compared).sum();
    if objects > 0 {
        event = event.with_sentence(&format!("Other objects are not known to be equal ({objects})."));
    }
    event.with_sentence(&format!(
        "`dmctl cutover {} --dry-run` shows what a switch still needs.",
        shell_word(task)
    ))
}

/// Returns the outcome of a switch once one side accepts writes again.
fn switch_event(cutover: &Cutover, since_ms: u64) -> Option<Event> {
    use CutoverStage::{CutoverReversing, CutoverSwitched, CutoverUndone};
    let end = cutover
        .timeline
        .iter()
        .find(|event| matches!(event.stage(), CutoverReversing | CutoverSwitched | CutoverUndone))?;
    if end.at_ms < since_ms {
        return None;
    }

    let task = &cutover.task;
    let side = if cutover.target_in_charge() { "target" } else { "source" };
    let mut event = if cutover.has_switched() {
        Event::new("switched", task, format!("Task {task} has been switched to its {side}."))
    } else {
        Event::new(
            "switch-undone",
            task,
            format!("The switch of task {task} was undone. The {side} is in charge."),
        )
    };

    event = event.with("inCharge", side);
    if let Some(failure) = &cutover.failure {
        event = event.with_error(failure.err_code, &failure.raw_cause);
    }
    if let Some(pause_ms) = cutover.pause_ms {
        event =
            event.with("pauseMs", pause_ms).with_sentence(&format!("Writes were paused for {pause_ms} ms."));
    }
    Some(event)
}
