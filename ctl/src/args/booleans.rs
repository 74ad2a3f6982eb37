//! `--remove-meta=true`: flags without a value may have one, as Go's flags may.

use std::any::TypeId;

use clap::{ArgAction, Command};

/// The words with such flags as clap takes them: a false one is left out. Everything else stays as it is.
pub fn plain_flags(words: Vec<String>, root: &Command) -> Vec<String> {
    let mut command = root;
    let mut only_names = false;
    let mut plain = Vec::new();
    for word in words {
        only_names |= word == "--";
        let flag = word.split_once('=').filter(|(name, _)| name.starts_with('-') && !only_names);
        let value = flag.and_then(|(name, value)| Some((name, kind(root, command, name)?, truth(value)?)));
        match value {
            Some((name, Kind::Plain, true)) => plain.push(name.to_owned()),
            Some((_, Kind::Plain, false)) => {}
            Some((name, Kind::Valued, value)) => plain.push(format!("{name}={value}")),
            None => {
                command = command.find_subcommand(&word).unwrap_or(command);
                plain.push(word);
            }
        }
    }
    plain
}

#[derive(Clone, Copy)]
enum Kind {
    /// It stands for true, and takes no value.
    Plain,
    /// It takes `true` or `false`.
    Valued,
}

/// `None` for flags that are not about true and false.
fn kind(root: &Command, command: &Command, flag: &str) -> Option<Kind> {
    let arg =
        command.get_arguments().chain(root.get_arguments()).find(|arg| match flag.strip_prefix("--") {
            Some(long) => arg.get_long() == Some(long),
            None => arg.get_short().is_some_and(|short| flag.chars().skip(1).eq([short])),
        })?;
    let is_bool = arg.get_value_parser().type_id() == TypeId::of::<bool>();
    match arg.get_action() {
        ArgAction::SetTrue => Some(Kind::Plain),
        _ if is_bool => Some(Kind::Valued),
        _ => None,
    }
}

/// As Go reads it.
fn truth(value: &str) -> Option<bool> {
    match value {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::Root;
    use clap::CommandFactory;

    #[test]
    fn flags_may_say_true_and_false() {
        let cases = [
            ("start-task a.yaml --remove-meta=true", "start-task a.yaml --remove-meta"),
            ("start-task a.yaml --remove-meta=F -s=a", "start-task a.yaml -s=a"),
            ("start-task a.yaml --remove-meta=maybe", "start-task a.yaml --remove-meta=maybe"),
            ("list-member -w=1 -m=0", "list-member -w"),
            // Here it is the name of a worker.
            ("operate-source create a.yaml -w=1", "operate-source create a.yaml -w=1"),
            ("binlog-schema update --flush=0", "binlog-schema update --flush=false"),
            ("binlog inject t -- --all=true", "binlog inject t -- --all=true"),
            ("validation stop --all-task=true", "validation stop --all-task"),
            ("-V=true", "-V"),
        ];
        let split = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        for (typed, want) in cases {
            assert_eq!(plain_flags(split(typed), &Root::command()), split(want), "{typed}");
        }
    }
}
