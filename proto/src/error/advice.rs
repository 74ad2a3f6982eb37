//! Commands in a remedy get the name of the task that it is about, so that they can be typed as they stand.

use std::borrow::Cow;

/// A name as it has to be typed in a command: a shell would split some, or take them for something else.
pub fn shell_word(name: &str) -> Cow<'_, str> {
    let plain = |c: char| c.is_alphanumeric() || "-_./:@%+=,".contains(c);
    match !name.is_empty() && name.chars().all(plain) {
        true => Cow::Borrowed(name),
        // Quoting fails only on NUL bytes, which are allowed here.
        false => shlex::Quoter::new().allow_nul(true).quote(name).unwrap_or(Cow::Borrowed(name)),
    }
}

/// Commands that need a task, as a remedy may write them.
const OF_A_TASK: [&str; 11] = [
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

/// `resume-task` becomes `resume-task shop`, and `start-task --remove-meta` gets the task's file, `shop.yaml`.
pub fn with_task(remedy: &str, task: &str) -> String {
    let (word, file) = (shell_word(task), format!("{task}.yaml"));
    let file = shell_word(&file);
    // Every second piece stands between back quotes; without a closing one the last piece is text.
    let pieces: Vec<&str> = remedy.split('`').collect();
    let closed = pieces.len() - usize::from(pieces.len().is_multiple_of(2));
    let complete = |(i, piece): (usize, &&str)| {
        let command = piece.strip_prefix("dmctl ").unwrap_or(piece);
        let quoted = i % 2 == 1 && i < closed;
        match *piece {
            piece if quoted && OF_A_TASK.contains(&command) => format!("{piece} {word}"),
            piece if quoted && lacks_file(command) => format!("{piece} {file}"),
            piece => piece.to_owned(),
        }
    };
    pieces.iter().enumerate().map(complete).collect::<Vec<_>>().join("`")
}

fn lacks_file(command: &str) -> bool {
    let mut words = command.split(' ');
    words.next() == Some("start-task") && words.all(|word| word.starts_with("--"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_typed_so_that_a_shell_leaves_them_alone() {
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
            (
                "Please repair it, then execute `resume-task`.",
                "Please repair it, then execute `resume-task shop`.",
            ),
            (
                "`stop-task`, then `start-task --remove-meta`",
                "`stop-task shop`, then `start-task --remove-meta shop.yaml`",
            ),
            ("Please use `binlog skip`.", "Please use `binlog skip shop`."),
            (
                "Please execute `dmctl pause-task other` first.",
                "Please execute `dmctl pause-task other` first.",
            ),
            (
                "Please set `enable-gtid: false`; a ` alone: resume-task",
                "Please set `enable-gtid: false`; a ` alone: resume-task",
            ),
            ("", ""),
        ];
        for (remedy, complete) in cases {
            assert_eq!(with_task(remedy, "shop"), complete);
        }
    }
}
