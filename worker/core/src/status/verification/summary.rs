//! Turns the ledger into the counts and findings of a report.
use dm_proto::{
    error::{Code, Error, shell_word},
    pb::{UnverifiedTable, Verification},
};
use dm_schema::TableName;
use dm_table_state::{Ledger, TableState};

const MAX_REPORTED_TABLES: usize = 50;
const MAX_TABLES_IN_MESSAGE: usize = 3;
/// With more tables, the advised command compares the entire task.
const MAX_TABLES_IN_COMMAND: usize = 20;

/// Tables, each with the reason for its state.
type Tables<'a> = [(&'a TableName, String)];

/// The ledger's part of a subtask's report.
#[derive(Debug, Clone, Default)]
pub(crate) struct Summary {
    /// `None` until the records are loaded and the tables are listed.
    pub verification: Option<Verification>,
    pub findings: Vec<Error>,
    /// The measured duration of a pass of the background verification.
    pub pass_seconds: u64,
}

impl Summary {
    pub(crate) fn new(ledger: &Ledger, task: &str) -> Self {
        if ledger.loaded_epoch.is_none() {
            return Self::default();
        }
        let Some(tables) = &ledger.tables else { return Self::default() };

        let mut different = Vec::new();
        let mut outdated = Vec::new();
        let mut never = Vec::new();
        let mut times = Vec::new();
        // The list of tables lags behind DDL, so the tables that are being healed are taken from the ledger's records.
        let healing =
            Vec::from_iter(ledger.healing_tables().map(|(table, found)| (table, found.reason.clone())));
        for table in tables.iter().filter(|table| !ledger.is_healing(table)) {
            match ledger.state_of(table) {
                TableState::Different => different.push((table, describe_difference(ledger, table))),
                TableState::Outdated(reason) => outdated.push((table, reason.to_owned())),
                TableState::NeverVerified => never.push((table, String::new())),
                TableState::VerifiedAt(at) => times.push(at),
            }
        }

        let mut uncompared = Vec::new();
        let mut equal_times = Vec::new();
        for table in tables {
            match ledger.uncompared_reason(table) {
                Some(reason) => uncompared.push((table, reason.to_owned())),
                None => equal_times.push(ledger.last_equal_at_ms(table).unwrap_or(0)),
            }
        }

        let is_background = |table: &TableName| ledger.background_difference(table).is_some();
        let verification = Verification {
            verified: times.len() as u64,
            never_verified: never.len() as u64,
            outdated: (outdated.len() + healing.len()) as u64,
            healing: healing.len() as u64,
            different: different.len() as u64,
            with_equal_rows: count(&different, |table| ledger.has_equal_rows(table)),
            found_in_background: count(&different, is_background),
            with_equal_rows_in_background: count(&different, |table| {
                ledger.has_equal_rows(table) && is_background(table)
            }),
            with_changed_rules: count(&outdated, |table| ledger.has_changed_rules(table)),
            with_skipped_statements: count(&outdated, |table| ledger.may_lack_statements(table)),
            acknowledged: tables.iter().filter(|table| ledger.is_acknowledged(table)).count() as u64,
            tables: list(&[
                ("different", &different),
                ("outdated", &healing),
                ("outdated", &outdated),
                ("never-verified", &never),
            ]),
            not_compared: uncompared.len() as u64,
            not_compared_tables: list(&[("not-compared", &uncompared)]),
            oldest_verified_at_ms: times.into_iter().min().unwrap_or(0),
            all_equal_at_ms: equal_times.into_iter().min().unwrap_or(0),
            background: None,
        };

        let passes = ledger.passes();
        Self {
            verification: Some(verification),
            findings: findings(ledger, task, &different, &outdated),
            pass_seconds: passes.last_duration_ms.max(passes.elapsed_ms).div_ceil(1000),
        }
    }
}

fn count(tables: &Tables<'_>, is_counted: impl Fn(&TableName) -> bool) -> u64 {
    tables.iter().filter(|(table, _)| is_counted(table)).count() as u64
}

/// Lists the first tables of the groups, each of which has the name of a state.
fn list(groups: &[(&str, &Tables<'_>)]) -> Vec<UnverifiedTable> {
    let listed = groups.iter().flat_map(|(state, tables)| {
        tables.iter().map(|(table, reason)| UnverifiedTable {
            table: unquoted(table),
            state: (*state).to_owned(),
            reason: reason.clone(),
        })
    });
    listed.take(MAX_REPORTED_TABLES).collect()
}

/// Describes a difference that `dmctl diff --status` does not show.
pub(crate) fn describe_difference(ledger: &Ledger, table: &TableName) -> String {
    match (ledger.suspicion(table), ledger.background_difference(table)) {
        (Some(abandoned), _) => abandoned.reason.clone(),
        (None, Some(difference)) => difference.to_string(),
        (None, None) => String::new(),
    }
}

fn findings(ledger: &Ledger, task: &str, different: &Tables<'_>, outdated: &Tables<'_>) -> Vec<Error> {
    let mut findings = Vec::new();
    if !different.is_empty() {
        let is_background = different.iter().all(|(table, _)| ledger.background_difference(table).is_some());
        let finder = if is_background { "the background verification" } else { "the last diff" };
        let message = format!("{finder} found differences in {}", describe(different));
        let command = diff_command(task, different);
        let remedy = if different.iter().all(|(table, _)| ledger.has_equal_rows(table)) {
            format!(
                "The rows are equal. Run `{command}` to see how the definitions differ, and alter the target's."
            )
        } else {
            format!(
                "Run `{command} --repair` to make the rows equal. If a table's definition differs, alter the table on \
                 the target first."
            )
        };
        let advice = format!("{remedy} If you want the difference, add --acknowledge instead.");
        findings.push(Code::TablesDiffer.error(message).with_workaround(advice));
    }

    if !outdated.is_empty() {
        let message = format!("the target may differ from the source in {}", describe(outdated));
        let command = diff_command(task, outdated);
        findings.push(Code::VerificationNeeded.error(message).with_workaround(format!(
            "Run `{command}` to compare the rows, or `{command} --repair` to also make them equal."
        )));
    }

    let rebuilt = Vec::from_iter(ledger.uncounted_rebuilds());
    if let Some(first) = rebuilt.first() {
        let others =
            if rebuilt.len() > 1 { format!(" and {} more", rebuilt.len() - 1) } else { String::new() };
        let message = format!("healing has emptied table {first}{others} without a count of its rows");
        let code = Code::UncountedRebuild;
        findings.push(
            code.error(message).with_workaround(dm_proto::error::with_task(code.entry().workaround, task)),
        );
    }
    findings
}

fn unquoted(table: &TableName) -> String {
    format!("{}.{}", table.schema, table.table)
}

/// Names the first tables with their reasons, and counts the others.
fn describe(tables: &Tables<'_>) -> String {
    let named = tables.iter().take(MAX_TABLES_IN_MESSAGE).map(|(table, reason)| match reason.as_str() {
        "" => table.quoted(),
        reason => format!("{table} ({reason})"),
    });
    let named = named.collect::<Vec<_>>().join(", ");
    match tables.len().saturating_sub(MAX_TABLES_IN_MESSAGE) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns the command that compares `tables`, or the entire task if `--tables` cannot name them.
fn diff_command(task: &str, tables: &Tables<'_>) -> String {
    let is_plain = |name: &str| {
        !name.starts_with(['-', ' ']) && !name.contains(|c: char| c.is_control() || ",.`*".contains(c))
    };

    let command = format!("dmctl diff {}", shell_word(task));
    if tables.len() > MAX_TABLES_IN_COMMAND
        || !tables.iter().all(|(t, _)| is_plain(&t.schema) && is_plain(&t.table))
    {
        return command;
    }

    let names: Vec<String> = tables.iter().map(|(table, _)| unquoted(table)).collect();
    format!("{command} --tables {}", shell_word(&names.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_command_names_only_tables_that_the_flag_can_express() {
        for (name, command) in [("a b", "`dmctl diff t --tables 'd.a b'`"), ("a,b", "`dmctl diff t`")] {
            let mut ledger = Ledger::default();
            ledger.restore(1, None, [].into());
            ledger.tables = Some([name, "other"].map(|name| TableName::new("d", name)).into());
            ledger.add_risk(&TableName::new("d", name), "missed");
            let findings = Summary::new(&ledger, "t").findings;
            assert!(findings.len() == 1 && findings[0].workaround.contains(command), "{findings:?}");
        }
    }
}
