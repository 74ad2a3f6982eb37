//! Converts command-line parsing errors to the wording of DM's dmctl.

use crate::args::Root;
use crate::failure::Failure;
use crate::help::{find_command, render_brief_help, render_help, render_usage};
use crate::passwords::mask_password;
use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, Command, CommandFactory};
use dm_proto::config::did_you_mean;

impl Failure {
    /// Converts the `error` that `root` has returned for the arguments `words`.
    pub(crate) fn from_clap(error: &clap::Error, root: Command, words: &[String]) -> Self {
        let masked: Vec<String> = words.iter().map(|word| mask_password(word)).collect();
        if masked == words {
            return convert(error, root, words);
        }

        // clap can quote any fragment of an argument, so the message must come from the masked arguments.
        match root.clone().no_binary_name(true).try_get_matches_from(&masked) {
            Err(error) => convert(&error, root, &masked),
            Ok(_) => {
                Self::message("an argument with a password is invalid: percent-encode its special characters")
            }
        }
    }
}

fn convert(error: &clap::Error, mut root: Command, words: &[String]) -> Failure {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    root.build();
    let flag = context(ContextKind::InvalidArg);
    let name = context(ContextKind::InvalidSubcommand);
    // The words before an unknown command select the usage to print.
    let understood = words.split(|word| !name.is_empty() && *word == name).next().unwrap_or_default();
    let (command, path) = find_command(&root, understood);
    let usage = |reason| Failure::Usage { usage: render_usage(root.clone(), understood), reason };

    match error.kind() {
        ErrorKind::DisplayHelp if !words.iter().any(|word| word == "-h") => {
            Failure::Help(render_help(root.clone(), words))
        }
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            Failure::Help(render_brief_help(root.clone(), words))
        }
        ErrorKind::InvalidSubcommand if path.is_empty() => {
            unknown_command(&root, &name, &context(ContextKind::SuggestedSubcommand))
        }
        ErrorKind::InvalidSubcommand => {
            usage(format!("unknown command \"{name}\"{}", did_you_mean(&name, command_names(command))))
        }
        ErrorKind::UnknownArgument if is_startup_flag(&root, &flag) => {
            Failure::Message(format!("unknown flag: {flag}\nGive this flag when you start dmctl."))
        }
        ErrorKind::UnknownArgument if flag.starts_with("--") => {
            let known = command.get_arguments().filter_map(Arg::get_long);
            // The common dashes would make all flags look similar.
            let suggestion = did_you_mean(flag.trim_start_matches('-'), known).replacen('`', "`--", 1);
            Failure::Message(format!("unknown flag: {flag}{suggestion}"))
        }
        ErrorKind::UnknownArgument if flag.starts_with('-') => {
            Failure::Message(format!("unknown shorthand flag: {flag}"))
        }
        ErrorKind::TooManyValues if flag.starts_with('-') => {
            let value = context(ContextKind::InvalidValue);
            Failure::Message(format!(
                "invalid argument \"{value}\" for \"{flag}\" flag: expected true or false"
            ))
        }
        ErrorKind::MissingSubcommand => usage("a command is missing".to_owned()),
        ErrorKind::MissingRequiredArgument => usage(format!("missing argument: {flag}")),
        // The extra argument is not quoted, because it may be a part of a password with a space.
        ErrorKind::UnknownArgument | ErrorKind::TooManyValues => usage("too many arguments".to_owned()),
        _ => {
            // The first paragraph has the error and the valid values.
            let text = error.render().to_string();
            let lines: Vec<&str> = text.lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
            let suggestion = did_you_mean(
                &context(ContextKind::InvalidValue),
                context(ContextKind::ValidValue).split(", ").filter(|value| !value.is_empty()),
            );
            Failure::Message(format!("{}{suggestion}", lines.join(" ").trim_start_matches("error: ")))
        }
    }
}

/// Returns true if `root` is the interactive mode, and only the command line accepts `flag`.
fn is_startup_flag(root: &Command, flag: &str) -> bool {
    let Some(name) = flag.strip_prefix("--") else { return false };
    root.is_no_binary_name_set() && Root::command().get_arguments().any(|arg| arg.get_long() == Some(name))
}

fn command_names(command: &Command) -> impl Iterator<Item = &str> {
    command.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name)
}

/// Suggests the commands that contain `name`, or else the best of clap's `similar` ones, which come last.
fn unknown_command(root: &Command, name: &str, similar: &str) -> Failure {
    const MAX_SIMILAR: usize = 3;
    let is_meant = |known: &&str| {
        known.split('-').any(|part| part == name) || (*known == "migrate" && name.contains("://"))
    };
    let mut near: Vec<&str> = command_names(root).filter(is_meant).collect();
    if near.is_empty() {
        let is_visible = |name: &&str| command_names(root).any(|known| known == *name);
        near.extend(similar.rsplit(", ").filter(is_visible).take(MAX_SIMILAR));
    }

    let mut text = format!("unknown command \"{name}\" for \"dmctl\"");
    if !near.is_empty() {
        text.push_str(&format!("\n\nDid you mean this?\n\t{}\n", near.join("\n\t")));
    }
    Failure::UnknownCommand(text)
}
