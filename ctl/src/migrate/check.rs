//! Runs the pre-check, and reports its results in terms of the command's flags.

use super::migration::{Migration, require_success};
use super::plan::{Plan, to_request};
use crate::client::CallOptions;
use crate::failure::Failure;
use crate::terminal::{Tone, pluralise};
use crate::wording::Wording;
use dm_proto::CheckState;
use dm_proto::config::{ObjectGroup, did_you_mean};
use dm_proto::error::Code;
use dm_proto::pb::{CheckLine, InspectTaskRequest, InspectTaskResponse, TableRoute};
use serde_json::json;

/// A longer list would push the warnings off the screen, so it needs `--verbose`.
const MAX_PRINTED_TABLES: usize = 10;

impl Migration {
    /// Runs the pre-check.
    pub(super) async fn inspect(&mut self, is_new: bool) -> Result<InspectTaskResponse, Failure> {
        let switch = &self.plan.args.switch;
        // A resumed task must keep replicating whatever blocks its switch, so the switch is checked only for a new task
        // or in a dry run.
        let checks_switch = (switch.cutover || switch.reverse) && (is_new || self.plan.args.dry_run);
        let request = InspectTaskRequest {
            cutover: checks_switch.then(|| self.plan.switch_options()),
            task: to_request(&self.plan.task_file())?,
            source_files: vec![to_request(&self.plan.source_file())?],
            remove_meta: is_new && self.plan.args.overwrite,
            ..Default::default()
        };

        // The request needs no timeout, because the cluster ends a check that makes no progress.
        let options = CallOptions::default();
        let response =
            self.context.masters.call(request, options, async |mut c, r| c.inspect_task(r).await).await?;
        require_success(response.msg.is_empty(), &response.msg, &[])?;
        Ok(response)
    }

    /// Checks the task and prints the problems. Fails if one of them would stop the copy or spoil its result. `visible`
    /// are the databases that the source's account can see.
    pub(super) async fn check(&mut self, visible: &[String], is_new: bool) -> Result<(), Failure> {
        let response = self.inspect(is_new).await?;
        let mut problems = find_problems(&self.plan, &response, visible, is_new);
        let changed_rules = problems.iter_mut().find(|line| line.code == Code::TransformChanged.number());
        let has_changed_rules = changed_rules.is_some();
        if let Some(line) = changed_rules {
            line.instruction = format!("{} {}", line.instruction, self.start_over_with_other_rules(is_new));
        }
        let blockers = self.report_problems(&problems);
        self.save_scripts(&problems);
        if has_changed_rules && !is_new {
            self.print_data_dir();
        }

        if !self.plan.source_facts.row_binlog && !self.plan.args.copy_only {
            return Err(self.no_binlog_error());
        }
        if blockers > 0 {
            let message = format!("the check has found {}", pluralise(blockers, "blocker"));
            return Err(Code::MigrationStopped.error(message).into());
        }

        self.report_tables(&response);
        Ok(())
    }

    /// The target's tables have the definitions of the stored rules, so emptying them would not suffice.
    fn start_over_with_other_rules(&self, is_new: bool) -> String {
        let reset = "drop the target tables";
        // Without a stored task, the data directory is new or temporary.
        if is_new {
            format!("To start over, {reset} and add --overwrite.")
        } else {
            self.start_over_after(reset)
        }
    }

    fn report_tables(&mut self, response: &InspectTaskResponse) {
        let count = response.tables.len() + response.tables_left_out as usize;
        let mut parts = vec![pluralise(count, "table")];
        let (later, now): (Vec<_>, Vec<_>) = self
            .plan
            .objects()
            .into_iter()
            .partition(|group| matches!(group, ObjectGroup::Triggers | ObjectGroup::Events));
        parts.extend(now.into_iter().map(|group| group.as_str().to_owned()));
        let mut text = parts.join(", ");
        if !later.is_empty() {
            let names: Vec<&str> = later.into_iter().map(ObjectGroup::as_str).collect();
            text += &format!("; {} only at the switch", names.join(" and "));
        }
        self.console.entry(Tone::Good, "Checked", &text);

        if !self.plan.args.dry_run {
            return;
        }

        let qualified_names = |t: &TableRoute| {
            let source = format!("{}.{}", t.schema, t.table);
            let target = format!("{}.{}", t.target_schema, t.target_table);
            (source, target)
        };
        let is_verbose = self.plan.args.switch.verbose;
        let limit = if is_verbose { usize::MAX } else { MAX_PRINTED_TABLES };
        for (source, target) in response.tables.iter().take(limit).map(qualified_names) {
            let text = if source == target { source } else { format!("{source} -> {target}") };
            self.console.detail(&text);
        }
        if let unlisted @ 1.. = count - response.tables.len().min(limit) {
            let hint = if is_verbose { "" } else { " (see --verbose)" };
            self.console.detail(&format!("and {}{hint}", pluralise(unlisted, "more table")));
        }

        let tables = response
            .tables
            .iter()
            .map(qualified_names)
            .map(|(source, target)| json!({"source": source, "target": target}));
        self.record("tables", tables.collect());
        self.report_changes_of_rules(response);
        if let Some(verdict) = response.lines.iter().find(|line| line.name == "transform_latin1") {
            self.console.entry(Tone::Strong, "Latin1", &verdict.message);
            self.record("latin1", json!(verdict.message));
        }
        if let Some(estimate) = response.lines.iter().find(|line| line.name == "estimate") {
            self.console.entry(Tone::Strong, "Estimate", &estimate.message);
            self.record("estimate", json!(estimate.message));
        }
    }

    /// Prints what the rules change. The worker's report is a summary, followed by one line for each table.
    fn report_changes_of_rules(&mut self, response: &InspectTaskResponse) {
        let Some(plan) = response.lines.iter().find(|line| line.name == "transform_plan") else { return };
        let mut lines = plan.message.lines().map(str::trim);
        self.console.entry(Tone::Strong, "Changes", lines.next().unwrap_or_default());

        let tables = Vec::from_iter(lines);
        for table in &tables {
            self.console.detail(table);
        }
        self.record("changes", json!(tables));
    }
}

/// Returns the warnings, followed by the blockers.
fn find_problems(
    plan: &Plan,
    response: &InspectTaskResponse,
    visible: &[String],
    is_new: bool,
) -> Vec<CheckLine> {
    let mut problems = missing_databases(plan, visible);
    let sees_all = problems.is_empty();

    let lacks_grants =
        response.lines.iter().any(|line| line.name == "target_privilege" && !line.grants.is_empty());
    for line in &response.lines {
        let says_what_is_unseen = line.name == "statement_sessions" && !line.message.is_empty();
        if line.state() == CheckState::Success && !line.is_consequence && !says_what_is_unseen {
            continue;
        }

        // If a database is missing, every rule for it is reported as unused, so such warnings are omitted.
        let is_due_to_missing_database = !sees_all
            && line.state() != CheckState::Failure
            && line.grants.is_empty()
            && line.script.is_empty();
        // Queries fail while the target's account lacks privileges, so only the missing privileges are reported.
        let is_due_to_missing_grants =
            lacks_grants && plan.args.ignore_checks.is_empty() && line.code == Code::DatabaseQuery.number();
        // The checklist of the switch reports the same setting as a blocker, so this line would repeat it.
        let is_repeated =
            line.name == "source_locks" && (plan.args.switch.cutover || plan.args.switch.reverse);
        let concerns_no_switch =
            line.name == "application_statements" && plan.ends_by_itself() && !plan.args.switch.cutover;
        if !is_due_to_missing_database && !is_due_to_missing_grants && !is_repeated && !concerns_no_switch {
            problems.push(adapt_line(plan, line.clone(), is_new));
        }
    }

    if response.tables.is_empty() && problems.iter().all(|line| line.state() != CheckState::Failure) {
        problems
            .push(blocker("there is no table to migrate".to_owned(), "Check the source URL and --exclude."));
    }

    problems.sort_by_key(CheckLine::state);
    problems
}

fn missing_databases(plan: &Plan, visible: &[String]) -> Vec<CheckLine> {
    let fold =
        |name: &str| if plan.source_facts.case_sensitive { name.to_owned() } else { name.to_lowercase() };
    let missing =
        plan.source.databases.iter().filter(|name| !visible.iter().any(|other| fold(other) == fold(name)));
    let describe = |name: &String| {
        let suggestion = did_you_mean(name, visible.iter().map(String::as_str));
        blocker(format!("the source has no database `{name}`, or the account cannot see it{suggestion}"), "")
    };
    missing.map(describe).collect()
}

fn blocker(message: String, advice: &str) -> CheckLine {
    CheckLine {
        name: "databases".to_owned(),
        state: CheckState::Failure.into(),
        message,
        instruction: advice.to_owned(),
        ..Default::default()
    }
}

/// Turns a warning into a blocker if the migration could not end with a verified copy of what the user has selected.
/// Replaces advice about the task file by advice about flags.
fn adapt_line(plan: &Plan, mut line: CheckLine, is_new: bool) -> CheckLine {
    let needs_grants = !line.grants.is_empty();
    let is_table_rule =
        line.setting.last().is_some_and(|list| list == "do-tables" || list == "ignore-tables");
    let is_object_problem = line.code == Code::ObjectNotMigrated.number();
    let has_script = needs_grants || !line.script.is_empty();
    let own_advice = if has_script || !line.flag_instruction.is_empty() {
        &line.flag_instruction
    } else {
        &line.instruction
    };

    let (blocks, advice) = match line.name.as_str() {
        name if plan.args.ignore_checks.iter().any(|ignored| ignored == name || ignored == "all") => {
            (false, own_advice.as_str())
        }
        "target_rows" if is_new && !plan.args.overwrite && line.code == 0 => (
            true,
            "Check the target URL, and empty these tables. Or add --overwrite, which replaces their rows that have the \
             key of a source row. For a restored backup, add --from-position or --from-gtid.",
        ),

        "meta_position" if is_new && plan.backup_position().is_some() => (
            false,
            "Check the backup's position. If the source has purged that binlog, raise its retention and restore a newer backup.",
        ),
        "rules" if is_table_rule => (
            is_new,
            "Correct the name in --tables or --exclude. Stored programs belong in --exclude-objects.",
        ),
        "other_objects" if needs_grants && is_object_problem && own_advice.is_empty() => {
            (true, "If these privileges cannot be granted, select fewer --objects.")
        }
        // The copy can proceed without an object, but neither a verification nor a switch can.
        "other_objects" if is_object_problem => {
            let is_rejected = !line.rejected_sql.is_empty() || !line.object.is_empty();
            let will_be_refused = plan.ends_by_itself() || plan.args.switch.reverse;
            let is_needed = plan.args.switch.cutover || (will_be_refused && is_rejected);
            let is_early = is_new || (plan.args.switch.cutover && is_rejected);
            (needs_grants || (is_early && is_needed && !plan.tolerates_objects()), own_advice.as_str())
        }
        "other_objects" if line.code == Code::CheckFailed.number() => (is_new, own_advice.as_str()),
        "target_privilege" => (true, own_advice.as_str()),
        "binlog_format" | "binlog_row_image" => {
            (false, "After the change, all clients of the source must reconnect.")
        }
        _ => (false, own_advice.as_str()),
    };

    if blocks {
        line.state = CheckState::Failure.into();
    }
    CheckLine {
        instruction: Wording::Flags.apply(advice),
        message: Wording::Flags.apply(&line.message),
        ..line
    }
}
