//! Inserts the names of the task and the source into the commands of a workaround, so that they can be pasted into a shell.

use std::borrow::Cow;

/// How to merge shards whose keys collide without losing a row.
pub const SHARD_KEY_ADVICE: &str = "Create the target table with an additional column in that key, and fill the column with `extract-table`, \
     `extract-schema` or `extract-source` in the route.";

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

/// The dmctl commands that take a task name, and that would affect the task's other sources without `-s`.
const SUBTASK_COMMANDS: [&str; 6] =
    ["resume-task", "pause-task", "binlog skip", "binlog overwrite", "binlog revert", "binlog list"];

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

/// Completes the backticked commands in `workaround`. For the task `shop`, `resume-task` becomes `dmctl
/// resume-task shop`, and `start-task --remove-meta` gets the file name `shop.yaml`.
pub fn with_task(workaround: &str, task: &str) -> String {
    complete_commands(workaround, task, None)
}

/// Works like [`with_task`], and also restricts the commands to `source`.
pub fn with_subtask(workaround: &str, task: &str, source: &str) -> String {
    complete_commands(workaround, task, Some(source))
}

fn complete_commands(mut rest: &str, task: &str, source: Option<&str>) -> String {
    let mut text = String::new();
    while let Some(start) = rest.find(['`', '"']) {
        text.push_str(&rest[..start]);
        let quoted;
        (quoted, rest) = rest[start..].split_at(quoted_length(&rest[start..]));
        let is_table_name = text.ends_with("`.") || rest.starts_with(".`");
        let command = quoted.strip_prefix('`').and_then(|q| q.strip_suffix('`')).filter(|_| !is_table_name);
        match command.and_then(|command| complete_command(command, task, source)) {
            Some(command) => text.push_str(&format!("`dmctl {command}`")),
            None => text.push_str(quoted),
        }
    }
    text + rest
}

/// Returns the length of the backticked text or of the `"STATEMENT;"` with which `text` begins, or 1 if it has neither.
fn quoted_length(text: &str) -> usize {
    let (opening, body) = text.split_at(1);
    let closing = match opening {
        "`" => "`",
        _ if body.bytes().take(3).all(|byte| byte.is_ascii_uppercase()) => ";\"",
        _ => return 1,
    };
    body.find(closing).map_or(1, |at| 1 + at + closing.len())
}

/// Returns the complete arguments of `dmctl`, or `None` if `text` is not an incomplete command.
fn complete_command(text: &str, task: &str, source: Option<&str>) -> Option<String> {
    let (word, source) = (shell_word(task), source.map(shell_word));
    let command = text.strip_prefix("dmctl ").unwrap_or(text);
    let source_flag = source.as_ref().map(|source| format!(" -s {source}")).unwrap_or_default();
    let (name, flags) = text.split_at(text.find(" --").unwrap_or(text.len()));
    if let Some(arguments) = command.strip_prefix("binlog-schema update TASK ") {
        return Some(format!("binlog-schema update {word} {arguments}{source_flag}"));
    }
    Some(match command {
        _ if SUBTASK_COMMANDS.contains(&command) => format!("{command} {word}{source_flag}"),
        _ if TASK_COMMANDS.contains(&command) => format!("{command} {word}"),
        _ if COMMANDS_WITH_FLAGS.contains(&name) => format!("{} {word}{flags}", name.strip_prefix("dmctl ")?),
        _ if lacks_task_file(command) => format!("{command} {}", shell_word(&format!("{task}.yaml"))),
        "transfer-source SOURCE WORKER" | "start-relay -s SOURCE" => command.replace("SOURCE", &source?),
        _ => return None,
    })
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
