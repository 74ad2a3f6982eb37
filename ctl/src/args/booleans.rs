//! Accepts Go's syntax for boolean flags, such as `--remove-meta=true`.

use std::any::TypeId;

use clap::{ArgAction, Command};

/// Rewrites `--flag=BOOL` arguments into the form that clap accepts. A switch that is set to false is
/// removed.
pub fn normalise_bool_flags(words: Vec<String>, root: &Command) -> Vec<String> {
    let mut command = root;
    let mut after_separator = false;
    let mut normalised = Vec::new();
    for word in words {
        after_separator |= word == "--";
        let bool_flag = if after_separator { None } else { parse_bool_flag(root, command, &word) };
        match bool_flag {
            Some((name, BoolFlagKind::Switch, true)) => normalised.push(name.to_owned()),
            Some((_, BoolFlagKind::Switch, false)) => {}
            Some((name, BoolFlagKind::TakesValue, value)) => normalised.push(format!("{name}={value}")),
            None => {
                command = command.find_subcommand(&word).unwrap_or(command);
                normalised.push(word);
            }
        }
    }
    normalised
}

#[derive(Clone, Copy)]
enum BoolFlagKind {
    /// The flag takes no value; its presence means true.
    Switch,
    /// The flag takes `true` or `false`.
    TakesValue,
}

/// Returns the name, the kind and the value of `word` if it has the form `--flag=BOOL` for a boolean flag.
fn parse_bool_flag<'a>(
    root: &Command,
    command: &Command,
    word: &'a str,
) -> Option<(&'a str, BoolFlagKind, bool)> {
    let (name, value) = word.split_once('=')?;
    if !name.starts_with('-') {
        return None;
    }
    Some((name, bool_flag_kind(root, command, name)?, parse_go_bool(value)?))
}

/// Returns how `flag` of `command` or `root` takes its value, or `None` if it is not a boolean flag.
fn bool_flag_kind(root: &Command, command: &Command, flag: &str) -> Option<BoolFlagKind> {
    let arg =
        command.get_arguments().chain(root.get_arguments()).find(|arg| match flag.strip_prefix("--") {
            Some(long) => arg.get_long() == Some(long),
            None => arg.get_short().is_some_and(|short| flag.chars().skip(1).eq([short])),
        })?;
    let is_bool = arg.get_value_parser().type_id() == TypeId::of::<bool>();
    match arg.get_action() {
        ArgAction::SetTrue => Some(BoolFlagKind::Switch),
        _ if is_bool => Some(BoolFlagKind::TakesValue),
        _ => None,
    }
}

/// Parses a boolean like Go's `strconv.ParseBool`.
fn parse_go_bool(value: &str) -> Option<bool> {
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
    fn boolean_flags_accept_explicit_values() {
        let cases = [
            ("start-task a.yaml --remove-meta=true", "start-task a.yaml --remove-meta"),
            ("start-task a.yaml --remove-meta=F -s=a", "start-task a.yaml -s=a"),
            ("start-task a.yaml --remove-meta=maybe", "start-task a.yaml --remove-meta=maybe"),
            ("list-member -w=1 -m=0", "list-member -w"),
            // For this command, `-w` takes the name of a worker.
            ("operate-source create a.yaml -w=1", "operate-source create a.yaml -w=1"),
            ("binlog-schema update --flush=0", "binlog-schema update --flush=false"),
            ("binlog inject t -- --all=true", "binlog inject t -- --all=true"),
            ("validation stop --all-task=true", "validation stop --all-task"),
            ("-V=true", "-V"),
        ];
        let split = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        for (typed, want) in cases {
            assert_eq!(normalise_bool_flags(split(typed), &Root::command()), split(want), "{typed}");
        }
    }
}
