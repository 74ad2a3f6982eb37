//! Caches the source and task settings that the overview shows, so that each file is parsed only once.
use std::{collections::BTreeMap, sync::Arc};

use dm_proto::{
    config::{DiffConfig, Endpoint, SourceConfig, TaskConfig},
    error::Error,
    worker::LoadLimit,
};
use dm_state::State;
use parking_lot::Mutex;

use crate::{task_databases::TaskDatabases, vault::Vault};

/// The settings of a source that the overview shows.
#[derive(Clone, Debug)]
pub struct SourceSummary {
    /// The `host:port` of the source.
    pub address: String,
    /// The value of `enable`.
    pub enabled: bool,
}

/// The settings of a task that the overview shows or a duty needs.
#[derive(Clone, Debug, Default)]
pub struct TaskSummary {
    /// The value of `task-mode`.
    pub mode: String,
    /// `host:port` of the target.
    pub target: String,
    /// The value of `meta-schema`.
    pub meta_schema: String,
    /// The rate limit of the load, by source ID.
    pub load_limits: Arc<BTreeMap<String, LoadLimit>>,
    /// The settings of automatic diffs.
    pub diff: DiffConfig,
    /// The databases that the task selects, and those to which it routes tables.
    pub databases: Arc<TaskDatabases>,
}

/// Summaries by name, each with the stored file from which it was parsed.
pub(super) type SummaryCache<T> = BTreeMap<String, (Arc<str>, T)>;

/// Cached summaries of the configuration files in the replicated state.
#[derive(Default)]
pub struct ConfigSummaries {
    sources: Mutex<SummaryCache<SourceSummary>>,
    tasks: Mutex<SummaryCache<TaskSummary>>,
}

/// The stored files of all sources, and of each task's last start.
pub struct StoredFiles {
    sources: Vec<(String, Arc<str>)>,
    tasks: Vec<(String, Arc<str>)>,
}

impl ConfigSummaries {
    /// Collects the input of [`Self::summarise`], so that the state is not locked while the files are parsed.
    pub fn stored_files(&self, state: &State) -> StoredFiles {
        let tasks = state.tasks.iter().filter_map(|(name, task)| {
            Some((name.clone(), task.subtasks.values().max_by_key(|s| s.revision)?.config.clone()))
        });
        let sources = state.sources.iter().map(|(id, source)| (id.clone(), source.config.clone()));
        StoredFiles { sources: sources.collect(), tasks: tasks.collect() }
    }

    /// Returns the summaries by source ID and by task name. Skips files that cannot be parsed, because their
    /// workers report the error.
    pub fn summarise(
        &self,
        files: StoredFiles,
        vault: &Vault,
    ) -> (BTreeMap<String, SourceSummary>, BTreeMap<String, TaskSummary>) {
        let sources = refresh_cache(&self.sources, files.sources, |stored| {
            let source = SourceConfig::parse(&vault.open(stored)?)?;
            Ok(SourceSummary { address: format_address(&source.from), enabled: source.enable })
        });

        let tasks = refresh_cache(&self.tasks, files.tasks, |stored| {
            let task = TaskConfig::parse(&vault.open(stored)?)?;
            let limits = task.subtasks.iter().map(|subtask| {
                let limit = LoadLimit {
                    rows_per_second: subtask.loader.max_rows_per_second,
                    bytes_per_second: subtask.loader.max_bytes_per_second,
                };
                (subtask.source_id.clone(), limit)
            });
            let summary = task.subtasks.first().map(|subtask| TaskSummary {
                mode: task.mode.as_str().to_owned(),
                target: format_address(&subtask.target),
                meta_schema: subtask.meta_schema.clone(),
                load_limits: Arc::new(limits.collect()),
                diff: subtask.diff.clone(),
                databases: Arc::new(TaskDatabases::of(&task)),
            });
            Ok(summary.unwrap_or_default())
        });
        (sources, tasks)
    }
}

pub(super) fn format_address(server: &Endpoint) -> String {
    format!("{}:{}", server.host, server.port)
}

/// Updates the cache to contain exactly `files`, parsing only those that have changed, and returns the
/// summaries by name.
pub(super) fn refresh_cache<T: Clone>(
    parsed: &Mutex<SummaryCache<T>>,
    files: Vec<(String, Arc<str>)>,
    parse: impl Fn(&str) -> Result<T, Error>,
) -> BTreeMap<String, T> {
    let mut parsed = parsed.lock();
    let mut before = std::mem::take(&mut *parsed);
    for (name, file) in files {
        let known = before
            .remove(&name)
            .filter(|(cached_file, _)| Arc::ptr_eq(cached_file, &file))
            .map(|(_, summary)| summary);
        if let Some(summary) = known.or_else(|| parse(&file).ok()) {
            parsed.insert(name, (file, summary));
        }
    }

    parsed.iter().map(|(name, (_, summary))| (name.clone(), summary.clone())).collect()
}
