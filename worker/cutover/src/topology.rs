//! The servers of a cutover, and the subtasks that replicate between them.
use std::{collections::BTreeMap, fmt, sync::Arc};

use dm_dial::error_number::ER_ACCESS_DENIED_ERROR;
use dm_proto::{
    advice::Advice,
    config::{Endpoint, ObjectGroup, SourceConfig, SubtaskConfig, TaskConfig},
    cutover::Risk,
    error::{Code, Scope, shell_word},
    pb,
    worker::{AssignedCutover, SubtaskFiles},
};
use dm_worker_core::{guards::format_name_list, rules::Rules, status::HostNames};
use dm_worker_db::{failure::Failure, problem::Problem};
use dm_worker_objects::Tolerance;

/// The key of the task's target. The key of a source is its id.
pub(crate) const TARGET: &str = "";

/// The role of a server in one switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The switch closes the server.
    Old,
    /// The switch opens the server.
    New,
}

/// A source or the target of the task.
#[derive(Clone)]
pub(crate) struct Server {
    pub key: String,
    /// The name of the cutover's task.
    pub task: String,
    pub endpoint: Endpoint,
    pub side: Side,
}

impl Server {
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.endpoint.host, self.endpoint.port)
    }

    /// Replaces the advice of a refused login. The files of a switched task cannot be submitted again.
    pub(crate) fn advise_on_login(&self, failure: Failure) -> Failure {
        if failure.server_error != Some(ER_ACCESS_DENIED_ERROR) || self.endpoint.credential.is_some() {
            return failure;
        }
        let command = match self.key.as_str() {
            TARGET => {
                format!("`dmctl change-password --task {} --password-file FILE`", shell_word(&self.task))
            }
            id => format!("`dmctl change-password --source {} --password-file FILE`", shell_word(id)),
        };
        failure.workaround(format!(
            "If the password has changed, store the new one with {command}. \
             The same command takes a new client certificate."
        ))
    }

    pub(crate) fn scope(&self) -> Scope {
        if self.key == TARGET { Scope::Downstream } else { Scope::Upstream }
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.key.as_str() {
            TARGET => write!(f, "the target ({})", self.address()),
            id => write!(f, "source {id} ({})", self.address()),
        }
    }
}

/// The subtask that replicates between one source and the target, in one direction.
pub(crate) struct Channel {
    /// The id of that source.
    pub key: String,
    /// The key of the server that the subtask reads.
    pub from: String,
    /// The key of the server to which the subtask writes.
    pub to: String,
    pub source: Arc<SourceConfig>,
    pub subtask: SubtaskConfig,
    pub rules: Rules,
}

impl Channel {
    /// Adapts a line about the subtask to its direction, and to the command that has created it.
    pub(crate) fn adapt_line(&self, line: Problem) -> Problem {
        let line = line.for_task(&self.subtask);
        Problem {
            message: self.name_hosts(&line.message),
            advice: self.name_hosts_in_advice(line.advice),
            ..line
        }
    }

    /// Works like [`Self::name_hosts`] for advice.
    pub(crate) fn name_hosts_in_advice(&self, advice: Advice) -> Advice {
        if self.from == TARGET {
            HostNames::new(&self.source.from, &self.subtask.target).apply_to_advice(&advice)
        } else {
            advice
        }
    }

    /// Replaces "the source" and "the target" in a message of a reverse task, in which they are swapped.
    pub(crate) fn name_hosts(&self, text: &str) -> String {
        if self.from == TARGET {
            HostNames::new(&self.source.from, &self.subtask.target).apply(text)
        } else {
            text.to_owned()
        }
    }
}

/// The parsed files of a cutover.
#[derive(Default)]
pub(crate) struct Topology {
    pub cutover: pb::Cutover,
    pub options: pb::CutoverOptions,
    /// The sources in the order of their ids, then the target.
    pub servers: Vec<Server>,
    pub forward: Vec<Channel>,
    /// The reverse tasks that exist.
    pub reverse: Vec<Channel>,
    /// The task has not started, and only its checklist is wanted.
    pub is_before_copy: bool,
}

impl Topology {
    pub(crate) fn parse(assigned: &AssignedCutover) -> Result<Self, Failure> {
        let cutover = assigned.record.as_ref().and_then(|record| record.cutover.clone()).unwrap_or_default();
        let options = cutover.options.clone().unwrap_or_default();
        let forward = parse_channels(&assigned.forward, false)?;
        let reverse = parse_channels(&assigned.reverse, true)?;

        let (sources_side, target_side) =
            if options.back { (Side::New, Side::Old) } else { (Side::Old, Side::New) };
        let server = |key: &str, endpoint: &Endpoint, side| Server {
            key: key.to_owned(),
            task: cutover.task.clone(),
            endpoint: endpoint.clone(),
            side,
        };
        let sources = forward.iter().map(|channel| server(&channel.key, &channel.source.from, sources_side));
        let target = forward.first().map(|channel| server(TARGET, &channel.subtask.target, target_side));

        Ok(Self {
            servers: sources.chain(target).collect(),
            cutover,
            options,
            forward,
            reverse,
            is_before_copy: assigned.before_copy,
        })
    }

    /// Returns the subtasks from the old side to the new side.
    pub(crate) fn channels(&self) -> &[Channel] {
        if self.options.back { &self.reverse } else { &self.forward }
    }

    /// Returns the subtasks of either direction that read the server `key`.
    pub(crate) fn channels_from(&self, key: &str) -> Vec<&Channel> {
        self.forward.iter().chain(&self.reverse).filter(|channel| channel.from == key).collect()
    }

    /// Returns the subtasks of either direction that write to the server `key`.
    pub(crate) fn channels_to(&self, key: &str) -> Vec<&Channel> {
        self.forward.iter().chain(&self.reverse).filter(|channel| channel.to == key).collect()
    }

    /// Returns the names of the tasks of both directions.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &String> {
        [&self.cutover.task].into_iter().chain(&self.cutover.reverse_tasks)
    }

    /// Returns the name of a side with its addresses, such as "target (db2:3306)".
    pub(crate) fn name_with_hosts(&self, side: Side) -> String {
        let addresses = Vec::from_iter(self.servers_of(side).into_iter().map(Server::address));
        format!("{} ({})", self.name_of(side), format_name_list(&addresses))
    }

    pub(crate) fn servers_of(&self, side: Side) -> Vec<&Server> {
        self.servers.iter().filter(|server| server.side == side).collect()
    }

    /// Returns whether the task migrates this kind of object.
    pub(crate) fn selects(&self, group: ObjectGroup) -> bool {
        self.forward.iter().any(|channel| channel.subtask.objects.contains(&group))
    }

    /// Returns whether `migrate` asks for the privileges that stored programs need, before it can see any.
    pub(crate) fn anticipates_programs(&self) -> bool {
        self.is_before_copy && self.selects(ObjectGroup::Triggers)
    }

    /// Returns which objects the new side may lack.
    pub(crate) fn tolerance(&self) -> Tolerance {
        if self.options.allows(Risk::Objects) {
            Tolerance::AllObjects
        } else if self.options.back {
            Tolerance::Views
        } else {
            Tolerance::Nothing
        }
    }

    /// Returns "source" or "target", for messages.
    pub(crate) fn name_of(&self, side: Side) -> &'static str {
        let target_side = if self.options.back { Side::Old } else { Side::New };
        if side == target_side { "target" } else { "source" }
    }

    /// Returns the database of the meta tables, which is the same on both sides.
    pub(crate) fn meta_schema(&self) -> &str {
        self.forward.first().map_or("", |channel| &channel.subtask.meta_schema)
    }
}

fn parse_channels(files: &BTreeMap<String, SubtaskFiles>, is_reverse: bool) -> Result<Vec<Channel>, Failure> {
    let parse = |(key, files): (&String, &SubtaskFiles)| {
        let source = SourceConfig::parse(&files.source_config)?;
        let subtask = TaskConfig::parse(&files.task_config)?.subtask(&source.source_id).ok_or_else(|| {
            Failure::new(
                Code::SubtaskNotFound,
                format!("source {} is not in the task's `mysql-instances`", source.source_id),
            )
        })?;
        let subtask = subtask.with_source(&source);

        let (from, to) =
            if is_reverse { (TARGET.to_owned(), key.clone()) } else { (key.clone(), TARGET.to_owned()) };
        Ok(Channel {
            key: key.clone(),
            from,
            to,
            source: Arc::new(source),
            rules: Rules::new(&subtask)?,
            subtask,
        })
    };
    files.iter().map(parse).collect()
}
