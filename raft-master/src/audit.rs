//! Builds and reads audit log entries. An entry describes a replicated command as the equivalent dmctl
//! command.
use std::net::SocketAddr;

use dm_proto::{
    cutover::DEFAULT_TIMEOUT,
    error::shell_word,
    masking::mask_passwords,
    pb::{CutoverOptions, DiffMode},
    raft::{AuditedAction, SetOperator, StartTask, UnlockShards, command::Body},
    worker::{ErrorOperator, OperatorKind, RowVerdictKind, ShardVerdict, Stage},
};
use dm_schema::{SqlMode, lex::editable_statement};
use dm_state::State;

/// Commands are truncated to this length, because one command can name a thousand sources.
const MAX_CHARS: usize = 500;
/// The SQL of a command has a limit of its own.
const MAX_SQL_CHARS: usize = 4000;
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
/// issues, and for the documents of a chaos test.
pub(crate) fn entry_for_command(who: &str, body: &Body) -> Option<AuditedAction> {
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
        Body::StartTask(c) => start_command(c) + &on(&c.sources),
        Body::SetStage(c) if c.stage() == Stage::Paused => format!("{PAUSE}{}{}", c.task, on(&c.sources)),
        Body::SetStage(c) => format!("resume-task {}{}", c.task, on(&c.sources)),
        Body::RemoveSubtasks(c) if c.forget => {
            format!("stop-task {} and remove its checkpoints{}", c.task, on(&c.sources))
        }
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
        Body::SetValidation(c) => {
            let options = option("--mode", &c.mode) + &option("--start-time", &c.start_time);
            format!("validation start {}{options}{}", c.task, on(&c.sources))
        }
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
            // Truncation would hide accounts that the switch leaves unlocked, so this entry has no length limit.
            let what = switch_command(&c.task, &c.options.clone().unwrap_or_default());
            return Some(AuditedAction { who: who.to_owned(), what });
        }
        Body::UndoSwitch(c) => format!("cutover {} --undo", c.task),
        Body::FinishCutover(c) if c.force => format!("cutover {} --finish --force", c.task),
        Body::FinishCutover(c) => format!("cutover {} --finish", c.task),
        Body::JudgeRows(c) => {
            let verdict = c.verdict.unwrap_or_default();
            let which = if verdict.first == verdict.last {
                verdict.first.to_string()
            } else {
                format!("--all, up to {}", verdict.last)
            };
            format!("validation {} {} {which}", validation_subcommand(verdict.kind()), c.task)
        }
        // The documents of a chaos test would push the operators' commands out of the audit log within minutes.
        Body::PutDocument(c) if c.kind == dm_proto::CHAOS_DOCUMENT_KIND => return None,
        Body::PutDocument(c) if c.text.is_empty() => format!("remove {} {}", c.kind, c.name),
        Body::PutDocument(c) => format!("keep {} {}", c.kind, c.name),
        Body::SetOperator(c) => {
            let operator = c.operator.clone().unwrap_or_default();
            let SetOperator { task, source_id: source, .. } = c;
            let ErrorOperator { file, pos, .. } = &operator;
            let what =
                format!("binlog {} {task} on {source} at {file}:{pos}", binlog_subcommand(operator.kind()));
            return Some(entry_with_sql(who, &what, &operator.sqls));
        }
        Body::UnlockShards(c) => unlock_command(c),
        Body::RemoveOperator(c) => {
            format!("binlog revert {} on {} at {}:{}", c.task, c.source_id, c.file, c.pos)
        }
        Body::AcceptHistory(_) => "cluster accept-history".to_owned(),
        Body::SetRetired(c) if c.reason.is_empty() => "cluster retire --cancel".to_owned(),
        Body::SetRetired(_) => "cluster retire".to_owned(),
        Body::Reencrypt(_) => "cluster rotate-key".to_owned(),
        Body::ChangePassword(c) => {
            let subject = option("--task", &c.task) + &option("--source", &c.source_id);
            format!("change-password{subject} ({})", c.keys.join(", "))
        }
        Body::RevokeKeys(c) => {
            let keys = Vec::from_iter(c.keys.iter().map(|(key, holder)| format!("{key} ({holder})")));
            format!("cluster revoke {}", keys.join(", "))
        }
        Body::InitCluster(_)
        | Body::ReportLostEntry(_)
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
        | Body::ResolveHolds(_)
        | Body::ConfirmCutover(_)
        | Body::Note(_)
        | Body::RaiseVersion(_) => return None,
    };
    Some(entry_with_text(who, &what))
}

/// Formats a command that stores a task. The caller appends the sources, so that truncation cannot hide an option.
fn start_command(start: &StartTask) -> String {
    let verb = match (start.stopped, start.replaces) {
        (true, true) => "update-task",
        (true, false) => "keep task",
        (false, _) => "start-task",
    };
    let remove = if start.remove_meta { " --remove-meta" } else { "" };
    let adopt = if start.adopt_meta { " --adopt-meta" } else { "" };
    format!("{verb} {}{remove}{adopt}{}", start.task, option("--start-time", &start.start_time))
}

/// Formats an unlock with the action of each source. The sources that execute the statement come first.
fn unlock_command(unlock: &UnlockShards) -> String {
    let mut words: Vec<_> = unlock.words.iter().collect();
    words.sort_by_key(|word| word.verdict() != ShardVerdict::ShardExec);
    let sources = words.iter().map(|word| match word.verdict() {
        ShardVerdict::ShardExec if !unlock.release => format!("{} (exec)", word.source_id),
        ShardVerdict::ShardSkip if !unlock.release => format!("{} (skip)", word.source_id),
        _ => word.source_id.clone(),
    });

    let id = format!("{}-`{}`.`{}`", unlock.task, unlock.target_schema, unlock.target_table);
    let force = if unlock.release { " --force-remove" } else { "" };
    format!("shard-ddl-lock unlock {id}{force} on {}", sources.collect::<Vec<_>>().join(", "))
}

fn option(flag: &str, value: &str) -> String {
    if value.is_empty() { String::new() } else { format!(" {flag} {}", shell_word(value)) }
}

/// Formats a switch as the arguments of dmctl, with every option that differs from its default.
pub(crate) fn switch_command(task: &str, options: &CutoverOptions) -> String {
    let command = format!("cutover {}{}", shell_word(task), options.flags());
    match options.timeout() {
        timeout if timeout == DEFAULT_TIMEOUT => command,
        timeout if timeout.subsec_millis() == 0 => format!("{command} --timeout {}s", timeout.as_secs()),
        timeout => format!("{command} --timeout {}ms", timeout.as_millis()),
    }
}

/// Returns the Unix time in milliseconds of the last successful manual `transfer-source`. Automatic moves
/// have no caller and do not count.
pub(crate) fn last_manual_transfer_ms(state: &State) -> Option<u64> {
    let is_manual = |action: &AuditedAction| {
        !action.who.is_empty() && matches!(LoggedCommand::decode(action), LoggedCommand::TransferSource)
    };
    let entry = state.audit.iter().rev().find(|e| e.code == 0 && e.action.as_ref().is_some_and(is_manual));
    entry.map(|entry| entry.at_ms)
}

/// Returns who last paused a subtask and when, or `None` if the audit log no longer has the entry.
pub(crate) fn paused_by(state: &State, task: &str, source: &str) -> Option<(String, u64)> {
    state.audit.iter().rev().filter(|entry| entry.code == 0).find_map(|entry| {
        let action = entry.action.as_ref()?;
        LoggedCommand::decode(action)
            .pauses(task, source)
            .then(|| (caller_display_name(&action.who), entry.at_ms))
    })
}

/// Formats a caller for display. For a caller that is identified by its address, drops the ephemeral port.
pub(crate) fn caller_display_name(who: &str) -> String {
    who.parse::<SocketAddr>().map_or_else(|_| who.to_owned(), |address| address.ip().to_string())
}

/// Builds an audit entry with the text `what`, truncated if necessary.
pub(crate) fn entry_with_text(who: &str, what: &str) -> AuditedAction {
    AuditedAction { who: who.to_owned(), what: truncate(what, MAX_CHARS) }
}

fn entry_with_sql(who: &str, what: &str, statements: &[String]) -> AuditedAction {
    AuditedAction { who: who.to_owned(), what: truncate(what, MAX_CHARS) + &sql_suffix(statements) }
}

/// Formats the statements of a command, without their passwords, for the end of its entry.
pub(crate) fn sql_suffix(statements: &[String]) -> String {
    // An entry outlives its command in the replicated state, so it must not store a password either.
    let masked = statements.iter().map(|sql| match editable_statement(sql, SqlMode::default()) {
        Ok(line) => mask_passwords(&line).into_owned(),
        Err(_) => "(invalid SQL)".to_owned(),
    });
    match masked.collect::<Vec<_>>().join("; ") {
        sql if sql.is_empty() => sql,
        sql => format!(": {}", truncate(&sql, MAX_SQL_CHARS)),
    }
}

fn truncate(text: &str, max_chars: usize) -> String {
    match text.char_indices().nth(max_chars) {
        Some((end, _)) => format!("{}{ELLIPSIS}", &text[..end]),
        None => text.to_owned(),
    }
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
        OperatorKind::OperatorSkipStatements => "skip-statements",
    }
}
