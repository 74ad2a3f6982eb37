//! Skips the DDL whose result the target already has. Users often add a column or a table on the target
//! before the source.
use dm_proto::error::{Code, Scope};
use dm_schema::{
    RemainingDdl, SqlMode, TableDefaults, TableModel, TableName,
    alter_table::{AlterTable, Dropped, Operation},
    ddl::{DdlKind, DdlStatement, SequenceUse, parse},
    describe_table_mismatch, remaining_ddl, resolve_numbered_foreign_keys,
};
use dm_target::{DdlObject, DdlStep, strip_auto_increment};
use dm_worker_core::checkpoint::{PendingDdl, StoredTable};
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{Plan, PlanNote, step_table},
    session::source::SessionVariable,
};

/// A table that exists on the target.
struct ExistingTable {
    /// The parsed definition. If parsing has failed, the statement runs unchanged and the target reports any
    /// conflict.
    model: Option<TableModel>,
    create: String,
}

/// Removes the steps and clauses whose result the target already has. Rejects the statement if the target has
/// a different object of the same name.
pub(crate) fn remove_applied_steps(facts: &Facts<'_>, plan: &mut Plan) -> Result<(), RuleError> {
    let mut remaining_steps = Vec::with_capacity(plan.steps.len());
    // The target does not show the changes of earlier steps yet, so their tables cannot be compared.
    let mut changed: Vec<TableName> = Vec::new();
    for mut step in std::mem::take(&mut plan.steps) {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        let name = |o: &DdlObject| o.table.as_ref().map(|table| TableName::new(&o.schema, table));
        let names: Vec<TableName> = step.objects.iter().filter_map(name).collect();
        let is_comparable = !names.is_empty() && !names.iter().any(|name| changed.contains(name));
        let remaining = match parse(&sql, SqlMode::default(), "").as_deref() {
            Ok([part]) if is_comparable => remaining_work(facts, part, &step, &plan.pending)?,
            _ => RemainingDdl::All,
        };

        match remaining {
            RemainingDdl::All => {}
            RemainingDdl::Nothing => {
                let text = "skipping DDL: the target already has its result";
                plan.notes.push(PlanNote::info(&sql, text));
                continue;
            }
            RemainingDdl::Partial(rest) => {
                let text = format!(
                    "the target already has part of the statement's result; executing the rest: [{rest}]"
                );
                plan.notes.push(PlanNote::warning(&sql, text));
                step.sql = rest.into_bytes();
            }
        }
        changed.extend(names);
        remaining_steps.push(step);
    }
    plan.steps = remaining_steps;
    Ok(())
}

/// Returns how much of a routed statement still has to be executed on the target.
fn remaining_work(
    facts: &Facts<'_>,
    part: &DdlStatement,
    step: &DdlStep,
    pending: &PendingDdl,
) -> Result<RemainingDdl, RuleError> {
    let Some(subject) = part.subject().filter(|s| !s.is_schema()) else { return Ok(RemainingDdl::All) };
    // A sequence is not compared, and the shard coordinator has already compared a merged table with the target.
    if part.sequences == SequenceUse::Subject || facts.catalog.is_merged(subject) {
        return Ok(RemainingDdl::All);
    }

    let zone = SessionVariable::TimeZone.find_statement(&step.session);
    let existing = existing_table(facts, subject, zone)?;
    let nothing_if = |done: bool| if done { RemainingDdl::Nothing } else { RemainingDdl::All };

    // A plain rename is already applied if the target has the new name and lacks the old one.
    if let Some(new) = &part.new_name {
        if !new.is_only_change || part.if_exists || existing.is_some() {
            return Ok(RemainingDdl::All);
        }
        let Some(renamed) = existing_table(facts, &new.name, zone)? else {
            return Ok(RemainingDdl::All);
        };
        return Ok(nothing_if(is_already_renamed(facts, &new.name, &renamed, pending)?));
    }
    if part.kind == DdlKind::DropTable && existing.is_none() {
        return Ok(nothing_if(!part.if_exists));
    }

    let Some(ExistingTable { model: Some(model), create }) = existing else { return Ok(RemainingDdl::All) };

    if matches!(part.kind, DdlKind::CreateTable | DdlKind::CreateTableLike) {
        check_case_collision(facts, subject, &create)?;
    }
    match part.kind {
        DdlKind::CreateTable | DdlKind::CreateTableLike
            if !part.if_not_exists && !part.is_create_or_replace() =>
        {
            let Some(expected) = created_table(facts, part, step, zone)? else {
                return Ok(RemainingDdl::All);
            };
            match describe_table_mismatch(&expected, &model) {
                None => Ok(RemainingDdl::Nothing),
                Some(reason) => Err(definition_conflict(subject, &reason, part.canonical(), &create).into()),
            }
        }
        DdlKind::AlterTable | DdlKind::CreateIndex | DdlKind::DropIndex => {
            let (before, after) = source_definitions(facts, subject, pending);
            remaining_ddl(part.canonical(), &model, &create, before.as_ref(), after.as_ref()).map_err(
                |conflict| {
                    let reason = "a different column, index or constraint has the same name";
                    definition_conflict(subject, reason, &conflict.expected, &conflict.actual).into()
                },
            )
        }
        _ => Ok(RemainingDdl::All),
    }
}

/// Fails if a case-insensitive target resolves the name of a new table to another table of the task. `create`
/// is the target's `SHOW CREATE TABLE` for the new name.
fn check_case_collision(facts: &Facts<'_>, new: &TableName, create: &str) -> Result<(), Failure> {
    let Some(TableModel { name: resolved_name, .. }) = parse_table(create, &new.schema) else {
        return Ok(());
    };
    if resolved_name == *new {
        return Ok(());
    }

    let rules = &facts.catalog.rules;
    let is_routed_here =
        |name: &&TableName| matches!(rules.target_of(name), Ok(Some(to)) if to == resolved_name);
    let Some(other) = facts.catalog.names().find(is_routed_here) else { return Ok(()) };

    let message = format!(
        "cannot create table {new}: the target ignores letter case in table names, and {resolved_name} already \
         holds the rows of {other}"
    );
    Err(Failure::new(Code::DatabaseExecute, message).scope(Scope::Downstream).workaround(
        "Run `stop-task`, set `case-sensitive: true`, route the new table to another name, then run \
         `start-task`.",
    ))
}

/// Returns a target table's definition, or `None` if the table does not exist.
fn existing_table(
    facts: &Facts<'_>,
    name: &TableName,
    zone: Option<&str>,
) -> Result<Option<ExistingTable>, RuleError> {
    Ok(facts.target_create_table(name, zone)?.map(|create| ExistingTable {
        model: parse_table(create, &name.schema).map(|model| model.renamed(name.clone())),
        create: strip_auto_increment(create),
    }))
}

/// Returns the definition that a CREATE TABLE statement would produce on the target.
fn created_table(
    facts: &Facts<'_>,
    part: &DdlStatement,
    step: &DdlStep,
    zone: Option<&str>,
) -> Result<Option<TableModel>, RuleError> {
    if part.kind == DdlKind::CreateTableLike {
        let Some(like) = part.tables.get(1) else { return Ok(None) };
        // CREATE TABLE ... LIKE does not copy foreign keys.
        let model = existing_table(facts, like, zone)?.and_then(|existing| existing.model);
        return Ok(model.map(|model| TableModel { foreign_keys: Vec::new(), ..model }));
    }
    let schema = step.objects.first().map(|object| object.schema.as_str()).unwrap_or_default();
    Ok(parse_table(part.canonical(), schema))
}

/// Returns the tracked definitions, right before and after the statement, of the source table that is routed to
/// `target`, with the task's `transform` applied. The source's current definition could be newer.
fn source_definitions(
    facts: &Facts<'_>,
    target: &TableName,
    pending: &PendingDdl,
) -> (Option<TableModel>, Option<TableModel>) {
    let rules = &facts.catalog.rules;
    let is_routed_here = |name: &TableName| matches!(rules.target_of(name), Ok(Some(to)) if to == *target);
    let Some(after) = pending.after.iter().find(|after| is_routed_here(&after.name())) else {
        return (None, None);
    };

    let name = after.name();
    let reshaped = |table: &StoredTable| Some(rules.transform.rule_for(&name).apply(&table.model().ok()?));
    (facts.catalog.get(&name).and_then(reshaped), reshaped(after))
}

/// Replaces the numbers by which MariaDB 12.1 drops foreign keys with the target's names of those keys.
pub(crate) fn resolve_foreign_key_names(facts: &Facts<'_>, plan: &mut Plan) -> Result<(), RuleError> {
    for step in &mut plan.steps {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        let may_drop_foreign_key = AlterTable::recognise(&sql).is_some_and(|alter| {
            alter.has(Operation::Drop(Dropped::ForeignKey)) || alter.has(Operation::Drop(Dropped::Constraint))
        });
        if !may_drop_foreign_key {
            continue;
        }

        let Some(table) = step_table(step) else { continue };
        let (Some(source), _) = source_definitions(facts, &table, &plan.pending) else { continue };
        if let Some(target) = existing_table(facts, &table, None)?.and_then(|existing| existing.model) {
            let resolved = resolve_numbered_foreign_keys(&sql, &source, &target);
            if resolved != sql {
                step.sql = resolved.into_bytes();
            }
        }
    }
    Ok(())
}

/// Returns `true` if the target table under a rename's new name has the renamed table's columns, or if they
/// cannot be compared. Fails if the columns differ.
fn is_already_renamed(
    facts: &Facts<'_>,
    to: &TableName,
    existing: &ExistingTable,
    pending: &PendingDdl,
) -> Result<bool, Failure> {
    for after in &pending.after {
        let name = after.name();
        if facts.catalog.rules.target_of(&name)?.as_ref() != Some(to) {
            continue;
        }

        let (Ok(expected), Some(model)) = (after.model(), &existing.model) else { break };
        let rules = &facts.catalog.rules;
        let expected = rules.comparable_source(&name, &expected)?;
        let found = facts.catalog.without_extracted(&name, rules.comparable_target(&name, model)?)?;
        if expected.has_same_column_layout(&found) {
            return Ok(true);
        }
        let reason = "a table with the new name exists and has different columns";
        return Err(definition_conflict(to, reason, &expected.shape(), &existing.create));
    }
    // No definition can be compared, so the rename counts as applied. The table's first row will reveal a mismatch.
    Ok(true)
}

fn parse_table(create: &str, schema: &str) -> Option<TableModel> {
    TableModel::parse_create(create, SqlMode::default(), schema, &TableDefaults::default()).ok()
}

/// Builds the failure for a target table that conflicts with the result of a statement.
fn definition_conflict(table: &TableName, reason: &str, expected: &str, existing: &str) -> Failure {
    let line = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
    Failure::new(
        Code::DatabaseExecute,
        format!(
            "the statement conflicts with table {table} on the target: {reason}; the statement defines [{}], \
             but the target has [{}]",
            line(expected),
            line(existing)
        ),
    )
    .scope(Scope::Downstream)
    .workaround(format!(
        "If the target's definition is correct, skip the statement with `binlog skip`. Otherwise undo the \
         conflicting change to {table} on the target, then run `resume-task`."
    ))
}
