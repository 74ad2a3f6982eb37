//! The health of a source, as its worker's reports show it.
use dm_proto::{
    FindingKind, UnitKind,
    error::{Code, Scope, shell_word},
    pb::{Finding, Severity, SourceHealth, SourceView},
    worker::{ProcessError, SourceReport, Stage},
};

use super::findings::finding;
use crate::status::ObservedSource;

/// Returns the health of a source, and the error if it is unhealthy.
pub(super) fn source_health(observed: Option<&ObservedSource<'_>>) -> (SourceHealth, String) {
    let Some(report) = observed.filter(|observed| observed.is_fresh()).and_then(ObservedSource::report)
    else {
        return (SourceHealth::HealthUnknown, String::new());
    };
    if let Some(error) = connection_error(report) {
        return (SourceHealth::Unhealthy, format!("{}: {}", error.message, error.raw_cause));
    }

    // The result of the last poll stays in the reports after the worker has stopped polling. So it counts only while
    // a subtask is in the sync unit.
    let is_polled = report.subtasks.iter().any(|subtask| {
        subtask.unit() == Some(UnitKind::Sync) && !matches!(subtask.stage(), Stage::Stopped | Stage::Finished)
    });
    let poll = if is_polled { report.end.as_ref() } else { None };
    match poll {
        Some(poll) if !poll.error.is_empty() => (SourceHealth::Unhealthy, poll.error.clone()),
        Some(poll) if poll.known => (SourceHealth::Healthy, String::new()),
        _ if is_being_read(report) => (SourceHealth::Healthy, String::new()),
        _ => (SourceHealth::HealthUnknown, String::new()),
    }
}

/// Returns the error if the source is unreachable or has rejected the login.
fn connection_error(report: &SourceReport) -> Option<&ProcessError> {
    let mut errors = report.subtasks.iter().flat_map(|subtask| &subtask.errors);
    let is_login =
        |error: &&ProcessError| error.scope() == Scope::Upstream && error.code == Code::DatabaseOpen.number();
    report.error.as_ref().or_else(|| errors.find(is_login))
}

fn is_being_read(report: &SourceReport) -> bool {
    report.subtasks.iter().any(|subtask| subtask.stage() == Stage::Running && subtask.errors.is_empty())
        || report
            .relay
            .as_ref()
            .is_some_and(|relay| relay.stage() == Stage::Running && relay.errors.is_empty())
}

/// Returns the finding for an unhealthy source.
pub(super) fn health_finding(view: &SourceView) -> Option<Finding> {
    if view.health() != SourceHealth::Unhealthy {
        return None;
    }

    let SourceView { source, address, worker, .. } = view;
    Some(Finding {
        source: source.clone(),
        member: worker.clone(),
        cause: view.health_error.clone(),
        advice: format!(
            "Check that the server at {address} is running, and that worker {worker} can log in with the settings \
             that `dmctl config source {}` shows.",
            shell_word(source)
        ),
        ..finding(
            Severity::Warning,
            FindingKind::SourceUnhealthy,
            format!("worker {worker} cannot query source {source}"),
        )
    })
}
