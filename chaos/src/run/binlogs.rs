//! Finds the binlog files of a source that its tasks need, and purges the others.
use anyhow::{Context, Result, ensure};
use dm_tests::{Database, wait_until, wait_until_value};
use serde_json::Value as Json;

use super::{
    history::SIDE_TASK,
    system::{System, TASK},
    timeouts::HEALTHY_TIMEOUT,
};

/// Returns the file of a position that the status prints as `(file, offset)`.
pub(super) fn file_of(position: &Json) -> Option<&str> {
    let (file, _) = position.as_str()?.trim_start_matches('(').split_once(',')?;
    Some(file)
}

/// Returns the tasks that read a source.
pub(super) fn tasks_of(source: usize) -> &'static [&'static str] {
    if source == 0 { &[TASK, SIDE_TASK] } else { &[TASK] }
}

/// Returns the source's files from the oldest one in which a task has its applied position, according to `query-status`.
/// Their names do not show their order, because the base name may have changed.
pub(super) async fn needed_files(system: &System, source: usize) -> Result<Vec<String>> {
    let server = &system.sources[source];

    wait_until_value(HEALTHY_TIMEOUT, format!("the applied position of {}", server.id), async || {
        let mut files = server.database.binlog_files().await?;
        let mut oldest = files.len();
        for task in tasks_of(source) {
            let status =
                system.cluster.subtask(task, &server.id).await?.context("no worker runs the task")?;
            let applied = file_of(&status["sync"]["syncerBinlog"]);
            let index = files.iter().position(|file| Some(file.as_str()) == applied);
            oldest =
                oldest.min(index.with_context(|| format!("the position is in none of {files:?}: {status}"))?);
        }
        Ok(Some(files.split_off(oldest)))
    })
    .await
}

/// Starts a new binlog file, and returns the name of the newest file.
pub(super) async fn rotate(server: &Database) -> Result<String> {
    server.run(&["FLUSH NO_WRITE_TO_BINLOG BINARY LOGS"]).await?;
    server.binlog_files().await?.pop().context("the server has no binlog file")
}

/// Purges all files before `first_kept`. A server keeps a file while a client reads it, so this may take several tries.
pub(super) async fn purge_before(server: &Database, first_kept: &str) -> Result<()> {
    wait_until(HEALTHY_TIMEOUT, &format!("the files before {first_kept} to be purged"), async || {
        server.run(&[&format!("PURGE BINARY LOGS TO '{first_kept}'")]).await?;
        let files = server.binlog_files().await?;
        ensure!(files.first().is_some_and(|file| file == first_kept), "the server still has {files:?}");
        Ok(true)
    })
    .await
}
