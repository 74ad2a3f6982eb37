//! Which credentials the worker of each source needs, and which workers have them.
//!
//! The files in the replicated state name the credentials, and each worker process reports its own in its hello. A
//! worker of an earlier version reports none, so it never gets a file with a key that it cannot parse.
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dm_proto::{
    config::{Endpoint, SourceConfig, TaskConfig},
    error::{Code, Error},
    worker::Stage,
};
use dm_state::State;
use parking_lot::Mutex;

use super::{
    config_summaries::{SummaryCache, refresh_cache},
    workers::ObservedWorkers,
};
use crate::vault::Vault;

/// A credential that a file names, with the account for which the file uses it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CredentialUse {
    name: String,
    /// `user@host:port`.
    account: String,
}

impl CredentialUse {
    /// Returns `None` if the server has a stored password.
    pub fn of(server: &Endpoint) -> Option<Self> {
        Some(Self { name: server.credential.clone()?, account: server.to_string() })
    }
}

/// The credentials that one worker must have.
pub type CredentialSet = BTreeSet<CredentialUse>;

/// The credentials that the worker of each source needs. Sources that need none are absent.
#[derive(Debug, Default)]
pub struct CredentialNeeds(BTreeMap<String, CredentialSet>);

impl CredentialNeeds {
    /// Returns the credentials that the worker of a source needs.
    pub fn of(&self, source_id: &str) -> &CredentialSet {
        static NONE: CredentialSet = BTreeSet::new();
        self.0.get(source_id).unwrap_or(&NONE)
    }

    /// Returns the other sources whose workers need the credential of a source, because they share a task or a cutover.
    pub fn siblings(state: &State, source_id: &str) -> BTreeSet<String> {
        let mut siblings = BTreeSet::new();
        for group in source_groups(state) {
            if group.sources.iter().any(|id| id.as_str() == source_id) {
                siblings.extend(group.sources.into_iter().cloned());
            }
        }
        siblings.remove(source_id);
        siblings
    }

    /// Returns, by source, the registered workers that lack one of its credentials.
    pub fn unfit_workers(
        &self,
        state: &State,
        workers: &ObservedWorkers,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let mut unfit: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        if self.0.is_empty() {
            return unfit;
        }

        for worker in state.workers.keys() {
            let defined = workers.credentials(worker);
            for (source_id, needed) in &self.0 {
                if first_missing(needed, &defined).is_some() {
                    unfit.entry(source_id.clone()).or_default().insert(worker.clone());
                }
            }
        }
        unfit
    }

    /// Gives each of `sources` the credentials of all of them, and those of their `targets`. Any of their workers may
    /// read all these servers, for a diff of merged tables or as the coordinator of a switch.
    fn add_group<'a>(
        &mut self,
        sources: &[&String],
        targets: impl Iterator<Item = &'a CredentialUse>,
        of_source: &'a BTreeMap<String, Option<CredentialUse>>,
    ) {
        let own = sources.iter().filter_map(|id| of_source.get(*id)?.as_ref());
        let shared: CredentialSet = own.chain(targets).cloned().collect();
        if shared.is_empty() {
            return;
        }
        for id in sources {
            self.0.entry((*id).clone()).or_default().extend(shared.iter().cloned());
        }
    }
}

fn first_missing<'a>(
    needed: &'a CredentialSet,
    defined: &BTreeMap<String, String>,
) -> Option<&'a CredentialUse> {
    needed.iter().find(|needed| defined.get(&needed.name) != Some(&needed.account))
}

impl ObservedWorkers {
    /// Returns whether the process of `worker` has all `needed` credentials.
    pub fn has_credentials(&self, worker: &str, needed: &CredentialSet) -> bool {
        needed.is_empty() || first_missing(needed, &self.credentials(worker)).is_none()
    }

    /// Returns an error that says what each of `workers` lacks for a source. Returns `None` if one of them has all
    /// `needed` credentials, or if there is no worker.
    pub fn missing_credentials_error(
        &self,
        source_id: &str,
        needed: &CredentialSet,
        workers: &[String],
    ) -> Option<Error> {
        let mut workers_by_problem: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for worker in workers {
            let defined = self.credentials(worker);
            let CredentialUse { name, account } = first_missing(needed, &defined)?;
            let problem = match defined.get(name) {
                None => format!("credential {name} for {account} is not defined"),
                Some(other) => format!("credential {name} is for {other} instead of {account}"),
            };
            workers_by_problem.entry(problem).or_default().push(worker);
        }
        if workers_by_problem.is_empty() {
            return None;
        }

        let describe =
            |(problem, names): (String, Vec<&str>)| format!("{problem} on dm-worker {}", names.join(", "));
        let problems: Vec<String> = workers_by_problem.into_iter().map(describe).collect();
        let message =
            format!("source {source_id} needs a worker with its credentials: {}", problems.join("; "));
        Some(Code::CredentialMissing.error(message))
    }
}

/// Computes the [`CredentialNeeds`] once for each change of the sources and tasks, and parses each file only once.
#[derive(Default)]
pub struct CredentialCache {
    /// The last result, with its placement version.
    needs: Mutex<Option<(u64, Arc<CredentialNeeds>)>>,
    sources: Mutex<SummaryCache<Option<CredentialUse>>>,
    targets: Mutex<SummaryCache<Option<CredentialUse>>>,
}

impl CredentialCache {
    /// Returns the needs in `state`, which has this `placement_version`.
    pub fn needs(&self, state: &State, placement_version: u64, vault: &Vault) -> Arc<CredentialNeeds> {
        let mut cached = self.needs.lock();
        if let Some((version, needs)) = &*cached
            && *version == placement_version
        {
            return Arc::clone(needs);
        }

        let needs = Arc::new(self.compute(state, vault));
        *cached = Some((placement_version, Arc::clone(&needs)));
        needs
    }

    fn compute(&self, state: &State, vault: &Vault) -> CredentialNeeds {
        let source_files = state.sources.iter().map(|(id, source)| (id.clone(), source.config.clone()));
        let of_source = refresh_cache(&self.sources, source_files.collect(), |stored| {
            find_credential(&vault.open(stored)?, |file| {
                Ok(CredentialUse::of(&SourceConfig::parse(file)?.from))
            })
        });

        let groups = source_groups(state);
        let task_files: BTreeMap<_, _> = groups.iter().flat_map(|group| group.task_files.clone()).collect();
        let of_target = refresh_cache(&self.targets, task_files.into_iter().collect(), |stored| {
            find_credential(&vault.open(stored)?, |file| {
                Ok(TaskConfig::parse(file)?
                    .subtasks
                    .first()
                    .and_then(|subtask| CredentialUse::of(&subtask.target)))
            })
        });

        let mut needs = CredentialNeeds::default();
        for id in state.sources.keys() {
            needs.add_group(&[id], std::iter::empty(), &of_source);
        }
        for group in &groups {
            let targets = group.task_files.keys().filter_map(|key| of_target.get(key)?.as_ref());
            needs.add_group(&group.sources, targets, &of_source);
        }
        needs
    }
}

/// Runs `parse` only for a file that may name a credential, because the state is locked meanwhile.
fn find_credential(
    file: &str,
    parse: impl FnOnce(&str) -> Result<Option<CredentialUse>, Error>,
) -> Result<Option<CredentialUse>, Error> {
    if file.contains("credential") { parse(file) } else { Ok(None) }
}

/// The sources of one task or one active cutover.
struct SourceGroup<'a> {
    sources: Vec<&'a String>,
    /// The stored task files, by their key in the cache.
    task_files: BTreeMap<String, Arc<str>>,
}

fn source_groups(state: &State) -> Vec<SourceGroup<'_>> {
    let mut groups = Vec::new();
    for (name, task) in &state.tasks {
        // A task that is only stored must not keep the running tasks of its sources from a worker.
        let started = task.subtasks.iter().filter(|(_, subtask)| subtask.desired != Stage::Stopped);
        let task_files: BTreeMap<_, _> = started
            .clone()
            .map(|(_, subtask)| (format!("task {name} {}", subtask.revision), subtask.config.clone()))
            .collect();
        if !task_files.is_empty() {
            groups.push(SourceGroup { sources: started.map(|(id, _)| id).collect(), task_files });
        }
    }

    // A cutover outlives the tasks of both directions, and its coordinator keeps watching all their servers.
    for (name, cutover) in state.cutovers.iter().filter(|(_, cutover)| cutover.is_active()) {
        let reverse_source = state.sources.get_key_value(&cutover.status.reverse_source).map(|(id, _)| id);
        let saved = cutover.task_configs.iter().filter(|(id, _)| state.subtask(name, id).is_none());
        groups.push(SourceGroup {
            sources: cutover.record.sources.iter().chain(reverse_source).collect(),
            task_files: saved.map(|(id, file)| (format!("cutover {name} {id}"), file.clone())).collect(),
        });
    }
    groups
}

#[cfg(test)]
mod tests {
    use dm_proto::raft::{self, command::Body};
    use dm_state::{Binding, CLUSTER_VERSION, affects_placement, apply, command};

    use super::*;

    #[test]
    fn a_stored_subtask_counts_for_the_placement_only_once_it_is_resumed() {
        let mut state = State { cluster_version: CLUSTER_VERSION, ..State::default() };
        let sources = vec!["s1".to_owned(), "s2".to_owned()];
        for id in &sources {
            let put = raft::PutSource { source_id: id.clone(), ..Default::default() };
            apply(&mut state, &command(0, Body::PutSource(put))).unwrap();
        }
        let store = raft::StartTask { task: "t".into(), sources, stopped: true, ..Default::default() };
        apply(&mut state, &command(0, Body::StartTask(store))).unwrap();
        for source in state.sources.values_mut() {
            source.binding = Some(Binding { worker: "w".into(), incarnation: 1, epoch: 1 });
        }

        let resume = |id: &str| {
            let (task, sources, stage) = ("t".to_owned(), vec![id.to_owned()], Stage::Running.into());
            Body::SetStage(raft::SetStage { task, sources, stage, safe_mode_until: 0 })
        };
        apply(&mut state, &command(0, resume("s1"))).unwrap();
        assert!(CredentialNeeds::siblings(&state, "s1").is_empty());
        assert!(affects_placement(&state, &resume("s2")));

        apply(&mut state, &command(0, resume("s2"))).unwrap();
        assert_eq!(CredentialNeeds::siblings(&state, "s1"), BTreeSet::from(["s2".to_owned()]));
        assert!(!affects_placement(&state, &resume("s2")));
    }
}
