//! Builds and reads audit log entries. An entry describes a replicated command as the equivalent dmctl
//! command.
use std::net::SocketAddr;

use dm_proto::{
    cutover::DEFAULT_TIMEOUT,
    error::shell_word,
    pb::{CutoverOptions, DiffMode, StopWrites},
    raft::{AuditedAction, command::Body},
    worker::{OperatorKind, RowVerdictKind, Stage},
};
use dm_state::State;

/// Commands are truncated to this length, because one command can name a thousand sources.
const MAX_CHARS: usize = 500;
/// Ends the text of a truncated command.
const ELLIPSIS: char = '…';
const TRANSFER: &str = "transfer-source ";
const PAUSE: &str = "pause-task ";

/// A command that the leader reads back from the audit log.
///
/// An entry stores its command as a line of text in the replicated state, which masters of all releases must keep identical. The
/// lines that this module writes are therefore a stored format.
enum LoggedCommand<'a> {
    TransferSource,
    /// The arguments are `TASK on SOURCE, SOURCE`, and may be truncated.
    PauseTask {
        arguments: &'a str,
    },
    Other,
}

impl<'a> LoggedCommand<'a> {
    /// Decodes the command of an audit entry.
    fn decode(action: &'a AuditedAction) -> Self {
        match action.what.strip_prefix(PAUSE) {
            Some(arguments) => Self::PauseTask { arguments },
            None if action.what.starts_with(TRANSFER) => Self::TransferSource,
            None => Self::Other,
        }
    }

    /// Returns true if the command pauses `task` on `source`. A truncated list is assumed to contain the source.
    fn pauses(&self, task: &str, source: &str) -> bool {
        let Self::PauseTask { arguments } = self else { return false };
        let sources = arguments.strip_prefix(task).and_then(|rest| rest.strip_prefix(" on "));
        sources
            .is_some_and(|sources| sources.ends_with(ELLIPSIS) || sources.split(", ").any(|id| id == source))
    }
}

/// Builds the audit entry for a command from caller `who`. Returns `None` for commands that only the leader
/// issues.
pub fn entry_for_command(who: &str, body: &Body) -> Option<AuditedAction> {
    let on = |sources: &[String]| match sources {
        [] => String::new(),
        sources => format!(" on {}", sources.join(", ")),
    };
    let what = match body {
        Body::PutSource(c) if c.replaces => format!("operate-source update {}", c.source_id),
        Body::PutSource(c) => format!("operate-source create {}", c.source_id),
        Body::RemoveSource(c) => format!("operate-source stop {}", c.source_id),
        Body::RemoveWorker(c) => format!("offline-member --worker --name {}", c.name),
        Body::Bind(c) => format!("{TRANSFER}{} {}", c.source_id, c.worker),
        Body::StartTask(c) if c.stopped && c.replaces => format!("update-task {}{}", c.task, on(&c.sources)),
        Body::StartTask(c) if c.stopped => format!("keep task {}{}", c.task, on(&c.sources)),
        Body::StartTask(c) => format!("start-task {}{}", c.task, on(&c.sources)),
        Body::SetStage(c) if c.stage() == Stage::Paused => format!("{PAUSE}{}{}", c.task, on(&c.sources)),
        Body::SetStage(c) => format!("resume-task {}{}", c.task, on(&c.sources)),
        Body::RemoveSubtasks(c) => format!("stop-task {}{}", c.task, on(&c.sources)),
        Body::SetRelay(c) => {
            let word = match c.stage() {
                Stage::Paused => "pause",
                Stage::Stopped => "stop",
                _ => "start",
            };
            format!("{word}-relay {}", c.source_id)
        }
        Body::SetLoadLimit(c) => format!("limit-load {}{}", c.task, on(&c.sources)),
        Body::SetValidation(c) if c.stage() == Stage::Stopped => {
            format!("validation stop {}{}", c.task, on(&c.sources))
        }
        Body::SetValidation(c) => format!("validation start {}{}", c.task, on(&c.sources)),
        Body::SetCutover(c) => format!("validation update {}{}", c.task, on(&c.sources)),
        Body::StartDiff(c) => {
            let mode = match c.mode() {
                DiffMode::DiffCompare => "",
                DiffMode::DiffRepair => " --repair",
                DiffMode::DiffFixSql => " --fix-sql",
            };
            let flag = if c.tables.is_empty() { "" } else { " --tables " };
            format!("diff {}{mode}{flag}{}{}", c.task, c.tables.join(","), on(&c.sources))
        }
        Body::StopDiff(c) => format!("diff {} --stop", c.task),
        Body::StartSwitch(c) => {
            // Truncation would hide accounts that the switch leaves unlocked.
            let what = switch_command(&c.task, &c.options.clone().unwrap_or_default());
            return Some(AuditedAction { who: who.to_owned(), what });
        }
        Body::UndoSwitch(c) => format!("cutover {} --undo", c.task),
        Body::FinishCutover(c) if c.force => format!("cutover {} --finish --force", c.task),
        Body::FinishCutover(c) => format!("cutover {} --finish", c.task),
        Body::JudgeRows(c) => {
            let verdict = c.verdict.unwrap_or_default();
            let which = match verdict.first == verdict.last {
                true => verdict.first.to_string(),
                false => format!("--all, up to {}", verdict.last),
            };
            format!("validation {} {} {which}", validation_subcommand(verdict.kind()), c.task)
        }
        Body::PutDocument(c) if c.text.is_empty() => format!("remove {} {}", c.kind, c.name),
        Body::PutDocument(c) => format!("keep {} {}", c.kind, c.name),
        Body::SetOperator(c) => {
            let operator = c.operator.clone().unwrap_or_default();
            let (task, source, file, pos) = (&c.task, &c.source_id, &operator.file, operator.pos);
            format!("binlog {} {task} on {source} at {file}:{pos}", binlog_subcommand(operator.kind()))
        }
        Body::UnlockShards(c) => {
            let id = format!("{}-`{}`.`{}`", c.task, c.target_schema, c.target_table);
            let sources: Vec<String> = c.words.iter().map(|word| word.source_id.clone()).collect();
            format!("shard-ddl-lock unlock {id}{}", on(&sources))
        }
        Body::RemoveOperator(c) => {
            format!("binlog revert {} on {} at {}:{}", c.task, c.source_id, c.file, c.pos)
        }
        Body::InitCluster(_)
        | Body::RegisterWorker(_)
        | Body::SetWorkerFormat(_)
        | Body::Unbind(_)
        | Body::SetMeta(_)
        | Body::SetShards(_)
        | Body::WorkerGone(_)
        | Body::DropVerdicts(_)
        | Body::EndDiff(_)
        | Body::AdvanceCutover(_)
        | Body::ConfirmDrain(_)
        | Body::Note(_)
        | Body::RaiseVersion(_) => return None,
    };
    Some(entry_with_text(who, &what))
}

/// Formats a switch as the arguments of dmctl, with every option that differs from its default.
pub fn switch_command(task: &str, options: &CutoverOptions) -> String {
    let direction = match (options.back, options.reverse) {
        (true, _) => " --back",
        (false, true) => " --reverse",
        (false, false) => "",
    };
    let mut command = format!("cutover {}{direction}", shell_word(task));
    command.extend(options.admins.iter().map(|admin| format!(" --admin {}", shell_word(admin))));
    command += match options.stop_writes() {
        StopWrites::Accounts => "",
        StopWrites::Hook => " --stop-writes hook",
        StopWrites::Manual => " --stop-writes manual",
    };
    match options.timeout() {
        timeout if timeout == DEFAULT_TIMEOUT => command,
        timeout if timeout.subsec_millis() == 0 => format!("{command} --timeout {}s", timeout.as_secs()),
        timeout => format!("{command} --timeout {}ms", timeout.as_millis()),
    }
}

/// Returns the Unix time in milliseconds of the last successful manual `transfer-source`. Automatic moves
/// have no caller and do not count.
pub fn last_manual_transfer_ms(state: &State) -> Option<u64> {
    let is_manual = |action: &AuditedAction| {
        !action.who.is_empty() && matches!(LoggedCommand::decode(action), LoggedCommand::TransferSource)
    };
    let entry = state.audit.iter().rev().find(|e| e.code == 0 && e.action.as_ref().is_some_and(is_manual));
    entry.map(|entry| entry.at_ms)
}

/// Returns who last paused a subtask and when, or `None` if the audit log no longer has the entry.
pub fn paused_by(state: &State, task: &str, source: &str) -> Option<(String, u64)> {
    state.audit.iter().rev().filter(|entry| entry.code == 0).find_map(|entry| {
        let action = entry.action.as_ref()?;
        LoggedCommand::decode(action)
            .pauses(task, source)
            .then(|| (caller_display_name(&action.who), entry.at_ms))
    })
}

/// Formats a caller for display. For a caller that is identified by its address, drops the ephemeral port.
pub fn caller_display_name(who: &str) -> String {
    who.parse::<SocketAddr>().map_or_else(|_| who.to_owned(), |address| address.ip().to_string())
}

/// Builds an audit entry with the text `what`, truncated if necessary.
pub fn entry_with_text(who: &str, what: &str) -> AuditedAction {
    let what = match what.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}{ELLIPSIS}", &what[..end]),
        None => what.to_owned(),
    };
    AuditedAction { who: who.to_owned(), what }
}

fn validation_subcommand(kind: RowVerdictKind) -> &'static str {
    match kind {
        RowVerdictKind::VerdictNone => "verdict",
        RowVerdictKind::VerdictIgnore => "ignore-error",
        RowVerdictKind::VerdictResolve => "resolve-error",
        RowVerdictKind::VerdictClear => "clear-error",
    }
}

fn binlog_subcommand(kind: OperatorKind) -> &'static str {
    match kind {
        OperatorKind::OperatorInvalid => "operator",
        OperatorKind::OperatorSkip => "skip",
        OperatorKind::OperatorReplace => "replace",
        OperatorKind::OperatorInject => "inject",
        OperatorKind::OperatorOverwrite => "overwrite",
    }
}
