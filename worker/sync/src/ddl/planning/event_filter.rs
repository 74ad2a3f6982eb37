//! Binlog event filters on DDL.
use std::collections::BTreeSet;

use dm_proto::error::Code;
use dm_schema::{
    EventTypes, FilterDecision, SqlMode, TableModel,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::{checkpoint::stored::StoredTable, rules::Rules, transaction::assembler::abbreviate_sql};
use dm_worker_db::failure::Failure;

use crate::ddl::facts::{Facts, RuleError};

/// Returns the target's definition of the table that a filtered statement alters, unless the task tracks a definition
/// from before the statement. One that has `included` the statement would show no change.
pub fn substitute_definition(
    facts: &Facts<'_>,
    parts: &[DdlStatement],
    included: impl Fn(&StoredTable) -> bool,
) -> Result<Option<StoredTable>, RuleError> {
    let rules = &facts.catalog.rules;
    let altered = parts.first().filter(|part| matches!(part.kind, DdlKind::AlterTable | DdlKind::DropIndex));
    let Some(table) = altered.and_then(DdlStatement::subject) else { return Ok(None) };
    if !rules.events.can_filter_table(&table.schema, &table.table)
        || !facts.catalog.get(table).is_none_or(included)
    {
        return Ok(None);
    }
    let Some(target) = rules.target_of(table)? else { return Ok(None) };
    Ok(facts
        .target_create_table(&target, None)?
        .map(|create| StoredTable::from_create(table, create.to_owned())))
}

/// Returns whether the binlog event filters skip a statement, and fails if a filter stops the task.
///
/// `original` is the event's text if the event has only this part. `table` is the changed table's definition
/// before the statement.
pub fn is_skipped_by_filter(
    part: &DdlStatement,
    original: Option<&str>,
    rules: &Rules,
    table: Option<&StoredTable>,
) -> Result<bool, Failure> {
    let Some(subject) = part.subject().filter(|_| !rules.events.is_empty()) else { return Ok(false) };
    let models = match part.kind {
        DdlKind::AlterTable | DdlKind::DropIndex => table.and_then(|t| models_before_and_after(t, part)),
        _ => None,
    };
    let types = EventTypes::for_statement(part, models.as_ref().map(|(b, a)| (b, a)));
    let mut texts = vec![part.canonical()];
    texts.extend(original);
    let mut verdicts: Vec<FilterDecision<'_>> = Vec::new();
    let database = subject.is_schema() && part.kind.is_ddl();
    if database {
        let replaced = part.is_create_or_replace().then_some(DdlKind::DropDatabase);
        let kinds = [Some(part.kind), replaced].into_iter().flatten();
        verdicts.extend(kinds.map(|kind| rules.events.decide_schema(&subject.schema, kind, &texts)));
    }
    let of_table = types.iter().map(Some).chain(types.is_empty().then_some(None));
    for event in of_table.filter(|_| !database) {
        verdicts.push(rules.events.decide(&subject.schema, &subject.table, event, &texts));
    }
    let stop = |name: &str, reason: &str| {
        Err(Failure::new(
            Code::FilterStops,
            format!(
                "event filter `{name}` stops the task: {reason}, origin SQL: [{}]",
                abbreviate_sql(part.canonical())
            ),
        ))
    };
    let skip = verdicts.iter().find_map(|v| match v {
        FilterDecision::Skip(name) => Some(*name),
        _ => None,
    });
    for verdict in &verdicts {
        match verdict {
            FilterDecision::Reject(name) => {
                let names = BTreeSet::from_iter(
                    types.iter().flat_map(|event| rules.events.matching_events(name, event)),
                );
                let events = Vec::from_iter(names.iter().map(|event| format!("event {event} on {subject}")));
                let cause =
                    if events.is_empty() { "this statement".to_owned() } else { events.join(" and ") };
                return stop(name, &format!("its action for {cause} is Error"));
            }
            FilterDecision::Unknown(name) => {
                return stop(
                    name,
                    &format!(
                        "the filter depends on what the statement changes in table {subject}, whose \
                         previous definition is unknown"
                    ),
                );
            }
            _ => {}
        }
    }
    match skip {
        Some(name) if verdicts.contains(&FilterDecision::Keep) => stop(
            name,
            "the filter skips only some clauses of the statement, which cannot be executed separately",
        ),
        skip => Ok(skip.is_some()),
    }
}

/// Returns a table's definition before and after an ALTER statement, or `None` if either cannot be computed.
fn models_before_and_after(table: &StoredTable, part: &DdlStatement) -> Option<(TableModel, TableModel)> {
    let before = table.model().ok()?;
    let mut after = before.clone();
    after.apply_alter(part.canonical(), SqlMode::default()).ok()?;
    Some((before, after))
}
