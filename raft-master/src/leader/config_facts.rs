//! The few settings of sources and tasks that the overview shows. A file is parsed once, not at every look.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    config::{Endpoint, SourceConfig, TaskConfig},
    error::Error,
    worker::LoadLimit,
};
use dm_state::State;
use parking_lot::Mutex;

use crate::vault::Vault;

/// Of a source's file.
#[derive(Clone, Debug)]
pub struct SourceFacts {
    /// `host:port`.
    pub address: String,
    /// Its `enable`.
    pub enabled: bool,
}

/// Of a task's file.
#[derive(Clone, Debug, Default)]
pub struct TaskFacts {
    /// Its `task-mode`.
    pub mode: String,
    /// `host:port` of the target.
    pub target: String,
    /// Its `meta-schema`.
    pub meta_schema: String,
    /// How fast each source's load may write.
    pub load_limits: Arc<BTreeMap<String, LoadLimit>>,
}

/// Facts by name, each with the stored file that it is from.
type Parsed<T> = BTreeMap<String, (Arc<str>, T)>;

/// Facts of the files that the state holds.
#[derive(Default)]
pub struct ConfigFacts {
    sources: Mutex<Parsed<SourceFacts>>,
    tasks: Mutex<Parsed<TaskFacts>>,
}

/// The stored files of all sources, and of each task's last start.
pub struct StoredFiles {
    sources: Vec<(String, Arc<str>)>,
    tasks: Vec<(String, Arc<str>)>,
}

impl ConfigFacts {
    /// What [`Self::of`] needs: the state is not held while files are parsed.
    pub fn files(&self, state: &State) -> StoredFiles {
        let tasks = state.tasks.iter().filter_map(|(name, task)| {
            Some((name.clone(), task.subtasks.values().max_by_key(|s| s.revision)?.config.clone()))
        });
        let sources = state.sources.iter().map(|(id, source)| (id.clone(), source.config.clone()));
        StoredFiles { sources: sources.collect(), tasks: tasks.collect() }
    }

    /// By source id and by task name. A file that can't be read has none; its worker reports why.
    pub fn of(
        &self,
        files: StoredFiles,
        vault: &Vault,
    ) -> (BTreeMap<String, SourceFacts>, BTreeMap<String, TaskFacts>) {
        let sources = current(&self.sources, files.sources, |stored| {
            let source = SourceConfig::parse(&vault.open(stored)?)?;
            Ok(SourceFacts { address: address(&source.from), enabled: source.enable })
        });
        let tasks = current(&self.tasks, files.tasks, |stored| {
            let task = TaskConfig::parse(&vault.open(stored)?)?;
            let limits = task.subtasks.iter().map(|subtask| {
                let (rows, bytes) = (subtask.loader.max_rows_per_second, subtask.loader.max_bytes_per_second);
                (subtask.source_id.clone(), LoadLimit { rows_per_second: rows, bytes_per_second: bytes })
            });
            let facts = task.subtasks.first().map(|subtask| TaskFacts {
                mode: task.mode.as_str().to_owned(),
                target: address(&subtask.target),
                meta_schema: subtask.meta_schema.clone(),
                load_limits: Arc::new(limits.collect()),
            });
            Ok(facts.unwrap_or_default())
        });
        (sources, tasks)
    }
}

fn address(server: &Endpoint) -> String {
    format!("{}:{}", server.host, server.port)
}

fn current<T: Clone>(
    parsed: &Mutex<Parsed<T>>,
    files: Vec<(String, Arc<str>)>,
    parse: impl Fn(&str) -> Result<T, Error>,
) -> BTreeMap<String, T> {
    let mut parsed = parsed.lock();
    let mut before = std::mem::take(&mut *parsed);
    for (name, file) in files {
        let known = before.remove(&name).filter(|(of, _)| Arc::ptr_eq(of, &file)).map(|(_, facts)| facts);
        if let Some(facts) = known.or_else(|| parse(&file).ok()) {
            parsed.insert(name, (file, facts));
        }
    }
    parsed.iter().map(|(name, (_, facts))| (name.clone(), facts.clone())).collect()
}
