//! How long the source keeps the binlog that a task still needs.
use crate::binlog_expiry::{BinlogExpiry, retention_advice};
use dm_proto::{
    config::{SourceConfig, StartPosition, SubtaskConfig, TaskMode},
    error::{Code, Scope},
    pb::{Finding, Severity},
};
use dm_worker_db::{
    failure::{Failure, from_mysql},
    server::ServerInfo,
    source::{self, binlog_file_create_time, check_binlog_available},
};

use super::{findings::Findings, server::read_clock};

const HOUR: u64 = 3600;
/// With less retention left, the operator must act immediately.
const CRITICAL_RETENTION_SECS: u64 = HOUR;
/// A shorter retention does not cover a weekend, so it causes a warning.
const MIN_RETENTION_SECS: u64 = 72 * HOUR;

/// Returns whether the task reads the binlog, now or after its load.
pub(crate) fn reads_binlog(subtask: &SubtaskConfig) -> bool {
    matches!(subtask.task_mode, TaskMode::All | TaskMode::Incremental | TaskMode::LoadSync)
}

/// Formats a duration in whole minutes, hours or days, rounded down.
pub(crate) fn format_duration(seconds: u64) -> String {
    match seconds {
        ..HOUR => format!("{} min", seconds / 60),
        HOUR..=MIN_RETENTION_SECS => format!("{} h", seconds / HOUR),
        _ => format!("{} days", seconds / (24 * HOUR)),
    }
}

/// Warns if the source's binlog expiry is short, regardless of the state of its tasks.
pub(crate) fn diagnose_binlog_expiry(server: &ServerInfo, expiry: BinlogExpiry, findings: &mut Findings) {
    if let Some(expiry) = expiry.seconds().filter(|expiry| *expiry < MIN_RETENTION_SECS) {
        let advice = format!(
            "A task that is paused for longer must copy its tables again. To allow more time, {}.",
            retention_advice(server)
        );
        findings.add(
            Severity::Warning,
            "binlog-expiry",
            &format!("keeps its binlog for only {}", format_duration(expiry)),
            advice,
        );
    }
}

/// Reports how long the source will keep the binlog that each task in `behind` needs, or that it is already
/// purged.
///
/// `behind` lists the paused or lagging tasks with their positions. If the worker keeps a `relay` log, no
/// finding is critical.
pub(crate) async fn diagnose_retention(
    source: &SourceConfig,
    behind: &[(&str, StartPosition)],
    relay: bool,
    findings: &mut Findings,
) -> Result<(), Failure> {
    let mut conn = source::connect(source).await?;
    let identity = ServerInfo::of_source(&mut conn).await?;
    if !identity.is_on("log_bin") {
        // A separate finding reports a disabled binlog.
        return Ok(());
    }

    let expiry = BinlogExpiry::read(&mut conn, &identity).await?.seconds();
    let now = read_clock(&mut conn, Scope::Upstream).await?;
    let failed = |e| from_mysql(&e, Scope::Upstream, "cannot list the binlog files of the source");
    let files = source::list_binlog_files(&mut conn).await.map_err(failed)?;
    let files: Vec<String> = files.into_iter().map(|(name, _)| name).collect();
    // Nothing was written, so an error while disconnecting does not matter.
    let _ = conn.disconnect().await;

    for (task, position) in behind {
        let subject = format!("task {task} on {}", findings.object);
        let file_index = files.iter().position(|file| Some(file) == position.file.as_ref());
        let mut finding = match (file_index, expiry) {
            (Some(_), None) => continue,
            (Some(index), Some(expiry)) => {
                // The last write to a file happened when the next file was created.
                let closed = match files.get(index + 1) {
                    Some(next) => binlog_file_create_time(source, &identity, next).await?,
                    None => now,
                };
                expiry_finding(&subject, &identity, (closed + expiry).saturating_sub(now))
            }
            (None, _) => match purged_binlog_finding(source, &identity, position, &subject).await? {
                Some(finding) => finding,
                None => continue,
            },
        };

        if relay {
            finding.set_severity(finding.severity().min(Severity::Warning));
            finding.advice.insert_str(
                0,
                "The task may be able to read from the relay log, but only on its current worker. ",
            );
        }
        let place = position.file.as_ref().map(|file| format!("{file}:{}", position.pos)).unwrap_or_default();
        findings.list.push(Finding { task: (*task).to_owned(), place, ..finding });
    }
    Ok(())
}

/// Builds the finding that the binlog which a task needs expires in `seconds_left`. The severity rises as the
/// time runs out.
fn expiry_finding(subject: &str, server: &ServerInfo, seconds_left: u64) -> Finding {
    let severity = match seconds_left {
        ..CRITICAL_RETENTION_SECS => Severity::Critical,
        CRITICAL_RETENTION_SECS..MIN_RETENTION_SECS => Severity::Warning,
        _ => Severity::Notice,
    };
    let advice = format!(
        "After that time the source may purge changes that the task has not applied, and the tables must \
         be copied again. Let the task catch up before then, or {}.",
        retention_advice(server)
    );
    Finding::with_advice(
        severity,
        "binlog-retention",
        format!("{subject}: binlog retention left: {}", format_duration(seconds_left)),
        advice,
    )
}

/// Returns a critical finding if the source can no longer stream from `position`. A missing file does not
/// decide this, because a GTID position can also be served from other files or by another server.
async fn purged_binlog_finding(
    source: &SourceConfig,
    identity: &ServerInfo,
    position: &StartPosition,
    subject: &str,
) -> Result<Option<Finding>, Failure> {
    let by_gtid = position.gtid.is_some() && identity.uses_gtids(source);
    let file = if by_gtid { None } else { position.file.clone() };
    if file.is_none() && !by_gtid {
        return Ok(None);
    }

    match check_binlog_available(source, identity, &StartPosition { file, ..position.clone() }).await {
        Ok(()) => Ok(None),
        Err(failure) if failure.error.is(Code::SourceLacksTransactions) => {
            let summary = format!("{subject}: the source no longer has the binlog that the task needs");
            let advice = "Point the source configuration to a replica that still has this binlog. Otherwise copy the \
             tables again: stop the task, empty its tables on the target, and start it with `task-mode: \
             all` and `--remove-meta`.";
            let finding = Finding::with_advice(Severity::Critical, "binlog-purged", summary, advice);
            Ok(Some(Finding { cause: failure.error.raw_cause.clone(), ..finding }))
        }
        Err(failure) => Err(failure),
    }
}
