//! Prints the problems of the pre-check, each once, and the scripts and files that solve them.

use std::collections::BTreeSet;

use dm_proto::{
    CheckState,
    error::{Code, Error, shell_word},
    pb::CheckLine,
};
use serde_json::json;

use super::{
    migration::Migration,
    script::{build_script, missing_grants, restoring_statements},
    server::Side,
};
use crate::{
    name_lists::shorten_name_lists,
    private_cluster::{DataDir, RESTORE_SETTINGS},
    terminal::Tone,
};

/// A longer conversion goes into a file.
const MAX_PRINTED_STATEMENTS: usize = 12;

/// The warning about what the conversion breaks, which is printed below its statements.
const CONVERSION_WARNING: &str = "cutover_conversion";

fn is_blocker(line: &CheckLine) -> bool {
    line.state() == CheckState::Failure
}

impl Migration {
    /// Returns the number of printed blockers, which is 0 only if there is none.
    pub(super) fn report_problems(&mut self, problems: &[CheckLine]) -> usize {
        let blockers = self.print_problems(problems);
        self.report_rejections(problems);
        let to_json = |line: &CheckLine| json!({"name": line.name, "state": line.state, "message": line.message, "advice": line.instruction});
        let checks = problems.iter().filter(|line| line.state() != CheckState::Success);
        self.record("checks", checks.map(to_json).collect());

        let mut grants = json!({});
        let mut scripts = json!({});
        for side in [Side::Source, Side::Target] {
            let script = build_script(problems, side);
            if !script.is_empty() {
                self.console.entry(
                    Tone::Strong,
                    "Script",
                    &format!("Run as an administrator on the {}:", side.name()),
                );
                for line in &script {
                    self.console.command(line);
                }
            }
            if let Err(error) = self.remember_settings(side, &script) {
                self.console.entry(
                    Tone::Warning,
                    "Warning",
                    &format!("the previous settings are not recorded: {}", error.message),
                );
            }
            grants[side.name()] = json!(missing_grants(problems, side));
            scripts[side.name()] = json!(script);
        }

        let conversion =
            Vec::from_iter(problems.iter().flat_map(|line| &line.conversion).map(|sql| format!("{sql};")));
        self.report_conversion(&conversion);
        for line in problems.iter().filter(|line| line.name == CONVERSION_WARNING) {
            self.console.entry(Tone::Warning, "Warning", &line.message);
            self.console.detail(&line.instruction);
        }
        self.record("conversion", json!(conversion));
        self.record("grants", grants);
        self.record("scripts", scripts);
        blockers
    }

    fn print_problems(&self, problems: &[CheckLine]) -> usize {
        let args = &self.plan.args;
        let is_refused = problems.iter().any(is_blocker);
        let has_new_account = problems.iter().any(|line| {
            is_blocker(line)
                && !line.grants.is_empty()
                && ["dump_privilege", "target_privilege"].contains(&line.name.as_str())
        });
        // Nearly every check fails for a new account, and all have the same remedy, so one blocker replaces them.
        let merges_grants = has_new_account
            && !args.switch.verbose
            && problems.iter().filter(|line| !line.grants.is_empty()).count() > 1;
        let checks_again = !args.dry_run && (args.switch.cutover || !self.plan.ends_by_itself());
        let is_postponed = |line: &CheckLine| {
            let has_script = !line.grants.is_empty() || !line.script.is_empty();
            if args.switch.verbose || is_blocker(line) || has_script {
                false
            } else if is_refused {
                line.name == "cutover_settings" || line.state() == CheckState::Success
            } else {
                checks_again && (line.is_consequence || line.name.starts_with("cutover_"))
            }
        };

        let repeats_blocker = |line: &CheckLine| {
            !is_blocker(line)
                && problems.iter().any(|other| is_blocker(other) && other.message == line.message)
        };

        let mut blockers = 0;
        let mut printed = BTreeSet::new();
        for line in problems {
            if is_postponed(line)
                || line.name == CONVERSION_WARNING
                || repeats_blocker(line)
                || (merges_grants && !line.grants.is_empty())
                || !printed.insert(&line.message)
            {
                continue;
            }

            if is_blocker(line) {
                blockers += 1;
            }
            match line.state() {
                CheckState::Failure => self.print_blocker(line),
                CheckState::Success => self.print_message(Tone::Strong, "Note", line),
                _ => self.print_message(Tone::Warning, "Warning", line),
            }
            if line.object.is_empty() && printed.insert(&line.instruction) {
                self.console.detail(&line.instruction);
            }
        }

        if merges_grants {
            self.console.entry(
                Tone::Bad,
                "Blocker",
                "the accounts lack the privileges below; --verbose gives the reasons",
            );
            blockers += 1;
        }

        // A blocker that is not printed must still count.
        if is_refused { blockers.max(1) } else { blockers }
    }

    fn print_blocker(&self, line: &CheckLine) {
        match line.message.split_once('\n') {
            // The user copies the stored rules, so they must stay on one line.
            Some((reason, flags)) if line.code == Code::TransformChanged.number() => {
                self.console.entry(Tone::Bad, "Blocker", reason);
                self.console.command(flags);
            }
            _ => self.print_message(Tone::Bad, "Blocker", line),
        }
    }

    fn print_message(&self, tone: Tone, label: &str, line: &CheckLine) {
        if self.plan.args.switch.verbose {
            self.console.entry(tone, label, &line.message);
        } else {
            self.console.entry(tone, label, &shorten_name_lists(&line.message));
        }
    }

    /// Saves the rejected definitions, and prints one remedy for all rejected objects.
    fn report_rejections(&mut self, problems: &[CheckLine]) {
        let rejected = problems.iter().filter(|line| !line.rejected_sql.is_empty());
        let entries = rejected.map(|line| {
            format!("-- {}\n{}\n", line.message.replace(char::is_control, " "), line.rejected_sql)
        });
        let text = Vec::from_iter(entries).join("\n");
        if !text.is_empty()
            && let Some(path) = self.save_file("rejected.sql", &text)
        {
            self.console.entry(Tone::Strong, "Saved", "the rejected definitions with their errors in:");
            self.console.command(&shell_word(&path));
            self.record("rejectedFile", json!(path));
        }

        let objects = BTreeSet::from_iter(
            problems.iter().map(|line| line.object.as_str()).filter(|name| !name.is_empty()),
        );
        if objects.is_empty() || self.plan.tolerates_objects() {
            return;
        }

        let advice = "Fix each object on the source, or create a substitute of the same name on the target. A view needs its \
                      tables first: `--once --allow objects` copies them. A trigger can be created only after the switch. To \
                      leave the objects behind, add:";
        self.console.entry(Tone::Strong, "Objects", advice);
        self.console
            .command(&format!("--exclude-objects {}", shell_word(&Vec::from_iter(objects).join(","))));
    }

    fn report_conversion(&self, statements: &[String]) {
        if statements.is_empty() {
            return;
        }
        let is_long = statements.len() > MAX_PRINTED_STATEMENTS;
        let file =
            if is_long { self.save_file("convert-to-innodb.sql", &statements.join("\n")) } else { None };

        self.console.entry(
            Tone::Strong,
            "Convert",
            "Only for --reverse. This blocks writes to each table on the source:",
        );
        match file {
            Some(path) => self.console.command(&format!("source {path}")),
            None => {
                for statement in statements {
                    self.console.command(statement);
                }
            }
        }
    }

    /// Records how to undo the settings in a script, for `cutover --finish`. Only this run knows their previous values.
    fn remember_settings(&self, side: Side, script: &[String]) -> Result<(), Error> {
        let facts = if side == Side::Source { &self.plan.source_facts } else { &self.plan.target_facts };
        let statements = restoring_statements(script, facts, side);
        if statements.is_empty() {
            return Ok(());
        }
        let directory = self.lasting_directory()?;
        let lines =
            BTreeSet::from_iter(directory.saved_lines(RESTORE_SETTINGS)?.into_iter().chain(statements));
        directory.save(RESTORE_SETTINGS, &Vec::from_iter(lines).join("\n")).map(drop)
    }

    /// Saves a file for the user, and returns its path. An error must not hide the rest of the report, so it is only
    /// printed, and the result is `None`.
    fn save_file(&self, name: &str, text: &str) -> Option<String> {
        match self.lasting_directory().and_then(|directory| directory.save(name, text)) {
            Ok(path) => Some(path.to_string_lossy().into_owned()),
            Err(error) => {
                self.console.entry(Tone::Warning, "Warning", &error.to_string());
                None
            }
        }
    }

    /// Returns the migration's data directory, even if this run uses a temporary one or a cluster.
    pub(super) fn lasting_directory(&self) -> Result<DataDir, Error> {
        match &self.context.data_dir {
            Some(path) => DataDir::new(path),
            None => DataDir::default_for(&self.plan.identity()),
        }
    }
}
