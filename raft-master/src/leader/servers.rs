//! Lists the database servers that the worker of each source must be able to use.
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use dm_proto::{
    config::{Endpoint, SourceConfig, TaskConfig, TaskMode},
    worker::Stage,
};
use dm_state::State;
use parking_lot::Mutex;

use super::config_summaries::{SummaryCache, format_address, refresh_cache};
use crate::vault::Vault;

/// Identifies a server together with the account that logs in to it. Tasks and sources with the same settings share
/// it, and a changed address, password or certificate yields another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LoginId(u64);

impl LoginId {
    /// Creates the ID of everything in `settings`.
    pub fn new(settings: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        settings.hash(&mut hasher);
        Self(hasher.finish())
    }

    fn of_endpoint(endpoint: &Endpoint) -> Self {
        let Endpoint { host, port, user, password, tls, allows_cleartext, compress: _, credential } =
            endpoint;
        Self::new((host, port, user, password.expose(), tls, allows_cleartext, credential))
    }
}

/// A source, or the target of one of its tasks.
#[derive(Clone, Debug)]
pub struct Server {
    pub login: LoginId,
    /// `host:port`.
    pub address: String,
    /// The source whose worker uses the server.
    pub source_id: String,
    /// The task that writes to the server, or `None` if the server is the source.
    pub task: Option<String>,
    /// Whether the server is a source whose binlog a task reads.
    pub reads_binlog: bool,
    /// The stored file of the source or the task.
    pub file: Arc<str>,
}

impl Server {
    /// Returns the server's name in messages.
    pub fn name(&self) -> String {
        match self.task {
            Some(_) => format!("target {}", self.address),
            None => format!("source {}", self.source_id),
        }
    }
}

/// For each source: the source itself, followed by the targets of its tasks.
pub type ServersBySource = BTreeMap<String, Vec<Server>>;

#[derive(Clone)]
struct ParsedFile {
    login: LoginId,
    address: String,
    /// `None` for a source.
    task_mode: Option<TaskMode>,
}

/// Parses each stored file only once.
#[derive(Default)]
pub struct ServerCache {
    sources: Mutex<SummaryCache<ParsedFile>>,
    tasks: Mutex<SummaryCache<Option<ParsedFile>>>,
}

/// The input of [`ServerCache::list`], so that the state is not locked while files are parsed.
pub struct ServerFiles {
    sources: Vec<(String, Arc<str>)>,
    subtasks: Vec<SubtaskFile>,
}

struct SubtaskFile {
    task: String,
    source_id: String,
    /// The cache key: the task's name and revision. It is the same for the subtasks that were started with one file.
    start: String,
    file: Arc<str>,
}

impl ServerCache {
    /// Collects the files of all sources, and of the subtasks that a worker would run.
    pub fn stored_files(&self, state: &State) -> ServerFiles {
        let sources = state.sources.iter().map(|(id, source)| (id.clone(), source.config.clone()));
        let subtasks = state
            .subtasks()
            .filter(|(task, _, subtask)| subtask.desired != Stage::Stopped && !state.is_switched(task))
            .map(|(task, source_id, subtask)| SubtaskFile {
                task: task.clone(),
                source_id: source_id.clone(),
                start: format!("{task} {}", subtask.revision),
                file: subtask.config.clone(),
            });
        ServerFiles { sources: sources.collect(), subtasks: subtasks.collect() }
    }

    /// Returns the servers of each source. Skips files that cannot be parsed, because their workers report the error.
    pub fn list(&self, files: ServerFiles, vault: &Vault) -> ServersBySource {
        let sources = refresh_cache(&self.sources, files.sources.clone(), |stored| {
            let from = SourceConfig::parse(&vault.open(stored)?)?.from;
            Ok(ParsedFile {
                login: LoginId::of_endpoint(&from),
                address: format_address(&from),
                task_mode: None,
            })
        });

        let starts: BTreeMap<_, _> =
            files.subtasks.iter().map(|subtask| (subtask.start.clone(), subtask.file.clone())).collect();
        let tasks = refresh_cache(&self.tasks, starts.into_iter().collect(), |stored| {
            let task = TaskConfig::parse(&vault.open(stored)?)?;
            Ok(task.subtasks.first().map(|subtask| ParsedFile {
                login: LoginId::new((LoginId::of_endpoint(&subtask.target), &subtask.meta_schema)),
                address: format_address(&subtask.target),
                task_mode: Some(task.mode),
            }))
        });

        let mut by_source = ServersBySource::new();
        for (source_id, file) in files.sources {
            let Some(ParsedFile { login, address, .. }) = sources.get(&source_id).cloned() else { continue };
            let source = Server { login, address, source_id, task: None, reads_binlog: false, file };
            by_source.insert(source.source_id.clone(), vec![source]);
        }
        for SubtaskFile { task, source_id, start, file } in files.subtasks {
            let Some(ParsedFile { login, address, task_mode }) = tasks.get(&start).cloned().flatten() else {
                continue;
            };
            let Some(servers) = by_source.get_mut(&source_id) else { continue };

            // A task that reads the binlog needs the replication privileges, which earlier checks may not have
            // required. So the source gets another login ID, which discards the results of those checks.
            if let Some(source) = servers.first_mut()
                && task_mode.is_some_and(|mode| mode.syncs())
                && !source.reads_binlog
            {
                source.reads_binlog = true;
                source.login = LoginId::new((source.login, "binlog"));
            }
            // The target of a dump need not exist, so it is not listed.
            if task_mode != Some(TaskMode::Dump) {
                servers.push(Server {
                    login,
                    address,
                    source_id,
                    task: Some(task),
                    reads_binlog: false,
                    file,
                });
            }
        }
        by_source
    }
}
