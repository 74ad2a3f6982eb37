//! Binlog event filters on DDL.
use std::collections::BTreeSet;

use dm_proto::error::Code;
use dm_schema::{
    EventTypes, FilterDecision, SqlMode, TableModel,
    ddl::{DdlKind, DdlStatement},
};
use dm_worker_core::{
    checkpoint::StoredTable,
    rules::Rules,
    transaction::{Statement, abbreviate_sql},
};
use dm_worker_db::failure::Failure;

use crate::ddl::facts::{Facts, RuleError};

/// Returns the target's definition of the table that a statement alters, for the event filters to use as the definition
/// before the statement. Returns `None` if no filter applies to the table, or if the task tracks such a definition. A
/// tracked definition that has already `included` the statement does not count, because it would show no change.
/// The definition of a table that a rule has changed cannot serve either.
pub(crate) fn substitute_definition(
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
    let Some(on_target) = facts.target_create_table(&target, None)? else { return Ok(None) };
    let create = rules.definition_from_target(table, on_target)?;
    Ok(create.map(|create| StoredTable::from_create(table, create)))
}

/// Returns the text of an event as the source has logged it, if the event has only one part.
pub(crate) fn text_of_single_part(statement: &Statement) -> Option<&str> {
    if statement.statements.len() == 1 { Some(&statement.sql) } else { None }
}

/// Returns whether the binlog event filters skip a statement, and fails if a filter stops the task.
///
/// `original` is the event's text if the event has only this part. `table` is the changed table's definition
/// before the statement.
pub(crate) fn is_skipped_by_filter(
    part: &DdlStatement,
    original: Option<&str>,
    rules: &Rules,
    table: Option<&StoredTable>,
) -> Result<bool, Failure> {
    let Some(subject) = part.subject() else { return Ok(false) };
    if rules.events.is_empty() {
        return Ok(false);
    }

    let models = match part.kind {
        DdlKind::AlterTable | DdlKind::DropIndex => table.and_then(|t| models_before_and_after(t, part)),
        _ => None,
    };
    let types = EventTypes::for_statement(part, models.as_ref().map(|(before, after)| (before, after)));
    let mut texts = vec![part.canonical()];
    texts.extend(original);

    // The filters decide each kind of change that the statement makes.
    let mut verdicts: Vec<FilterDecision<'_>> = Vec::new();
    if subject.is_schema() && part.kind.is_ddl() {
        verdicts.push(rules.events.decide_schema(&subject.schema, part.kind, &texts));
        if part.is_create_or_replace() {
            verdicts.push(rules.events.decide_schema(&subject.schema, DdlKind::DropDatabase, &texts));
        }
    } else {
        for event in types.iter() {
            verdicts.push(rules.events.decide(&subject.schema, &subject.table, Some(event), &texts));
        }
        if types.is_empty() {
            verdicts.push(rules.events.decide(&subject.schema, &subject.table, None, &texts));
        }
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

    let skip = verdicts.iter().find_map(|verdict| match verdict {
        FilterDecision::Skip(name) => Some(*name),
        _ => None,
    });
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
