//! Inserts the task name into the commands of a workaround, so that they can be pasted into a shell.

use std::borrow::Cow;

/// Quotes `name` as one shell argument if necessary. Non-ASCII letters and `%=,` stay unquoted for
/// readability, although `shlex` would quote them.
pub fn shell_word(name: &str) -> Cow<'_, str> {
    let plain = |c: char| c.is_alphanumeric() || "-_./:@%+=,".contains(c);
    match !name.is_empty() && name.chars().all(plain) {
        true => Cow::Borrowed(name),
        // Quoting fails only on NUL bytes, which are allowed here.
        false => shlex::Quoter::new().allow_nul(true).quote(name).unwrap_or(Cow::Borrowed(name)),
    }
}

/// The dmctl commands that take a task name.
const TASK_COMMANDS: [&str; 11] = [
    "resume-task",
    "pause-task",
    "stop-task",
    "query-status",
    "binlog skip",
    "binlog revert",
    "binlog list",
    "validation start",
    "validation stop",
    "validation status",
    "validation show-error",
];

/// These commands take the task name before their flags. Without `dmctl`, the words have other meanings.
const COMMANDS_WITH_FLAGS: [&str; 2] = ["dmctl diff", "dmctl cutover"];

/// Completes the backticked commands in `workaround`. For the task `shop`, `resume-task` becomes `resume-task
/// shop`, and `start-task --remove-meta` gets the file name `shop.yaml`.
pub fn with_task(workaround: &str, task: &str) -> String {
    let (word, file) = (shell_word(task), format!("{task}.yaml"));
    let file = shell_word(&file);
    // Every second part is between backticks, except for a last part without a closing backtick.
    let parts: Vec<&str> = workaround.split('`').collect();
    let closed = parts.len() - usize::from(parts.len().is_multiple_of(2));
    let complete = |(i, part): (usize, &&str)| {
        let command = part.strip_prefix("dmctl ").unwrap_or(part);
        let quoted = i % 2 == 1 && i < closed;
        let (name, flags) = part.split_at(part.find(" --").unwrap_or(part.len()));
        match *part {
            part if quoted && TASK_COMMANDS.contains(&command) => format!("{part} {word}"),
            _ if quoted && COMMANDS_WITH_FLAGS.contains(&name) => format!("{name} {word}{flags}"),
            part if quoted && lacks_task_file(command) => format!("{part} {file}"),
            part => part.to_owned(),
        }
    };
    parts.iter().enumerate().map(complete).collect::<Vec<_>>().join("`")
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
            "`resume-task 'a b'`, `start-task 'a b.yaml'`"
        );
    }

    #[test]
    fn commands_get_the_name_of_the_task() {
        let cases = [
            ("Repair the table, then run `resume-task`.", "Repair the table, then run `resume-task shop`."),
            (
                "`stop-task`, then `start-task --remove-meta`",
                "`stop-task shop`, then `start-task --remove-meta shop.yaml`",
            ),
            ("Use `binlog skip`.", "Use `binlog skip shop`."),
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
