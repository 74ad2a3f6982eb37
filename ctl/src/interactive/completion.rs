//! Completes commands, flags, files and the names of the cluster's objects at the prompt.

use crate::args::InteractiveLine;
use crate::client::{CallOptions, ClusterClient};
use crate::commands::SOURCE_OPERATIONS;
use crate::shell_words::split_arguments;
use crate::terminal::escape_controls;
use clap::{Arg, Command, CommandFactory};
use dm_proto::error::shell_word;
use dm_proto::pb::{GetOverviewRequest, GetOverviewResponse};
use rustyline::completion::{Completer, FilenameCompleter, Pair};
use rustyline::{Helper, highlight::Highlighter, hint::Hinter, validate::Validator};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// The latest overview, which provides the names of tasks, sources and members.
pub(super) type SharedNames = Arc<Mutex<GetOverviewResponse>>;

/// Updates `names`. After an error the previous names remain, and the next command reports the error.
pub(super) async fn refresh_names(mut masters: ClusterClient, names: &SharedNames) {
    let options = CallOptions { timeout: Some(OVERVIEW_TIMEOUT), ..Default::default() };
    let call = masters.call(GetOverviewRequest::default(), options, async |mut c, r| c.get_overview(r).await);
    if let Ok(overview) = call.await {
        *names.lock().unwrap_or_else(PoisonError::into_inner) = overview;
    }
}

pub(super) struct CommandCompleter {
    root: Command,
    names: SharedNames,
}

impl CommandCompleter {
    pub(super) fn new(names: SharedNames) -> Self {
        let mut root = InteractiveLine::command().subcommand(Command::new("exit"));
        root.build();
        Self { root, names }
    }

    /// Returns the words that can follow `words`, or `None` if a file follows.
    fn candidates(&self, words: &[String], is_flag: bool) -> Option<Vec<String>> {
        // Follow the words to their subcommand, and count the positional arguments after it.
        let mut command = &self.root;
        let mut position = 0;
        let mut words = words.iter().skip_while(|word| *word == "dmctl");
        while let Some(word) = words.next() {
            if let Some(flag) = find_flag_with_value(command, word) {
                if words.next().is_none() {
                    return self.values(command, flag, position);
                }
            } else if position == 0
                && let Some(subcommand) = command.find_subcommand(word)
            {
                command = subcommand;
            } else if !word.starts_with('-') {
                position += 1;
            }
        }

        if is_flag {
            let flags = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long);
            return Some(flags.map(|name| format!("--{name}")).collect());
        }

        let subcommands = command.get_subcommands().filter(|command| position == 0 && !command.is_hide_set());
        let mut candidates: Vec<String> = subcommands.map(|command| command.get_name().to_owned()).collect();
        match command.get_positionals().nth(position) {
            Some(arg) => candidates.extend(self.values(command, arg, position)?),
            None if command.get_name() == "operate-source" => return None,
            None => {}
        }
        Some(candidates)
    }

    /// Returns the values of `arg`, or `None` if it takes a file.
    fn values(&self, command: &Command, arg: &Arg, position: usize) -> Option<Vec<String>> {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let workers = names.workers.iter().map(|worker| worker.name.clone());
        let masters = names.masters.iter().map(|master| master.name.clone());
        // In `config task NAME`, the subcommand determines the kind of the name.
        let kind = if arg.get_id() == "name" { command.get_name() } else { arg.get_id().as_str() };
        Some(match kind {
            "task" => names.subtasks.iter().map(|subtask| subtask.task.clone()).collect(),
            "source" | "source_id" => names.sources.iter().map(|source| source.source.clone()).collect(),
            "worker" | "worker_id" => workers.collect(),
            "master" => masters.collect(),
            "list-member" | "offline-member" => masters.chain(workers).collect(),
            "words" if command.get_name() == "operate-source" && position == 0 => {
                SOURCE_OPERATIONS.map(str::to_owned).into()
            }
            _ if ["file", "path", "dir", "fix_sql"].iter().any(|suffix| kind.ends_with(suffix)) => {
                return None;
            }
            _ => arg.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect(),
        })
    }
}

/// Returns the flag that `word` names, if the next word is its value.
fn find_flag_with_value<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let flag = command.get_arguments().find(|arg| match word.strip_prefix("--") {
        Some(long) => arg.get_long() == Some(long),
        None => arg.get_short().is_some_and(|short| word.chars().eq(['-', short])),
    });
    flag.filter(|arg| arg.get_action().takes_values() && !arg.is_require_equals_set())
}

impl Completer for CommandCompleter {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        cursor: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        // The current word starts after the last space that is not within quotes.
        let mut spaces = line[..cursor].rmatch_indices(' ');
        let (start, words) =
            spaces.find_map(|(at, _)| Some((at + 1, split_arguments(&line[..at]).ok()?))).unwrap_or_default();
        let prefix = line[start..cursor].trim_start_matches(['\'', '"']);

        let Some(mut names) = self.candidates(&words, prefix.starts_with('-')) else {
            let (start, mut files) = FilenameCompleter::new().complete_path(line, cursor)?;
            files.retain(|file| is_printable(&file.display));
            return Ok((start, files));
        };

        names.retain(|name| name.starts_with(prefix) && is_printable(name));
        names.sort();
        names.dedup();
        let pairs = names
            .into_iter()
            .map(|name| Pair { replacement: format!("{} ", shell_word(&name)), display: name });
        Ok((start, pairs.collect()))
    }
}

/// Returns false for a name with control characters, which the editor would print without escaping.
fn is_printable(name: &str) -> bool {
    !name.contains('\n') && escape_controls(name) == name
}

impl Hinter for CommandCompleter {
    type Hint = String;
}

impl Highlighter for CommandCompleter {}
impl Validator for CommandCompleter {}
impl Helper for CommandCompleter {}
