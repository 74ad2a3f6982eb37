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
type Tables<'a> = [(&'a TableName, &'a str)];

/// The ledger's part of a subtask's report.
#[derive(Debug, Clone, Default)]
pub struct Summary {
    /// `None` until the records are loaded and the tables are listed.
    pub verification: Option<Verification>,
    pub findings: Vec<Error>,
}

impl Summary {
    pub fn new(ledger: &Ledger, task: &str) -> Self {
        let Some(tables) = ledger.loaded_epoch.and(ledger.tables.as_ref()) else { return Self::default() };
        let (mut different, mut outdated, mut never, mut times) = (vec![], vec![], vec![], vec![]);
        // The list of tables lags behind DDL.
        let healing =
            Vec::from_iter(ledger.healing_tables().map(|(table, found)| (table, found.reason.as_str())));
        for table in tables.iter().filter(|table| !ledger.is_healing(table)) {
            match ledger.state_of(table) {
                TableState::Different => {
                    different.push((table, ledger.suspicion(table).map_or("", |found| &found.reason)))
                }
                TableState::Outdated(reason) => outdated.push((table, reason)),
                TableState::NeverVerified => never.push((table, "")),
                TableState::VerifiedAt(at) => times.push(at),
            }
        }
        let groups = [
            ("different", &different),
            ("outdated", &healing),
            ("outdated", &outdated),
            ("never-verified", &never),
        ];
        let listed = groups.into_iter().flat_map(|(state, tables)| {
            tables.iter().map(move |&(table, reason)| UnverifiedTable {
                table: unquoted(table),
                state: state.to_owned(),
                reason: reason.to_owned(),
            })
        });
        let verification = Verification {
            verified: times.len() as u64,
            never_verified: never.len() as u64,
            outdated: (outdated.len() + healing.len()) as u64,
            healing: healing.len() as u64,
            different: different.len() as u64,
            with_equal_rows: different.iter().filter(|(table, _)| ledger.has_equal_rows(table)).count()
                as u64,
            tables: listed.take(MAX_REPORTED_TABLES).collect(),
            oldest_verified_at_ms: times.into_iter().min().unwrap_or(0),
        };
        Self { verification: Some(verification), findings: findings(ledger, task, &different, &outdated) }
    }
}

fn findings(ledger: &Ledger, task: &str, different: &Tables<'_>, outdated: &Tables<'_>) -> Vec<Error> {
    let mut findings = Vec::new();
    if !different.is_empty() {
        let message = format!("the last diff found differences in {}", describe(different));
        let command = diff_command(task, different);
        let advice = match different.iter().filter(|(table, _)| ledger.has_equal_rows(table)).count() {
            count if count == different.len() => {
                format!(
                    "The rows are equal. Run `{command}` to see how the definitions differ, and alter the target's."
                )
            }
            _ => format!(
                "Run `{command} --repair` to make the rows equal. If a table's definition differs, alter the table on \
                 the target first."
            ),
        };
        findings.push(Code::TablesDiffer.error(message).with_workaround(advice));
    }
    if !outdated.is_empty() {
        let message = format!("the target may differ from the source in {}", describe(outdated));
        let command = diff_command(task, outdated);
        findings.push(Code::VerificationNeeded.error(message).with_workaround(format!(
            "Run `{command}` to compare the rows, or `{command} --repair` to also make them equal."
        )));
    }
    findings
}

fn unquoted(table: &TableName) -> String {
    format!("{}.{}", table.schema, table.table)
}

/// Names the first tables with their reasons, and counts the others.
fn describe(tables: &Tables<'_>) -> String {
    let named = tables.iter().take(MAX_TABLES_IN_MESSAGE).map(|&(table, reason)| match reason {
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
