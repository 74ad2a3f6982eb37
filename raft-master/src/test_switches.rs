//! Test switches. Only builds with the feature `test-switches` contain this module.
//!
//! - `RAFT_DM_HOLD_DIR=DIR` blocks the process at the failpoints that the files `DIR/MASTER/FAILPOINT` arm.
//!   See [`dm_failpoints::arm_from_directory`].
//! - `RAFT_DM_SNAPSHOT_EVERY=N` takes a snapshot every N log entries and keeps a third of them in the log.
//! - `RAFT_DM_NEXT_VERSION=1` makes the master act as the next version, which has one additional command.
//! - `RAFT_DM_SKIP_DOCUMENTS=1` makes the master apply no documents, so that its state differs from the others'.

use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use dm_proto::raft::{Command, Note, command::Body};
use tracing::warn;

use crate::{node::Node, settings::Settings};

/// `Command { proposed_at_ms: 7, .. }` with a body that only the next version has, field 2047.
const NEXT_VERSION_COMMAND: [u8; 5] = [0x08, 0x07, 0xfa, 0x7f, 0x00];

/// Applies the test switches from the environment. An invalid value is an error, because the test would
/// otherwise prove nothing.
pub(crate) fn install(mut settings: Settings) -> anyhow::Result<Settings> {
    let dir = std::env::var_os("RAFT_DM_HOLD_DIR").map(|dir| PathBuf::from(dir).join(&settings.name));
    let every = std::env::var("RAFT_DM_SNAPSHOT_EVERY").ok();
    tracing::warn!(hold_dir = ?dir, snapshot_every = ?every, "this build has test switches and must not be used for data");
    if let Some(every) = every {
        let every: u64 = every.parse().context("RAFT_DM_SNAPSHOT_EVERY is not a number")?;
        settings.consensus.snapshot_every = every;
        settings.consensus.log_keep = every / 3;
    }
    if std::env::var_os("RAFT_DM_NEXT_VERSION").is_some() {
        dm_state::simulate_next_version();
    }
    if let Some(dir) = dir {
        dm_failpoints::arm_from_directory(&dir).map_err(|error| anyhow!(error))?;
    }
    Ok(settings)
}

/// Commits the additional command of the simulated next version, if the cluster version allows it.
pub(crate) async fn propose_next_version_command(node: &Node) {
    if node.state(|state, _| state.cluster_version) <= dm_state::CLUSTER_VERSION {
        return;
    }
    match node.consensus.propose(NEXT_VERSION_COMMAND.to_vec()).await {
        Ok(_) => warn!("committed a command of the next version"),
        Err(error) => warn!(%error, "cannot commit a command of the next version"),
    }
}

/// Replaces a command that this master must skip by one without an effect.
pub(crate) fn skip_if_requested(command: Command) -> Command {
    match command.body {
        Some(Body::PutDocument(_)) if std::env::var_os("RAFT_DM_SKIP_DOCUMENTS").is_some() => {
            Command { body: Some(Body::Note(Note {})), ..command }
        }
        _ => command,
    }
}
