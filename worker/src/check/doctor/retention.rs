//! How long the source keeps the binlog that a task still needs.
use dm_proto::{
    config::{SourceConfig, StartPosition, SubtaskConfig, TaskMode},
    error::{Code, Scope},
    pb::{Finding, Severity},
};

use super::{findings::Findings, server::Server};
use crate::{
    failure::{Failure, from_mysql},
    source::{self, SourceIdentity, created, has_binlog_from},
};

const HOUR: u64 = 3600;
/// With less time left a person has to act now.
const URGENT: u64 = HOUR;
/// Less does not last through a weekend.
const SHORT: u64 = 72 * HOUR;

const KEEP_LONGER: &str = "raise binlog_expire_logs_seconds (older servers: expire_logs_days) at the source";

/// Whether the task reads the binlog, now or after its load.
pub fn follows(subtask: &SubtaskConfig) -> bool {
    matches!(subtask.task_mode, TaskMode::All | TaskMode::Incremental | TaskMode::LoadSync)
}

/// Rounded down.
pub fn time(seconds: u64) -> String {
    match seconds {
        ..HOUR => format!("{} min", seconds / 60),
        HOUR..=SHORT => format!("{} h", seconds / HOUR),
        _ => format!("{} days", seconds / (24 * HOUR)),
    }
}

/// Whatever its tasks do now.
pub fn of_server(server: &Server, found: &mut Findings) {
    if let Some(expiry) = server.binlog_expiry().filter(|expiry| *expiry < SHORT) {
        let advice = format!("A task that stands for longer needs a new load. Please {KEEP_LONGER}.");
        found.add(
            Severity::Warning,
            "binlog-expiry",
            &format!("keeps its binlog for only {}", time(expiry)),
            advice,
        );
    }
}

/// `behind`: tasks that stand or lag, each with its position. `relay`: the worker keeps a relay log.
pub async fn examine(
    source: &SourceConfig,
    behind: &[(&str, StartPosition)],
    relay: bool,
    found: &mut Findings,
) -> Result<(), Failure> {
    let mut conn = source::connect(source).await?;
    let identity = SourceIdentity::read(&mut conn).await?;
    if !identity.is_on("log_bin") {
        // That is a finding of its own.
        return Ok(());
    }
    let server = Server::read(&mut conn, Scope::Upstream).await?;
    let failed = |e| from_mysql(&e, Scope::Upstream, "cannot list the binlog files of the source");
    let files = source::list_binlog_files(&mut conn).await.map_err(failed)?;
    let files: Vec<String> = files.into_iter().map(|(name, _)| name).collect();
    // Everything is read; a connection that does not close in order closes all the same.
    let _ = conn.disconnect().await;
    for (task, position) in behind {
        let it = format!("task {task} on {}", found.object);
        let at = files.iter().position(|file| Some(file) == position.file.as_ref());
        let mut finding = match (at, server.binlog_expiry()) {
            (Some(_), None) => continue,
            (Some(at), Some(expiry)) => {
                // A file was written last when the next one was made.
                let closed = match files.get(at + 1) {
                    Some(next) => created(source, &identity, next).await?,
                    None => server.now,
                };
                expiring(&it, (closed + expiry).saturating_sub(server.now))
            }
            (None, _) => match purged(source, &identity, position, &it).await? {
                Some(finding) => finding,
                None => continue,
            },
        };
        if relay {
            finding.set_severity(finding.severity().min(Severity::Warning));
            finding
                .advice
                .insert_str(0, "The relay log may serve the task, but only on its present worker. ");
        }
        let place = position.file.as_ref().map(|file| format!("{file}:{}", position.pos)).unwrap_or_default();
        found.list.push(Finding { task: (*task).to_owned(), place, ..finding });
    }
    Ok(())
}

fn expiring(it: &str, left: u64) -> Finding {
    let severity = match left {
        ..URGENT => Severity::Critical,
        URGENT..SHORT => Severity::Warning,
        _ => Severity::Notice,
    };
    let advice = format!(
        "After that the source may purge what the task has not applied, and only a new load helps. Please let the task catch up \
         before, or {KEEP_LONGER}."
    );
    Finding::advising(
        severity,
        "binlog-retention",
        format!("{it}: binlog retention left: {}", time(left)),
        advice,
    )
}

/// The file is gone, or was another server's. With GTIDs that need not matter: the source itself is asked.
async fn purged(
    source: &SourceConfig,
    identity: &SourceIdentity,
    position: &StartPosition,
    it: &str,
) -> Result<Option<Finding>, Failure> {
    let by_gtid = position.gtid.is_some() && identity.names_by_gtid(source);
    let file = position.file.clone().filter(|_| !by_gtid);
    if file.is_none() && !by_gtid {
        return Ok(None);
    }
    match has_binlog_from(source, identity, &StartPosition { file, ..position.clone() }).await {
        Ok(()) => Ok(None),
        Err(failure) if failure.error.is(Code::SourceLacksTransactions) => {
            let summary = format!("{it}: the source no longer has the binlog that the task needs");
            let advice = "Please point the source's file to a replica that still has it, or load anew: stop the task, empty its tables at \
                 the target, and start it with `task-mode: all` and `--remove-meta`.";
            let finding = Finding::advising(Severity::Critical, "binlog-purged", summary, advice);
            Ok(Some(Finding { cause: failure.error.raw_cause.clone(), ..finding }))
        }
        Err(failure) => Err(failure),
    }
}
