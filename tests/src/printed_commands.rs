//! Checks that each command which `dmctl` prints in a test is one that the user could run.

use std::{collections::BTreeSet, process::Stdio};

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::Value as Json;

use crate::bin_dir;

/// The commands that have passed without a data directory. Tests poll, and so see the same advice many times.
static ACCEPTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Fails if `output` advises a command that dmctl rejects, or that cannot reach the migration in `data_dir` now. The
/// commands are not executed, because that would change the test.
pub async fn check_printed_commands(output: &str, data_dir: Option<&str>) -> Result<()> {
    let mut commands = BTreeSet::new();
    collect_commands(&serde_json::from_str(output).unwrap_or_else(|_| output.into()), &mut commands);
    for command in commands {
        if data_dir.is_none() && ACCEPTED.lock().contains(&command) {
            continue;
        }
        let words = shlex::split(&command)
            .with_context(|| format!("`dmctl {command}` has invalid quoting in:\n{output}"))?;
        let mut dmctl = tokio::process::Command::new(bin_dir()?.join("dmctl"));
        dmctl.env_clear().envs(data_dir.map(|path| ("DM_DATA_DIR", path))).stdin(Stdio::null());
        let checked = dmctl.arg("--check-usage").args(words).kill_on_drop(true).output().await?;
        let error = String::from_utf8_lossy(&checked.stderr);
        // The programs of earlier releases cannot check a command.
        ensure!(
            checked.status.success() || error.contains("--check-usage"),
            "`dmctl {command}` fails: {error}in:\n{output}"
        );
        ACCEPTED.lock().insert(command);
    }
    Ok(())
}

fn collect_commands(value: &Json, commands: &mut BTreeSet<String>) {
    match value {
        Json::Array(items) => items.iter().for_each(|item| collect_commands(item, commands)),
        Json::Object(fields) => fields.values().for_each(|field| collect_commands(field, commands)),
        Json::String(text) => commands.extend(text.lines().flat_map(commands_of_line)),
        _ => {}
    }
}

/// Returns the arguments of the commands in backticks, and of one that ends the line after a label or a prompt.
fn commands_of_line(line: &str) -> Vec<String> {
    let mut commands = Vec::new();
    for (at, program) in line.match_indices("dmctl ") {
        let (before, rest) = (&line[..at], &line[at + program.len()..]);
        if before.ends_with('`') {
            // A backtick within quotes belongs to an argument.
            let mut ends = rest.match_indices('`').map(|(end, _)| &rest[..end]);
            commands.extend(ends.find(|command| shlex::split(command).is_some()));
        } else if before.trim() == "$"
            || before.starts_with("To ")
            || (before.len() > 10 && before.trim().is_empty())
        {
            commands.push(rest);
        }
    }
    // Sentences mention these commands by name.
    commands.retain(|command| !["migrate", "cutover", "diff"].contains(command));
    commands.into_iter().map(str::to_owned).collect()
}
