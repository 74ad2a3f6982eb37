//! Runs the worker's `cutover-hook`.
use std::{
    io::{Read, Seek},
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Stdio,
    time::Duration,
};

use dm_proto::{config::WorkerConfig, error::Code};
use dm_worker_db::{failure::Failure, process_group::ProcessGroup};
use tokio::process::Command;
use tracing::info;

use super::topology::{Channel, Topology};

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_LOGGED_BYTES: u64 = 4096;

/// The hook's first argument.
#[derive(Clone, Copy)]
pub(crate) enum HookEvent {
    StopWrites,
    ResumeWrites,
    Switched,
}

impl HookEvent {
    const fn as_str(self) -> &'static str {
        match self {
            Self::StopWrites => "stop-writes",
            Self::ResumeWrites => "resume-writes",
            Self::Switched => "switched",
        }
    }
}

/// Returns the worker's hook. Fails if there is none, or if it is not an executable file.
pub(crate) fn locate_hook(worker: &WorkerConfig) -> Result<&Path, Failure> {
    let failure = |problem: String| {
        Failure::new(Code::CutoverHookFailed, format!("worker {}: {problem}", worker.name))
            .workaround("Set `cutover-hook` to an executable file in the configuration of every worker, and restart them.")
    };

    let path =
        worker.cutover_hook.as_deref().ok_or_else(|| failure("`cutover-hook` is not set".to_owned()))?;
    match path.metadata() {
        Ok(file) if file.is_file() && file.permissions().mode() & 0o111 != 0 => Ok(path),
        Ok(_) => Err(failure(format!("the hook {} is not an executable file", path.display()))),
        Err(error) => Err(failure(format!("cannot find the hook {}", path.display())).cause(error)),
    }
}

/// Runs the hook for the source `server`, or for each source if that is the target.
/// A failure for one source does not skip the others.
pub(crate) async fn run_hook(
    worker: &WorkerConfig,
    topology: &Topology,
    server: &str,
    event: HookEvent,
) -> Result<(), Failure> {
    let path = locate_hook(worker)?;

    let mut result = Ok(());
    for channel in &topology.forward {
        if channel.from != server && channel.to != server {
            continue;
        }
        let outcome = run_once(path, worker, topology, channel, event).await.map_err(|error| {
            let command = format!("{} {}", path.display(), event.as_str());
            let message =
                format!("worker {}: the hook \"{command}\" failed for source {}", worker.name, channel.key);
            Failure::new(Code::CutoverHookFailed, message).cause(error)
        });
        result = result.and(outcome);
    }
    result
}

async fn run_once(
    path: &Path,
    worker: &WorkerConfig,
    topology: &Topology,
    channel: &Channel,
    event: HookEvent,
) -> std::io::Result<()> {
    let source = &channel.source.from;
    let target = &channel.subtask.target;
    let (old, new) = if topology.options.back { (target, source) } else { (source, target) };

    // The output goes to a file. A pipe would stay open for as long as a daemon that the hook has started keeps
    // running.
    let mut output = tempfile::tempfile_in(&worker.data_dir)?;
    let mut child = Command::new(std::path::absolute(path)?)
        .arg(event.as_str())
        .env("RAFT_DM_TASK", &topology.cutover.task)
        .env("RAFT_DM_SOURCE", &channel.key)
        .env("RAFT_DM_OLD_HOST", &old.host)
        .env("RAFT_DM_OLD_PORT", old.port.to_string())
        .env("RAFT_DM_NEW_HOST", &new.host)
        .env("RAFT_DM_NEW_PORT", new.port.to_string())
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .process_group(0)
        .spawn()?;

    // An interrupted hook is killed with its children, which could otherwise stop writes after the undo.
    let mut group = ProcessGroup::led_by(child.id());
    let status = tokio::time::timeout(TIMEOUT, child.wait()).await;
    if status.is_ok() {
        group.release();
    }

    let mut text = Vec::new();
    output.rewind()?;
    output.take(MAX_LOGGED_BYTES).read_to_end(&mut text)?;
    info!(event = event.as_str(), output = %String::from_utf8_lossy(&text), "ran the cutover hook");

    match status.map_err(|_| std::io::Error::other(format!("timed out after {TIMEOUT:?}")))?? {
        status if status.success() => Ok(()),
        status => Err(std::io::Error::other(status.to_string())),
    }
}
