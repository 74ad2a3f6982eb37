//! `flags.md`: the command lines of the three programs, as clap has them.

use clap::{Arg, ArgAction, Command, CommandFactory};

use crate::page::{About, capitalized, code, compare, table};

const HEAD: &str = "# Flags

`--help` after a program or a command shows the same. A long flag may be written with one dash, as in DM, and its value after a blank or
after `=`. Flags of `dm-master` and `dm-worker` win over the key of the same name in the [configuration file](configuration.md).
";

#[test]
fn flags() {
    let mut text = HEAD.to_owned();
    let programs = [
        dm_master::options::Options::command(),
        dm_worker::runtime::Args::command(),
        dmctl::args::Root::command(),
    ];
    programs.iter().for_each(|program| describe(program, &[], &mut text));
    compare("flags.md", &text);
}

/// A program, or a command of those `above` it, and then its own commands.
fn describe(command: &Command, above: &[&Command], text: &mut String) {
    let line = [above, &[command]].concat();
    let name = line.iter().map(|command| command.get_name()).collect::<Vec<_>>().join(" ");
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let paragraphs = about.split("\n\n").map(|paragraph| About::new(paragraph).meaning);
    *text += &format!(
        "\n{} {name}\n\n{}\n",
        "#".repeat(line.len() + 1),
        paragraphs.collect::<Vec<_>>().join("\n\n")
    );

    let known =
        |arg: &Arg| above.iter().flat_map(|c| c.get_arguments()).any(|other| other.get_id() == arg.get_id());
    let (mut rows, mut idle) = (Vec::new(), Vec::new());
    let (positional, flags): (Vec<&Arg>, Vec<&Arg>) =
        command.get_arguments().filter(|arg| !known(arg)).partition(|arg| arg.is_positional());
    for arg in positional.into_iter().chain(flags) {
        let [spelled, default, meaning] = row(arg);
        match meaning.strip_prefix("No effect: ") {
            Some(why) => idle.push(vec![spelled, capitalized(why)]),
            None if arg.is_hide_set() => {}
            None => rows.push(vec![spelled, default, meaning]),
        }
    }
    let (shown, older): (Vec<&Command>, Vec<&Command>) =
        command.get_subcommands().partition(|command| !command.is_hide_set());
    let older = older.iter().map(|c| (c, c.get_about().map(ToString::to_string).unwrap_or_default()));
    let older = older.filter(|(_, about)| !about.is_empty());
    for (before, head, rows) in [
        ("", &["Argument", "Default", "Meaning"][..], rows),
        ("Accepted for DM's sake, and without effect:\n\n", &["Argument", "Why"], idle),
        (
            "Commands of earlier versions of DM, and what to use in their place:\n\n",
            &["Command", "Now"],
            older
                .map(|(c, about)| vec![code(c.get_name()), capitalized(about.trim_start_matches("DM 1.0: "))])
                .collect(),
        ),
    ] {
        if !rows.is_empty() {
            *text += &format!("\n{before}{}", table(head, rows));
        }
    }
    shown.into_iter().for_each(|command| describe(command, &line, text));
}

/// How it is written, its default and its meaning.
fn row(arg: &Arg) -> [String; 3] {
    let about = About::new(&arg.get_help().map(ToString::to_string).unwrap_or_default());
    let own: Vec<String> =
        arg.get_default_values().iter().map(|v| v.to_string_lossy().into_owned()).collect();
    let own = if arg.is_hide_default_value_set() { String::new() } else { own.join(",") };
    let takes_value = matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
    let default = match (about.default.as_str(), arg.is_required_set()) {
        ("", true) => "required".to_owned(),
        ("", false) if takes_value => code(&own),
        (default, _) => default.to_owned(),
    };
    let values: Vec<String> =
        arg.get_possible_values().iter().filter(|v| !v.is_hide_set()).map(value).collect();
    let switch = values.iter().any(|value| value == "`true`");
    let meaning = match values.is_empty() || !takes_value || switch {
        true => about.meaning,
        false => format!("{} Values: {}.", about.meaning, values.join(", ")),
    };
    [spelled(arg, takes_value), default, meaning]
}

/// `full` or, with a help text, `skip` (it is not executed).
fn value(value: &clap::builder::PossibleValue) -> String {
    match value.get_help() {
        Some(help) => format!("{} ({help})", code(value.get_name())),
        None => code(value.get_name()),
    }
}

/// `-n`, `--name NAME`.
fn spelled(arg: &Arg, takes_value: bool) -> String {
    let names = arg.get_value_names().map(|names| names.iter().map(ToString::to_string).collect::<Vec<_>>());
    let name = names.map_or_else(|| arg.get_id().to_string().to_uppercase(), |names| names.join(" "));
    if arg.is_positional() {
        return code(&name);
    }
    let short = arg.get_short().map(|short| format!("-{short}"));
    let long = arg.get_long().map(|long| format!("--{long}"));
    let mut names: Vec<String> = short.into_iter().chain(long).collect();
    if let Some(last) = names.last_mut().filter(|_| takes_value) {
        *last += &format!(" {name}");
    }
    names.iter().map(|name| code(name)).collect::<Vec<_>>().join(", ")
}
