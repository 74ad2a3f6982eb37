//! Checks that dmctl accepts the commands that error messages recommend.
use std::{
    fs,
    path::{Path, PathBuf},
};

use clap::{CommandFactory, Parser, error::ErrorKind};
use dm_proto::error::with_task;
use dmctl::args::{InteractiveLine, Root};

/// The directories that contain error messages, relative to this crate.
const MESSAGE_DIRS: [&str; 4] = ["../proto/src/error", "../raft-master/src", "../worker", "src"];

#[test]
fn every_command_recommended_by_an_error_parses() {
    let here = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap());
    let commands: Vec<String> =
        Root::command().get_subcommands().map(|command| command.get_name().to_owned()).collect();
    let mut files = Vec::new();
    MESSAGE_DIRS.iter().for_each(|dir| collect_rust_files(&here.join(dir), &mut files));
    let (mut tried, mut wrong) = (0, Vec::new());
    for file in files {
        for command in quoted_commands(&fs::read_to_string(&file).unwrap(), &commands) {
            tried += 1;
            let complete = with_task(&format!("`{command}`"), "t1");
            let words = shlex::split(complete.trim_matches('`').trim_start_matches("dmctl "));
            let Some(words) = words else {
                wrong.push(format!("{}: {complete}: invalid quoting", file.display()));
                continue;
            };
            if let Err(error) = InteractiveLine::try_parse_from(&words)
                && error.kind() != ErrorKind::DisplayHelp
            {
                let reason = error.to_string().lines().next().unwrap_or_default().to_owned();
                wrong.push(format!("{}: {complete}: {reason}", file.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {tried}:\n{}", wrong.len(), wrong.join("\n"));
    assert!(tried > 60, "only {tried} were found: the texts have moved");
}

fn collect_rust_files(dir: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("tests") {
            collect_rust_files(&path, files);
        } else if path.extension().is_some_and(|e| e == "rs") && !path.ends_with("advice.rs") {
            files.push(path);
        }
    }
}

/// Returns the dmctl commands that `code` quotes in backticks outside comments, with their placeholders
/// filled.
fn quoted_commands(code: &str, commands: &[String]) -> Vec<String> {
    let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let text = lines.map(|line| line.strip_suffix('\\').unwrap_or(line)).collect::<String>();
    let mut found = Vec::new();
    for (at, _) in text.match_indices('`') {
        let Some((command, _)) = text[at + 1..].split_once('`') else { continue };
        let plain = command.strip_prefix("dmctl ").unwrap_or(command);
        let name = plain.split(' ').next().unwrap_or_default();
        // `config` and `binlog` alone are ordinary words, and `man` refers to the system's command.
        let is_command = name.contains('-') || (plain.contains(' ') && name != "man");
        if commands.iter().any(|c| c == name) && is_command {
            found.push(fill_placeholders(command));
        }
    }
    found
}

/// Replaces each format placeholder, as in `stop-task {task}`, by a sample name.
fn fill_placeholders(command: &str) -> String {
    let mut parts = command.split('{');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text.push_str(if text.ends_with("--tables ") { "db.x1" } else { "x1" });
        text.push_str(part.split_once('}').map_or(part, |(_, rest)| rest));
    }
    text.replace("\\\"", "\"")
}
