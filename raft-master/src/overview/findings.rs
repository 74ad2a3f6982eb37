//! What needs a person, in words and with the commands that help.
use dm_proto::{
    FindingKind,
    error::{Error, shell_word},
    error_text::{has_origin_sql, strip_locations},
    pb::{
        Finding, LockView, MasterView, ProcessError, Severity, SourceView, Stage, SubtaskState, SubtaskView,
        WorkerView,
    },
    worker::SubtaskReport,
};

use super::remedy::remedy;

/// Lag from which on it is worth a warning.
const LAG_SECONDS: u64 = 60;
/// What should pass by itself needs a person when it has not after this time.
const PATIENCE_MS: u64 = 60_000;
/// A disk is short of room below a tenth of it, unless that is more than this.
const ENOUGH_BYTES: u64 = 10 << 30;

fn finding(severity: Severity, kind: FindingKind, summary: String) -> Finding {
    Finding { severity: severity.into(), kind: kind.into(), summary, ..Default::default() }
}

fn with_error(finding: Finding, error: ProcessError) -> Finding {
    // The database's words say most, and a finding has its place apart.
    let message = strip_locations(&error.message);
    let cause = match error.raw_cause.as_str() {
        "" => message.to_owned(),
        cause => format!("{cause}\n{message}"),
    };
    Finding { cause, advice: error.workaround, code: error.err_code, ..finding }
}

fn advised(finding: Finding, advice: impl Into<String>) -> Finding {
    Finding { advice: advice.into(), ..finding }
}

/// Makes critical what stops rows and has not passed by itself.
pub fn escalate(finding: &mut Finding, now_ms: u64) {
    let stops_rows = matches!(
        finding.kind(),
        Some(FindingKind::TaskRetrying | FindingKind::ShardLock | FindingKind::NoReport)
    );
    if stops_rows && finding.since_ms + PATIENCE_MS <= now_ms {
        finding.set_severity(Severity::Critical);
    }
}

pub fn of_subtask(view: &SubtaskView, report: Option<&SubtaskReport>) -> Vec<Finding> {
    let SubtaskView { task, source, .. } = view;
    let it = format!("task {task} on source {source}");
    let mut found: Vec<Finding> = of_state(view, report, &it).into_iter().collect();
    if view.rows_differing > 0 {
        let summary = format!("{it}: rows differ between source and target ({})", view.rows_differing);
        let advice = format!(
            "Please mend the rows at the target, then execute `dmctl validation resolve-error {} --all`.",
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
        let summary = format!("the validation of {it} does not get on, and tries again");
        found.push(with_error(
            finding(Severity::Warning, FindingKind::ValidationError, summary),
            error.clone(),
        ));
    }
    for risk in report.iter().flat_map(|report| &report.findings) {
        let summary = format!("{it}: a check found a risk to the data (code {})", risk.code);
        found.push(with_error(
            finding(Severity::Warning, FindingKind::TaskFinding, summary),
            risk.clone().into(),
        ));
    }
    if let Some(missed) = report.and_then(|r| r.sync.as_ref()).map(|s| s.rows_missed).filter(|n| *n > 0) {
        let summary = format!("{it}: changes have not found their row at the target ({missed})");
        let advice = "Somebody else may write to these tables at the target. The worker's log names them.";
        found.push(advised(finding(Severity::Warning, FindingKind::RowsMissed, summary), advice));
    }
    found
        .into_iter()
        .map(|finding| Finding { task: task.clone(), source: source.clone(), ..finding })
        .collect()
}

fn of_state(view: &SubtaskView, report: Option<&SubtaskReport>, it: &str) -> Option<Finding> {
    let SubtaskView { task, source, worker, .. } = view;
    let error = || Some(ProcessError::from(report?.errors.first()?.clone()));
    let resume = remedy("resume", &["resume-task", task, "-s", source]);
    Some(match view.state() {
        SubtaskState::Failed => {
            let stopped = finding(Severity::Critical, FindingKind::TaskError, format!("{it} has stopped"));
            let mut stopped = Finding { remedies: vec![resume], ..with_error(stopped, error()?) };
            if let Some(at) = &report?.stopped_at {
                let place = format!("{}:{}", at.file, at.pos);
                stopped.remedies.push(remedy("skip", &["binlog", "skip", task, "-s", source, "-b", &place]));
                // Only a statement can be replaced.
                if has_origin_sql(&stopped.cause) {
                    let words = ["binlog", "replace", task, "-s", source, "-b", &place, "STATEMENT"];
                    stopped.remedies.push(remedy("replace", &words));
                }
                // The remedies have these commands.
                stopped.advice = at.strip_commands(&stopped.advice).to_owned();
                stopped.place = place;
            }
            stopped
        }
        SubtaskState::Retrying => with_error(
            finding(
                Severity::Warning,
                FindingKind::TaskRetrying,
                format!("{it} has an error, and tries again"),
            ),
            error()?,
        ),
        SubtaskState::StateUnknown if view.report_age_ms > 0 => Finding {
            member: worker.clone(),
            ..advised(
                finding(
                    Severity::Warning,
                    FindingKind::NoReport,
                    format!("worker {worker} does not report on {it}"),
                ),
                "The source moves to another worker when this one stays silent.",
            )
        },
        SubtaskState::PausedByUser => {
            let by =
                if view.paused_by.is_empty() { String::new() } else { format!(" by {}", view.paused_by) };
            Finding {
                remedies: vec![resume],
                ..finding(Severity::Notice, FindingKind::Paused, format!("{it} is paused{by}"))
            }
        }
        SubtaskState::Replicating => {
            let lag = view.lag_seconds.filter(|lag| *lag >= LAG_SECONDS)?;
            let mut behind = finding(Severity::Warning, FindingKind::Lag, format!("{it} is {lag} s behind"));
            if let Some(ddl) =
                report?.sync.as_ref().map(|sync| &sync.blocking_ddl).filter(|ddl| !ddl.is_empty())
            {
                behind.cause = format!("the target executes {ddl}");
            }
            advised(
                behind,
                "If the lag keeps growing, look at the target's load, and at `worker-count` of the task.",
            )
        }
        _ => return None,
    })
}

/// `has_tasks`: some task should run on it. `too_old`: why none of the workers that are online may have it.
pub fn of_source(
    view: &SourceView,
    has_tasks: bool,
    too_old: impl FnOnce() -> Option<Error>,
) -> Option<Finding> {
    let source = &view.source;
    let found = if view.worker.is_empty() {
        let severity = if has_tasks { Severity::Critical } else { Severity::Warning };
        let found = finding(severity, FindingKind::NoWorker, format!("source {source} has no worker"));
        match too_old() {
            Some(error) => Finding {
                cause: error.message.clone(),
                code: error.code,
                ..advised(found, error.workaround.clone())
            },
            None => advised(found, "Please start a dm-worker: it gets the source by itself."),
        }
    } else {
        let relay = view.relay.as_ref()?;
        let error = relay.result.as_ref()?.errors.first()?.clone();
        let summary = format!("the relay log of source {source} is not written");
        let mut found = with_error(finding(Severity::Warning, FindingKind::RelayError, summary), error);
        if relay.stage() == Stage::Paused {
            found.remedies.push(remedy("resume-relay", &["resume-relay", "-s", source]));
        }
        found
    };
    Some(Finding { source: source.clone(), ..found })
}

/// One for each shard that waits for others or for a person.
pub fn of_lock(lock: &LockView) -> impl Iterator<Item = Finding> {
    lock.waiting.iter().filter(|shard| !shard.reason.is_empty()).map(|shard| {
        let LockView { task, table, .. } = lock;
        let summary = format!("task {task} on source {} waits for the other shards of {table}", shard.source);
        Finding {
            task: task.clone(),
            source: shard.source.clone(),
            lock: lock.id.clone(),
            cause: format!("{}: {}", lock.ddls.join("; "), shard.reason),
            advice: "It goes on by itself when the other shards have had the DDL, or when the target's table takes the rows of all."
                .to_owned(),
            remedies: shard.remedies.clone(),
            ..finding(Severity::Warning, FindingKind::ShardLock, summary)
        }
    })
}

pub fn of_worker(view: &WorkerView) -> Option<Finding> {
    let name = &view.name;
    let found = if !view.online {
        Finding {
            advice: format!(
                "Please start dm-worker at {} again, or remove it if it is gone for good.",
                view.address
            ),
            remedies: vec![remedy("remove-worker", &["offline-member", "--worker", "--name", name])],
            ..finding(Severity::Warning, FindingKind::WorkerOffline, format!("worker {name} is offline"))
        }
    } else if view.disk_free_bytes < ENOUGH_BYTES.min(view.disk_bytes / 10) {
        let summary = format!("the disk of worker {name} has {} MiB left", view.disk_free_bytes >> 20);
        advised(
            finding(Severity::Warning, FindingKind::DiskLow, summary),
            "Relay logs and large transactions stop when it is full.",
        )
    } else {
        return None;
    };
    Some(Finding { member: name.clone(), ..found })
}

pub fn of_master(view: &MasterView) -> Option<Finding> {
    let name = &view.name;
    (!view.online).then(|| Finding {
        member: name.clone(),
        advice: format!(
            "Please start dm-master at {} again, or remove it if it is gone for good. Without a majority of the masters nothing fails over.",
            view.address
        ),
        remedies: vec![remedy("remove-master", &["offline-member", "--master", "--name", name])],
        ..finding(Severity::Warning, FindingKind::MasterOffline, format!("master {name} is offline"))
    })
}
