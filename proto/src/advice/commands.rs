//! The commands of dmctl in advice, and the names that they need before they can be pasted into a shell.

use std::borrow::Cow;

use super::Advice;

/// The dmctl commands that take a task name, and that would affect the task's other sources without `-s`.
const SUBTASK_COMMANDS: [&str; 6] =
    ["resume-task", "pause-task", "binlog skip", "binlog overwrite", "binlog revert", "binlog list"];

/// The commands that default to the event at which the subtask has stopped.
const EVENT_COMMANDS: [&str; 3] = ["binlog skip", "binlog overwrite", "binlog revert"];
const POSITION_FLAG: &str = " -b ";

/// The other dmctl commands that take a task name.
const TASK_COMMANDS: [&str; 7] = [
    "stop-task",
    "query-status",
    "shard-ddl-lock",
    "validation start",
    "validation stop",
    "validation status",
    "validation show-error",
];

/// These commands take the task name before their flags. Without `dmctl`, the words have other meanings.
const COMMANDS_WITH_FLAGS: [&str; 4] = ["dmctl reload", "dmctl check-queries", "dmctl diff", "dmctl cutover"];

/// These commands fail while no cluster is running, on which monitoring relies.
const OBSERVERS: [&str; 3] = ["dmctl query-status", "dmctl doctor", "dmctl list-member"];

/// Returns the text of `advice` with the task's name in its commands. See [`Advice::for_task`].
pub fn with_task(advice: &str, task: &str) -> String {
    Advice::from(advice).for_task(task).into()
}

/// Works like [`with_task`], and also restricts the commands to `source`.
pub fn with_subtask(advice: &str, task: &str, source: &str) -> String {
    Advice::from(advice).for_subtask(task, source).into()
}

/// Quotes `name` as one shell argument if necessary. Non-ASCII letters and `%=,` stay unquoted for
/// readability, although `shlex` would quote them.
pub fn shell_word(name: &str) -> Cow<'_, str> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:@%+=,".contains(c);
    if !name.is_empty() && name.chars().all(is_plain) {
        return Cow::Borrowed(name);
    }

    // Quoting fails only on NUL bytes, which are allowed here.
    shlex::Quoter::new().allow_nul(true).quote(name).unwrap_or(Cow::Borrowed(name))
}

/// A command of dmctl.
#[derive(Clone)]
pub(super) struct Command {
    /// The command as it is written, with its backticks.
    quoted: String,
    missing: Option<Missing>,
}

/// What a command lacks.
#[derive(Clone, Copy)]
enum Missing {
    /// The task's name and `-s SOURCE`, at the end or before the position.
    Subtask,
    /// The task's name, at the end.
    Task,
    /// The task's name, before the flags.
    TaskBeforeFlags,
    /// The name of the task file, at the end.
    TaskFile,
    /// The task's name for the placeholder `TASK`, and `-s SOURCE` at the end.
    TaskPlaceholder,
    /// The source's name for the placeholder `SOURCE`.
    SourcePlaceholder,
}

impl Command {
    /// Parses text in backticks. It is a command if it names the program, or if it is known to lack a name.
    pub(super) fn parse(quoted: &str) -> Option<Self> {
        let mut command = Self { quoted: quoted.to_owned(), missing: None };
        command.missing = command.find_missing();
        (command.names_program() || command.missing.is_some()).then_some(command)
    }

    pub(super) fn text(&self) -> &str {
        &self.quoted
    }

    pub(super) fn names_program(&self) -> bool {
        self.line().starts_with("dmctl ")
    }

    pub(super) fn observes_cluster(&self) -> bool {
        OBSERVERS.iter().any(|observer| self.line().starts_with(observer))
    }

    /// Returns the command with the names that it lacks, or `None` if it stays as it is.
    pub(super) fn completed(&self, task: &str, source: Option<&str>) -> Option<Self> {
        let arguments = self.arguments();
        let name = shell_word(task);
        let source = source.map(shell_word);
        let source_flag = source.as_ref().map(|source| format!(" -s {source}")).unwrap_or_default();

        let arguments = match self.missing? {
            Missing::Subtask => {
                let (verb, position) = split_position(arguments);
                format!("{verb} {name}{source_flag}{position}")
            }
            Missing::Task => format!("{arguments} {name}"),
            Missing::TaskBeforeFlags => {
                let (verb, flags) = split_flags(arguments);
                format!("{verb} {name}{flags}")
            }
            Missing::TaskFile => format!("{arguments} {}", shell_word(&format!("{task}.yaml"))),
            Missing::TaskPlaceholder => arguments.replacen("TASK", &name, 1) + &source_flag,
            Missing::SourcePlaceholder => arguments.replace("SOURCE", &source?),
        };
        Some(Self { quoted: format!("`dmctl {arguments}`"), missing: None })
    }

    /// Returns the command for the event at `position`, or `None` if it stays as it is.
    pub(super) fn at_position(&self, position: &str) -> Option<Self> {
        if !EVENT_COMMANDS.contains(&self.arguments()) {
            return None;
        }
        let quoted = format!("`{}{POSITION_FLAG}{}`", self.line(), shell_word(position));
        Some(Self { quoted, missing: self.missing })
    }

    /// Returns the command without its backticks.
    fn line(&self) -> &str {
        self.quoted.trim_matches('`')
    }

    /// Returns the command without the program's name.
    fn arguments(&self) -> &str {
        self.line().strip_prefix("dmctl ").unwrap_or(self.line())
    }

    fn find_missing(&self) -> Option<Missing> {
        let arguments = self.arguments();
        let (before_flags, _) = split_flags(self.line());

        if arguments.starts_with("binlog-schema update TASK ") {
            Some(Missing::TaskPlaceholder)
        } else if SUBTASK_COMMANDS.contains(&split_position(arguments).0) {
            Some(Missing::Subtask)
        } else if TASK_COMMANDS.contains(&arguments) {
            Some(Missing::Task)
        } else if COMMANDS_WITH_FLAGS.contains(&before_flags) {
            Some(Missing::TaskBeforeFlags)
        } else if lacks_task_file(arguments) {
            Some(Missing::TaskFile)
        } else if matches!(arguments, "transfer-source SOURCE WORKER" | "start-relay -s SOURCE") {
            Some(Missing::SourcePlaceholder)
        } else {
            None
        }
    }
}

/// Splits a command before its first long flag.
fn split_flags(command: &str) -> (&str, &str) {
    command.split_at(command.find(" --").unwrap_or(command.len()))
}

/// Splits a command before its binlog position.
fn split_position(command: &str) -> (&str, &str) {
    command.split_at(command.find(POSITION_FLAG).unwrap_or(command.len()))
}

/// Returns whether `command` is `start-task` without a task file.
fn lacks_task_file(command: &str) -> bool {
    let mut words = command.split(' ');
    words.next() == Some("start-task") && words.all(|word| word.starts_with("--"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted_only_if_necessary() {
        for (name, typed) in [
            ("shop-1", "shop-1"),
            ("a b", "'a b'"),
            ("$it's", r#"'$it'"'s""#),
            ("", "''"),
            ("größe", "größe"),
        ] {
            assert_eq!(shell_word(name), typed);
        }
        assert_eq!(
            with_task("`resume-task`, `start-task`", "a b"),
            "`dmctl resume-task 'a b'`, `dmctl start-task 'a b.yaml'`"
        );
    }

    #[test]
    fn only_the_commands_for_one_event_get_its_position() {
        let advice = Advice::from("`binlog skip`, `resume-task`, `dmctl binlog skip t -b b.2:9`");
        let advice = advice.at_position("b.1:4").at_position("b.1:5");
        let complete =
            "`dmctl binlog skip t -s s -b b.1:4`, `dmctl resume-task t -s s`, `dmctl binlog skip t -b b.2:9`";
        assert_eq!(String::from(advice.for_subtask("t", "s")), complete);
        assert_eq!(with_subtask(&advice, "t", "s"), complete, "the text alone");
    }

    #[test]
    fn names_in_sql_are_not_commands() {
        let sql = "Run \"ALTER TABLE t ADD `stop-task` INT COMMENT '`';\" for `stop-task`.`stop-task`";
        assert_eq!(
            with_subtask(&format!("{sql}, then `resume-task`."), "t", "s 1"),
            format!("{sql}, then `dmctl resume-task t -s 's 1'`.")
        );
    }

    #[test]
    fn commands_get_the_name_of_the_task() {
        let cases = [
            (
                "Repair the table, then run `resume-task`.",
                "Repair the table, then run `dmctl resume-task shop`.",
            ),
            (
                "`stop-task`, then `start-task --remove-meta`",
                "`dmctl stop-task shop`, then `dmctl start-task --remove-meta shop.yaml`",
            ),
            ("Use `binlog skip`.", "Use `dmctl binlog skip shop`."),
            (
                "`dmctl diff`, `dmctl diff --repair`, `diff`",
                "`dmctl diff shop`, `dmctl diff shop --repair`, `diff`",
            ),
            ("Run `dmctl pause-task other` first.", "Run `dmctl pause-task other` first."),
            (
                "Set `enable-gtid: false`; a ` alone: resume-task",
                "Set `enable-gtid: false`; a ` alone: resume-task",
            ),
            ("", ""),
        ];
        for (workaround, complete) in cases {
            assert_eq!(with_task(workaround, "shop"), complete);
        }
    }
}
