//! Derives findings: problems that the operator should know about, with advice and the commands that fix
//! them.
use dm_proto::{
    FindingKind,
    error::{Code, Error, shell_word},
    error_text::strip_locations,
    pb::{Finding, LockView, ProcessError, Severity, SourceView, Stage, SubtaskState, SubtaskView},
    worker::SubtaskReport,
};

use super::{failed_subtask::add_stop_point, remedy::remedy};

/// A lag of at least this many seconds causes a warning.
const LAG_WARNING_SECONDS: u64 = 60;
/// A transient problem becomes critical after this time.
const ESCALATION_DELAY_MS: u64 = 60_000;

/// Creates a finding without a cause or advice.
pub(super) fn finding(severity: Severity, kind: FindingKind, summary: String) -> Finding {
    Finding { severity: severity.into(), kind: kind.into(), summary, ..Default::default() }
}

/// Sets the cause, advice and code of a finding from `error`. The cause is the message, followed by the
/// server's error.
pub(super) fn with_error(finding: Finding, error: ProcessError) -> Finding {
    // The finding has a separate field for the binlog position, so the position is removed from the message.
    let message = strip_locations(&error.message);
    let cause = match error.raw_cause.as_str() {
        "" => message.to_owned(),
        cause => format!("{message}\n{cause}"),
    };
    Finding { cause, advice: error.workaround, code: error.err_code, ..finding }
}

fn with_advice(finding: Finding, advice: impl Into<String>) -> Finding {
    Finding { advice: advice.into(), ..finding }
}

/// Raises a finding about a retrying task, a lock or missing worker reports to critical once it has
/// lasted [`ESCALATION_DELAY_MS`].
pub(super) fn escalate(finding: &mut Finding, now_ms: u64) {
    let stops_rows = matches!(
        finding.kind(),
        Some(
            FindingKind::TaskRetrying
                | FindingKind::ShardLock
                | FindingKind::TargetLock
                | FindingKind::NoReport
        )
    );
    if stops_rows && finding.since_ms + ESCALATION_DELAY_MS <= now_ms {
        finding.set_severity(Severity::Critical);
    }
}

/// Returns the findings about a subtask's state, its validation, risks to its data and unmatched row changes.
pub fn subtask_findings(view: &SubtaskView, report: Option<&SubtaskReport>) -> Vec<Finding> {
    let SubtaskView { task, source, .. } = view;
    let subject = format!("task {task} on source {source}");
    let mut found: Vec<Finding> = state_finding(view, report, &subject).into_iter().collect();

    if view.rows_differing > 0 {
        let summary = format!("{subject}: rows differ between source and target ({})", view.rows_differing);
        let advice = format!(
            "Run `dmctl diff {0} --repair`, then `dmctl validation resolve-error {0} --all`.",
            shell_word(task)
        );
        let remedies = vec![remedy("show-rows", &["validation", "show-error", task])];
        found.push(Finding {
            remedies,
            advice,
            ..finding(Severity::Critical, FindingKind::RowsDiffer, summary)
        });
    }

    if let Some(error) = view.validation.as_ref().and_then(|v| v.result.as_ref()?.errors.first()) {
        let summary = format!("validation of {subject} is stalled by an error and is retrying");
        found.push(with_error(
            finding(Severity::Warning, FindingKind::ValidationError, summary),
            error.clone(),
        ));
    }

    for risk in report.iter().flat_map(|report| &report.findings) {
        let summary = if risk.code == Code::NoProgress.number() {
            format!("{subject} makes no progress")
        } else if risk.code == Code::LoginsRefused.number() {
            format!("{subject} cannot open new connections")
        } else {
            format!("{subject}: a check found a risk to the data")
        };
        found.push(with_error(
            finding(Severity::Warning, FindingKind::TaskFinding, summary),
            risk.clone().into(),
        ));
    }

    // The counter of missed rows never falls, so it cannot show a repair. A missed row outdates its table until a diff
    // finds the table equal, so the states of the tables decide whether the finding has ended.
    let verification = report.and_then(|r| r.verification.as_ref());
    let is_repaired = verification.is_some_and(|tables| {
        tables.verified + tables.healing > 0 && tables.outdated + tables.different == tables.healing
    });
    if let Some(sync) = report.and_then(|r| r.sync.as_ref()).filter(|s| s.rows_missed > 0 && !is_repaired) {
        let summary = format!("{subject}: row changes matched no row on the target ({})", sync.rows_missed);
        let tables: Vec<String> =
            sync.rows_missed_by_table.iter().map(|(table, rows)| format!("{table}: {rows}")).collect();
        let advice = format!(
            "Check whether another client writes to the target tables. The log of worker {} names the keys, and \
             `dmctl diff {} --repair` restores the rows.",
            view.worker,
            shell_word(task)
        );
        found.push(Finding {
            cause: tables.join(", "),
            advice,
            ..finding(Severity::Warning, FindingKind::RowsMissed, summary)
        });
    }

    found
        .into_iter()
        .map(|finding| Finding { task: task.clone(), source: source.clone(), ..finding })
        .collect()
}

/// Returns the finding for a subtask that has failed, is retrying, paused or lagging, or has no recent
/// report. `subject` names the subtask in the summary.
fn state_finding(view: &SubtaskView, report: Option<&SubtaskReport>, subject: &str) -> Option<Finding> {
    let SubtaskView { task, source, worker, .. } = view;
    let error = || Some(ProcessError::from(report?.errors.first()?.clone()));
    let resume = remedy("resume", &["resume-task", task, "-s", source]);
    Some(match view.state() {
        SubtaskState::Failed => {
            let stopped =
                finding(Severity::Critical, FindingKind::TaskError, format!("{subject} has failed"));
            let mut stopped = Finding { remedies: vec![resume], ..with_error(stopped, error()?) };
            if let Some(at) = &report?.stopped_at {
                add_stop_point(&mut stopped, view, at);
            }
            stopped
        }
        SubtaskState::Retrying => with_error(
            finding(
                Severity::Warning,
                FindingKind::TaskRetrying,
                format!("{subject} is retrying after an error"),
            ),
            error()?,
        ),
        SubtaskState::Blocked => with_error(
            finding(
                Severity::Warning,
                FindingKind::TargetLock,
                format!("{subject} is blocked by a lock on the target"),
            ),
            report?.lock_wait.as_ref()?.to_error().into(),
        ),
        SubtaskState::StateUnknown if view.report_age_ms > 0 => Finding {
            member: worker.clone(),
            ..with_advice(
                finding(
                    Severity::Warning,
                    FindingKind::NoReport,
                    format!("worker {worker} has stopped reporting on {subject}"),
                ),
                "If the worker does not recover, the source fails over to another worker.",
            )
        },
        SubtaskState::PausedByUser => {
            let by =
                if view.paused_by.is_empty() { String::new() } else { format!(" by {}", view.paused_by) };
            Finding {
                remedies: vec![resume],
                ..finding(Severity::Notice, FindingKind::Paused, format!("{subject} is paused{by}"))
            }
        }
        SubtaskState::Replicating => {
            let lag = view.lag_seconds.filter(|lag| *lag >= LAG_WARNING_SECONDS)?;
            let mut behind =
                finding(Severity::Warning, FindingKind::Lag, format!("{subject} is {lag} s behind"));
            if let Some(sync) = &report?.sync {
                behind.cause = match sync.blocking_ddl.as_str() {
                    "" => sync.slow_tables.join("\n"),
                    ddl => format!("the target is executing {ddl}"),
                };
            }
            with_advice(
                behind,
                "If the lag keeps growing, check the load on the target and the task's `worker-count`.",
            )
        }
        _ => return None,
    })
}

/// Returns the finding for a source that has no worker or a failing relay log. `has_tasks` is true if a task
/// should run on it. `too_old` returns an error if no online worker supports its checkpoint format.
pub(super) fn source_finding(
    view: &SourceView,
    has_tasks: bool,
    obstacle: impl FnOnce() -> Option<Error>,
) -> Option<Finding> {
    let source = &view.source;
    let found = if view.worker.is_empty() {
        let severity = if has_tasks { Severity::Critical } else { Severity::Warning };
        let found = finding(severity, FindingKind::NoWorker, format!("source {source} has no worker"));
        match obstacle() {
            Some(error) => Finding {
                cause: error.message.clone(),
                code: error.code,
                ..with_advice(found, error.workaround.clone())
            },
            None => with_advice(found, "Start a dm-worker. The source is assigned to it automatically."),
        }
    } else {
        let relay = view.relay.as_ref()?;
        let error = relay.result.as_ref()?.errors.first()?.clone();
        let summary = format!("cannot write the relay log of source {source}");
        let mut found = with_error(finding(Severity::Warning, FindingKind::RelayError, summary), error);
        if relay.stage() == Stage::Paused {
            found.remedies.push(remedy("resume-relay", &["resume-relay", "-s", source]));
        }
        found
    };
    Some(Finding { source: source.clone(), ..found })
}

/// Returns one finding for each shard that is waiting at the lock for other shards or for the operator.
pub(super) fn lock_findings(lock: &LockView) -> impl Iterator<Item = Finding> {
    lock.waiting.iter().filter(|shard| !shard.reason.is_empty()).map(|shard| {
        let LockView { task, table, .. } = lock;
        let summary = format!("task {task} on source {} is waiting for the other shards of {table}", shard.source);
        Finding {
            task: task.clone(),
            source: shard.source.clone(),
            lock: lock.id.clone(),
            cause: format!("{}: {}", lock.ddls.join("; "), shard.reason),
            advice: "Replication resumes automatically when the other shards reach the DDL statement, or when the \
             target table accepts the rows of all shards."
                .to_owned(),
            remedies: shard.remedies.clone(),
            ..finding(Severity::Warning, FindingKind::ShardLock, summary)
        }
    })
}
