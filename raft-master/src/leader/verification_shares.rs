//! Divides the time for the background verification among the subtasks that read the same server.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    error::Error,
    worker::{SourceFiles, VerificationShare, VerificationShares},
};
use dm_state::State;

use crate::vault::Vault;

/// A subtask that needs a share.
pub struct ShareRequest {
    pub worker: String,
    pub source_id: String,
    pub task: String,
    /// The identities of its source and its target.
    pub servers: Vec<String>,
}

/// The shares of one worker's subtasks.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct WorkerShares {
    shares: Vec<VerificationShare>,
    /// The stored files of each task's sources. The worker needs them all, because a row of a merged table is extra
    /// only if no source has it.
    source_files: BTreeMap<String, Vec<(String, Arc<str>)>>,
}

impl WorkerShares {
    /// Returns the shares by worker. A subtask that is resting needs none, so it does not slow down the others.
    pub fn divide(state: &State, requests: &[ShareRequest]) -> BTreeMap<String, Self> {
        let mut readers: BTreeMap<&str, u32> = BTreeMap::new();
        for server in requests.iter().flat_map(|request| &request.servers) {
            *readers.entry(server).or_default() += 1;
        }

        let mut by_worker: BTreeMap<String, Self> = BTreeMap::new();
        for ShareRequest { worker, source_id, task, servers } in requests {
            let subtasks = servers.iter().filter_map(|server| readers.get(server.as_str())).max();
            let own = by_worker.entry(worker.clone()).or_default();
            own.shares.push(VerificationShare {
                source_id: source_id.clone(),
                task: task.clone(),
                subtasks: subtasks.copied().unwrap_or(1),
            });
            if let Some(merging) = state.tasks.get(task).filter(|task| task.subtasks.len() > 1) {
                let file_of = |id: &String| Some((id.clone(), state.sources.get(id)?.config.clone()));
                let files = || merging.subtasks.keys().filter_map(file_of).collect();
                own.source_files.entry(task.clone()).or_insert_with(files);
            }
        }
        by_worker
    }

    /// Builds the message for the worker, with decrypted files.
    pub fn to_message(&self, vault: &Vault) -> Result<VerificationShares, Error> {
        let mut message = VerificationShares { shares: self.shares.clone(), ..VerificationShares::default() };
        for (task, stored) in &self.source_files {
            let files = stored.iter().map(|(id, file)| Ok((id.clone(), vault.open(file)?.into_owned())));
            message.tasks.insert(task.clone(), SourceFiles { files: files.collect::<Result<_, Error>>()? });
        }
        Ok(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subtask_gets_the_share_of_its_busier_server() {
        let request = |source: &str, target: &str| ShareRequest {
            worker: format!("worker of {source}"),
            source_id: source.to_owned(),
            task: "t".to_owned(),
            servers: vec![source.to_owned(), target.to_owned()],
        };
        let requests = [request("a", "x"), request("b", "x"), request("c", "y")];

        let shares = WorkerShares::divide(&State::default(), &requests);

        assert_eq!(Vec::from_iter(shares.values().map(|worker| worker.shares[0].subtasks)), [2, 2, 1]);
    }
}
