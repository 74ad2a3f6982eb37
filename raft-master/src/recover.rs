//! `dm-master recover`: shows what the data directory of a lost cluster holds, and makes a new cluster from it.
use std::{fmt::Write, path::Path};

use dm_consensus::{StartError, SurvivingState, create_recovered};
use dm_proto::config::MasterConfig;
use dm_state::{State, recovered};

use crate::{machine::ClusterMachine, settings::Settings};

/// Why nothing was recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The old data directory can't be read, or the new one not be made.
    #[error(transparent)]
    Data(#[from] StartError),
    /// The configuration or its key does not fit.
    #[error(transparent)]
    Config(#[from] dm_proto::error::Error),
    /// There is no folder for a copy of the log.
    #[error("a folder for a copy of the log (TMPDIR): {0}")]
    Scratch(std::io::Error),
    /// Nothing could be read.
    #[error("nothing of the state can be read from this data directory; use that of another master:\n{0}")]
    Nothing(String),
}

/// Describes what the data directory `from` holds. With the configuration of a new master, makes its data directory from that.
pub fn recover(from: &Path, new: Option<&MasterConfig>) -> Result<String, RecoverError> {
    let scratch = tempfile::tempdir().map_err(RecoverError::Scratch)?;
    let surviving = SurvivingState::read(from, scratch.path(), ClusterMachine::default())?;
    let mut text = describe(&surviving);
    let Some(config) = new else {
        text.push_str(
            "\nLook into the data directory of every master that is left. Take the one with the greatest term, or among equals the \
             greatest index, and give this command with --force-new-cluster and the flags of the new master.\n",
        );
        return Ok(text);
    };
    if surviving.index == 0 {
        return Err(RecoverError::Nothing(text));
    }
    let settings = Settings::from_config(config)?;
    let mut state = surviving.machine.state().clone();
    settings.vault.check_key(&state)?;
    if state.cluster_id.is_empty() {
        // The workers may know the cluster id although the state lacks it.
        state.cluster_id.clone_from(&surviving.cluster_id);
    }
    let cluster_id = format!("{:032x}", rand::random::<u128>());
    let machine = ClusterMachine::of(recovered(state, &cluster_id));
    create_recovered(&settings.consensus, &cluster_id, surviving.index, &machine)?;
    write!(
        text,
        "\n{} has a new data directory, {}, and is cluster {cluster_id}, alone. Start it; its workers come to it by themselves when their \
         `join` names it. Then empty the data directories of the other masters, and start them with --join {}.\n",
        config.name,
        config.data_dir.display(),
        config.advertise_addr
    )
    .ok();
    Ok(text)
}

fn describe(surviving: &SurvivingState<ClusterMachine>) -> String {
    let state = surviving.machine.state();
    let mut text = format!(
        "master {} of cluster {}: term {}, index {}\n{}",
        surviving.member,
        surviving.cluster_id,
        surviving.term,
        surviving.index,
        contents(state)
    );
    for problem in &surviving.problems {
        text.push_str(&format!("damaged: {problem}\n"));
    }
    text
}

fn contents(state: &State) -> String {
    let names = |names: Vec<&String>| match names.is_empty() {
        true => "none".to_owned(),
        false => names.into_iter().map(String::as_str).collect::<Vec<_>>().join(", "),
    };
    format!(
        "sources: {}\ntasks: {}\nworkers: {}\n",
        names(state.sources.keys().collect()),
        names(state.tasks.keys().collect()),
        names(state.workers.keys().collect())
    )
}
