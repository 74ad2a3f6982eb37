//! Finds the rows and columns that a task leaves on the source. A switch closes whole tables, and so closes these too.
use dm_proto::{cutover::Risk, pb::StopWrites};
use dm_schema::{FilterDecision, TableName, quote_identifier};
use dm_worker_db::problem::Problem;

use super::{
    result::{Checklist, unless_allowed},
    survey::Survey,
};
use crate::{
    names::format_list,
    topology::{Channel, Topology},
};

const NAME: &str = "accounts";

/// Adds a line for each source that keeps data which the target lacks.
pub(super) fn describe_left_behind(topology: &Topology, Checklist { checks, surveys, .. }: &mut Checklist) {
    let options = &topology.options;
    if options.back {
        return;
    }

    for channel in &topology.forward {
        let Some(source) = surveys.get(&channel.key) else { continue };
        let by_rules = omitted_by_rules(channel);
        let by_filters = filtered_tables(channel, source);
        if by_rules.is_empty() && by_filters.is_empty() {
            continue;
        }

        let needs_consent = !by_rules.is_empty() && options.stop_writes().is_enforced();
        let omitted = format_list(by_rules.into_iter().chain(by_filters));
        let line = describe_closing(options.stop_writes(), source, &omitted).shown_before_switch();
        checks.push(if needs_consent { unless_allowed(options, Risk::PartialCopy, line) } else { line });
    }
}

fn describe_closing(stop_writes: StopWrites, source: &Survey, omitted: &str) -> Problem {
    const KEEP_OPEN: &str = "To keep the source open for them, pause all writes yourself during the \
        switch, and add `--stop-writes manual`.";
    let (effect, advice) = match stop_writes {
        StopWrites::Accounts => ("locks out all tenants, also those whose data stays", KEEP_OPEN),
        StopWrites::Databases => ("stops the writes of all tenants, also those whose data stays", KEEP_OPEN),
        StopWrites::Hook | StopWrites::Manual => (
            "locks no account, but is undone if a migrated table is written before the target opens",
            "Pause all writes to these tables during the switch. Afterwards, only the clients that need this data may \
             use the source.",
        ),
    };
    let message = format!("the task leaves data on {}: {omitted}. The switch {effect}", source.server);
    Problem::warning(NAME, message, advice)
}

/// Describes the rows and columns that the task's `transform` leaves behind.
pub(super) fn omitted_by_rules(channel: &Channel) -> Vec<String> {
    let mut omitted = Vec::new();
    for entry in &channel.subtask.transform.tables {
        let table = TableName::new(&entry.schema, &entry.table);
        if !channel.rules.migrates(&table) {
            continue;
        }
        if entry.condition.is_some() {
            omitted.push(format!("rows of {table}"));
        }
        for column in &entry.excluded_columns {
            omitted.push(format!("column {table}.{}", quote_identifier(column)));
        }
    }
    omitted
}

/// Describes the tables of which a filter or the dump's `where` skips rows. A filter of UPDATE or DELETE leaves none
/// behind.
fn filtered_tables(Channel { subtask, rules, .. }: &Channel, source: &Survey) -> Vec<String> {
    if rules.where_condition().is_some() {
        return vec!["the rows that do not match `where`".to_owned()];
    }

    let skips_inserts = |table: &&TableName| {
        let [insert, ..] = rules.dml_verdicts(table);
        let is_insert_filter = |name: &str| {
            subtask.expressions.iter().any(|filter| filter.name == name && filter.insert.is_some())
        };
        matches!(insert, FilterDecision::Skip(_))
            || rules.expressions.filter_names(table).any(is_insert_filter)
    };
    source.tables.iter().filter(skips_inserts).map(|table| format!("rows of {table}")).collect()
}
