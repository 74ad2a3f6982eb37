//! `dm-master recover`: inspects a data directory or a snapshot file of a lost cluster, and creates a new cluster from it.
use std::{fmt::Write, path::Path};

use dm_consensus::{Owner, StartError, SurvivingState, create_recovered};
use dm_proto::config::MasterConfig;
use dm_state::{State, recovered};

use crate::{machine::ClusterMachine, settings::Settings};

const LISTED_COMMANDS: usize = 5;

/// Why the recovery failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoverError {
    /// The old data directory cannot be read, or the new one cannot be created.
    #[error(transparent)]
    Data(#[from] StartError),
    /// The configuration is invalid, or its secret key does not match the state.
    #[error(transparent)]
    Config(#[from] dm_proto::error::Error),
    /// The temporary directory for a copy of the Raft log cannot be created.
    #[error("cannot create a temporary directory in TMPDIR for a copy of the Raft log: {0}")]
    TempDir(std::io::Error),
    /// The data directory contains no readable state.
    #[error("cannot read any cluster state from this data directory; use that of another master:\n{0}")]
    NoState(String),
}

/// Returns a description of the state in the data directory or snapshot file `from`. If the configuration of
/// a `new` master is given, also creates its data directory from that state.
pub(crate) fn recover(from: &Path, new: Option<&MasterConfig>) -> Result<String, RecoverError> {
    let surviving = if from.is_file() {
        SurvivingState::read_file(from, ClusterMachine::default())?
    } else {
        let scratch = tempfile::tempdir().map_err(RecoverError::TempDir)?;
        SurvivingState::read(from, scratch.path(), ClusterMachine::default())?
    };

    let mut text = describe(&surviving);
    let Some(config) = new else {
        text.push_str(
            "\nInspect the data directory of every surviving master. Choose the one with the highest \
             term, or with the highest index if the terms are equal. Then run this command on it with \
             --force-new-cluster and the flags of the new master.\n",
        );
        return Ok(text);
    };
    if surviving.index == 0 {
        return Err(RecoverError::NoState(text));
    }

    let settings = Settings::from_config(config)?;
    let mut state = surviving.machine.state().clone();
    settings.vault.check_key(&state)?;
    if state.cluster_id.is_empty() {
        // The workers may know the cluster id although the state lacks it.
        state.cluster_id.clone_from(&surviving.cluster_id);
    }

    let cluster_id = format!("{:032x}", rand::random::<u128>());
    let machine = ClusterMachine::from_state(recovered(state, &cluster_id));
    let owner = likely_owner(from, &config.data_dir);
    create_recovered(&settings.consensus, &cluster_id, surviving.index, &machine, owner)?;

    write!(
        text,
        "\nMaster {} has a new data directory, {}, and is the only member of cluster {cluster_id}. Start \
         it. Workers follow it if they know its address and the previous cluster has no leader. Then empty the data \
         directories of the other masters, and start them with --join {}.\n",
        config.name,
        config.data_dir.display(),
        config.advertise_addr
    )
    .ok();
    text.push_str(&next_steps(config));
    if config.tls.is_some() {
        text.push_str(
            "This master accepts the keys that were revoked after this state was saved. If you have removed a user or \
             a host since then, run `dmctl cluster finish-removals`, and then `dmctl doctor`.\n",
        );
    }
    Ok(text)
}

/// Returns the user that a master probably runs as, for a data directory that does not exist yet: the owner of the
/// previous data directory, or else of the parent. The owner of a snapshot file is ignored, because that is only the
/// user who has copied the file.
fn likely_owner(from: &Path, data_dir: &Path) -> Option<Owner> {
    let data_dir = std::path::absolute(data_dir).ok()?;
    let example = if from.is_dir() { from } else { data_dir.parent()? };
    Owner::of(example).ok().flatten()
}

/// Tells the operator how to query the new master, and warns of a directory that only root can use.
fn next_steps(config: &MasterConfig) -> String {
    let mut text = format!(
        "To query this master, and not those of your profile, run `dmctl --master-addr {} cluster status`.\n",
        config.advertise_addr
    );
    if Owner::of(&config.data_dir).ok().flatten().is_some_and(Owner::is_root) {
        text.push_str(
            "The directory belongs to root. If the master runs as another user, change its owner.\n",
        );
    }
    text
}

/// Formats the Raft position and the contents of a recovered state, and any damage that was found.
fn describe(surviving: &SurvivingState<ClusterMachine>) -> String {
    let state = surviving.machine.state();
    let mut text = format!(
        "{} of cluster {}: term {}, index {}\n{}",
        surviving.member.as_ref().map_or("snapshot".to_owned(), |name| format!("master {name}")),
        surviving.cluster_id,
        surviving.term,
        surviving.index,
        format_contents(state)
    );

    // The last commands show which of two histories has the changes that the operator remembers.
    for entry in state.audit.iter().rev().take(LISTED_COMMANDS).rev() {
        let at = chrono::DateTime::from_timestamp_millis(entry.at_ms as i64).unwrap_or_default();
        let what = entry.action.as_ref().map_or("", |action| &action.what);
        text.push_str(&format!("command at {}: {}\n", at.format("%F %T UTC"), what.escape_debug()));
    }
    for problem in &surviving.problems {
        text.push_str(&format!("damaged: {problem}\n"));
    }
    text
}

fn format_contents(state: &State) -> String {
    let names = |names: Vec<&String>| {
        if names.is_empty() {
            "none".to_owned()
        } else {
            names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", ")
        }
    };
    format!(
        "sources: {}\ntasks: {}\nworkers: {}\n",
        names(state.sources.keys().collect()),
        names(state.tasks.keys().collect()),
        names(state.workers.keys().collect())
    )
}
