//! Adapts the cluster's advice to a user of `dmctl migrate`, who has flags instead of a task file.

/// Longer phrases come first.
const FLAGS: [(&str, &str); 13] = [
    ("block-allow-list: do-dbs", "database"),
    ("block-allow-list: do-tables", "--tables"),
    ("block-allow-list: ignore-tables", "--exclude"),
    ("`ignore-tables` in the task's block-allow-list", "--exclude"),
    ("`ignore-tables` in the block-allow-list", "--exclude"),
    ("with block-allow-list", "with --exclude"),
    ("`block-allow-list`", "--tables or --exclude"),
    ("block-allow-list", "selection of tables"),
    ("`ignore-checking-items`", "--ignore-checks"),
    ("`do-tables`", "--tables"),
    ("`objects`", "--objects"),
    ("`exclude-objects`", "--exclude-objects"),
    ("`max-history-length`", "--max-history-length"),
];
/// Advice that needs a task file, and its replacement.
const RESTARTS: [(&str, &str); 2] = [
    (", then run `dmctl start-task --remove-meta`", ", then run `dmctl migrate` again with --overwrite"),
    (
        " in the task file, then run `dmctl stop-task` and `dmctl start-task`",
        ", then run `dmctl migrate` again",
    ),
];
/// The first words of the sentences that offer an alternative which only a task file allows.
const ALTERNATIVES: [&str; 2] =
    ["A repair is cheaper than that reload", "If the same server has only started"];
/// These commands fail while no migration is running, on which monitoring relies.
const OBSERVERS: [&str; 3] = ["`dmctl query-status`", "`dmctl doctor`", "`dmctl list-member`"];

/// The means by which the user can follow advice.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Wording {
    #[default]
    TaskFile,
    Flags,
    /// The private cluster also stops with this command.
    FlagsWithoutCluster,
}

impl Wording {
    pub fn apply(self, text: &str) -> String {
        let mut text = text.to_owned();
        if self == Self::TaskFile {
            return text;
        }
        for first_words in ALTERNATIVES {
            remove_sentence(&mut text, first_words);
        }
        for (key, flag) in FLAGS {
            if key.starts_with('`') {
                text = text.replace(&format!("the task's {key}"), flag);
            }
            for at in Vec::from_iter(text.rmatch_indices(key).map(|(at, _)| at)) {
                // A table or a database can have the name of a key.
                if !text[..at].ends_with("`.") && !text[at + key.len()..].starts_with(".`") {
                    text.replace_range(at..at + key.len(), flag);
                }
            }
        }
        for (advice, replacement) in RESTARTS {
            replace_commands(&mut text, advice, replacement);
        }
        if self == Self::FlagsWithoutCluster {
            for command in OBSERVERS {
                replace_commands(&mut text, command, "another run of `dmctl migrate`");
            }
        }
        text
    }
}

fn remove_sentence(text: &mut String, first_words: &str) {
    if let Some((before, sentence)) = text.split_once(first_words) {
        let after = sentence.split_once(". ").map_or("", |(_, after)| after);
        *text = format!("{before}{after}").trim_end().to_owned();
    }
}

/// Replaces each occurrence of `advice`, which ends with a command in backticks. In `text`, the commands may have further
/// arguments.
fn replace_commands(text: &mut String, advice: &str, replacement: &str) {
    let Some((first_command_end, _)) = advice.match_indices('`').nth(1) else { return };
    let (start, remainder) = advice.split_at(first_command_end);
    let backticks = remainder.matches('`').count();
    while let Some((before, rest)) = text.split_once(start)
        && let Some(after) = rest.splitn(backticks + 1, '`').nth(backticks)
    {
        *text = format!("{before}{replacement}{after}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_become_flags_but_names_stay() {
        let text = "Exclude `shop`.`objects` with block-allow-list, or change the task's `objects`. Use `dmctl doctor`.";
        let expected = "Exclude `shop`.`objects` with --exclude, or change --objects. Use another run of `dmctl migrate`.";
        assert_eq!(Wording::FlagsWithoutCluster.apply(text), expected);
        assert_eq!(Wording::TaskFile.apply(text), text);
    }

    #[test]
    fn an_alternative_that_needs_a_task_file_is_omitted() {
        let alternative = "A repair is cheaper than that reload: run `dmctl start-task a.yaml`.";
        assert_eq!(Wording::Flags.apply(&format!("Reload. {alternative}")), "Reload.");
        assert_eq!(Wording::Flags.apply(&format!("Reload. {alternative} Or wait.")), "Reload. Or wait.");
    }

    #[test]
    fn a_restart_needs_no_task_file() {
        let text = "Add `events` to `objects` in the task file, then run `dmctl stop-task a` and `dmctl start-task a.yaml`.";
        assert_eq!(Wording::Flags.apply(text), "Add `events` to --objects, then run `dmctl migrate` again.");
    }
}
