//! Combines the remedies of all problems into one script for each server, and saves it.

use super::migration::Migration;
use super::server::Side;
use crate::private_cluster::DataDir;
use crate::terminal::Tone;
use dm_proto::error::{Error, shell_word};
use dm_proto::pb::{CheckLine, MissingGrant, ServerFacts};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Stands for a password that only the user knows.
const PASSWORD_PLACEHOLDER: &str = "'<password>'";

impl Migration {
    /// Saves the script of each server for its administrator, and prints the paths. A failure is only a warning,
    /// because the scripts have been printed.
    pub(super) fn save_scripts(&mut self, problems: &[CheckLine]) {
        let mut files = json!({});
        let mut paths = Vec::new();
        for side in [Side::Source, Side::Target] {
            let script = build_script(problems, side);
            if script.is_empty() {
                continue;
            }
            // Run unedited, a file would make the placeholder the password. Without that statement, the GRANT that
            // follows could create the account with no password at all.
            if script.iter().any(|line| line.contains(PASSWORD_PLACEHOLDER)) {
                let text =
                    format!("the script for the {} is not saved, because it needs passwords", side.name());
                self.console.entry(Tone::Strong, "Note", &text);
                continue;
            }

            let server = if side == Side::Source { &self.plan.source } else { &self.plan.target };
            let heading = format!("-- Run as an administrator on the {} {}.", side.name(), server.address());
            let text = format!("{heading}\nSET NAMES utf8mb4;\n{}", script.join("\n"));
            match self.lasting_directory().and_then(|directory| save_new(&directory, side.name(), &text)) {
                Ok(path) => {
                    let path = path.to_string_lossy().into_owned();
                    files[side.name()] = json!(path);
                    paths.push(path);
                }
                Err(error) => {
                    let text = format!("the script for the {} is not saved: {error}", side.name());
                    self.console.entry(Tone::Warning, "Warning", &text);
                }
            }
        }

        if !paths.is_empty() {
            self.console.entry(Tone::Strong, "Saved", "each script in:");
        }
        for path in &paths {
            self.console.command(&shell_word(path));
        }
        self.record("scriptFiles", files);
    }
}

/// Saves `text` under the first name that is free, or that already has this text. The directory may be the user's, who
/// may also have edited an earlier script.
fn save_new(directory: &DataDir, stem: &str, text: &str) -> Result<PathBuf, Error> {
    let mut name = format!("{stem}.sql");
    for number in 2_u64.. {
        let path = directory.path().join(&name);
        if path.symlink_metadata().is_err() {
            break;
        }
        if path.is_file() && std::fs::read_to_string(&path).is_ok_and(|saved| saved.trim_end() == text) {
            return Ok(path);
        }
        name = format!("{stem}-{number}.sql");
    }
    directory.save(&name, text)
}

/// Returns the GRANT statements that the task's account lacks on one server.
pub(super) fn missing_grants(problems: &[CheckLine], side: Side) -> Vec<String> {
    merge_grants(of_side(problems.iter().flat_map(|line| &line.grants), side))
}

/// Returns all lines of a server's script. The manual steps come first, because a restart would undo SET GLOBAL.
pub(super) fn build_script(problems: &[CheckLine], side: Side) -> Vec<String> {
    let all =
        problems.iter().flat_map(|line| &line.grants).chain(problems.iter().flat_map(|line| &line.script));
    let (grants, others): (Vec<_>, Vec<_>) = of_side(all, side).partition(|line| line.starts_with("GRANT "));

    let mut lines = Vec::new();
    for line in others {
        let line = if line.starts_with("--") { line.to_owned() } else { format!("{line};") };
        if !lines.contains(&line) {
            lines.push(line);
        }
    }

    lines.sort_by_key(|line| !line.starts_with("--"));
    lines.extend(merge_grants(grants.into_iter()));
    lines
}

/// Returns the statements that give the variables in `script` their present values again.
pub(super) fn restoring_statements(script: &[String], facts: &ServerFacts, side: Side) -> Vec<String> {
    let restore = |(name, value): (&String, &String)| {
        let line = script.iter().find(|line| line.split([' ', ',']).any(|word| word == name))?;
        let is_changed = !value.is_empty() && !line.contains(&format!("{name} = {value}"));
        if !is_changed {
            None
        } else if line.starts_with("--") {
            Some(format!("-- Set {name} = {value} in the configuration of the {}", side.name()))
        } else {
            Some(format!("SET GLOBAL {name} = {value}; -- on the {}", side.name()))
        }
    };
    facts.settings.iter().filter_map(restore).collect()
}

fn of_side<'a>(lines: impl Iterator<Item = &'a MissingGrant>, side: Side) -> impl Iterator<Item = &'a str> {
    lines.filter(move |line| line.on_target == (side == Side::Target)).map(|line| line.statement.as_str())
}

/// The parts of a GRANT statement.
struct Grant<'a> {
    privileges: Vec<&'a str>,
    /// The rest of the statement: ` ON object TO account`.
    scope: &'a str,
}

/// Combines the GRANT statements that have the same object and account.
fn merge_grants<'a>(statements: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut merged: Vec<Grant<'_>> = Vec::new();
    let unquoted = |scope: &str| scope.replace(['`', '\''], "");
    for statement in statements.map(|statement| statement.trim_start_matches("GRANT ")) {
        let (list, scope) = statement.split_at(statement.find(" ON ").unwrap_or(0));
        // The commas of a column list do not separate privileges.
        let mut privileges: Vec<&str> =
            if list.contains('(') { vec![list] } else { list.split(", ").collect() };
        match merged.iter_mut().find(|known| unquoted(known.scope) == unquoted(scope)) {
            Some(known) => {
                privileges.retain(|privilege| !known.privileges.contains(privilege));
                known.privileges.extend(privileges);
            }
            None => merged.push(Grant { privileges, scope }),
        }
    }

    // A server uses only one of the grants on `my_db` and `my\_db`, so each needs the privileges of both.
    let unescaped = |scope: &str| unquoted(scope).replace("\\_", "_");
    let complete = |grant: &Grant<'_>| {
        let mut seen = BTreeSet::new();
        let same = merged.iter().filter(|other| unescaped(other.scope) == unescaped(grant.scope));
        let privileges = same.flat_map(|other| &other.privileges).copied().filter(|name| seen.insert(*name));
        format!("GRANT {}{};", Vec::from_iter(privileges).join(", "), grant.scope)
    };
    merged.iter().map(complete).collect()
}

#[cfg(test)]
mod tests {
    use super::merge_grants;

    #[test]
    fn grants_on_the_same_object_are_merged() {
        let statements = ["GRANT SELECT ON a.* TO u", "GRANT r TO u", "GRANT EVENT, SELECT ON a.* TO u"];
        assert_eq!(
            merge_grants(statements.into_iter()),
            ["GRANT SELECT, EVENT ON a.* TO u;", "GRANT r TO u;"]
        );
    }
}
