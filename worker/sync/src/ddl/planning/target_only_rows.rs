//! Keeps replicated DDL from destroying the rows and values that only the target has.
//!
//! The rule reads the routed steps, so it covers each way in which a statement reaches the target, such as the replay of an
//! online schema change. A user who passes the statement to `binlog replace` has decided, and is not asked again.
use dm_proto::error::Code;
use dm_schema::{
    SqlMode, TableName,
    alter_table::{AlterTable, Operation, PartitionOperation},
    ddl::{DdlKind, DdlStatement, parse},
    lost_values,
};
use dm_table_state::{Action, Consent, Obstacle, action};
use dm_target::DdlStep;
use dm_worker_db::failure::Failure;

use crate::ddl::{
    facts::{Facts, RuleError},
    kept_rows::removing_action,
    plan::{Plan, PlanNote, ddl_rejection, step_table},
    shards::request::{AlteredShard, altered_shard},
    table_events::{has_words, parse_definition, redefines_columns},
};

/// A step that would change a target table without a permit.
struct Refusal {
    /// The words between "the statement would" and the table's name.
    effect: String,
    table: TableName,
    obstacle: Obstacle,
}

/// Removes the steps that a task with a `shard-mode` skips to keep rows, and rejects any other step without a permit.
pub(crate) fn protect_target_only_rows(
    facts: &Facts<'_>,
    plan: &mut Plan,
    parts: &[DdlStatement],
) -> Result<(), RuleError> {
    if let Some(AlteredShard { target, .. }) = altered_shard(facts.catalog, &plan.steps, parts)? {
        // For a shard, the coordinator keeps the wider column and the partitions, so only ALTER IGNORE needs a permit.
        if plan.steps.iter().any(|step| ignores_duplicates(&String::from_utf8_lossy(&step.sql)))
            && let Some(refusal) = check_permit::<action::Empty>(facts, &[target], "remove rows from")?
        {
            return Err(refusal.into_failure(plan.is_cutover).into());
        }
        return Ok(());
    }

    for step in std::mem::take(&mut plan.steps) {
        match find_refusal(facts, &step)? {
            None => plan.steps.push(step),
            Some((kind, refusal)) if facts.catalog.merges_shards && is_skipped_for_shards(kind) => {
                let Refusal { table, obstacle, .. } = refusal;
                let text = format!(
                    "skipping the DROP or TRUNCATE of a shard: {table} keeps its rows, because {obstacle}"
                );
                plan.notes.push(PlanNote::warning(&String::from_utf8_lossy(&step.sql), text));
            }
            Some((_, refusal)) => return Err(refusal.into_failure(plan.is_cutover).into()),
        }
    }
    Ok(())
}

fn is_skipped_for_shards(kind: DdlKind) -> bool {
    matches!(kind, DdlKind::DropTable | DdlKind::TruncateTable | DdlKind::DropDatabase)
}

fn find_refusal(facts: &Facts<'_>, step: &DdlStep) -> Result<Option<(DdlKind, Refusal)>, RuleError> {
    // A step that cannot be parsed needs no permit: a statement of an unknown kind passes through only if it has no
    // route and no filter.
    let parts = parse(&String::from_utf8_lossy(&step.sql), SqlMode::default(), "").unwrap_or_default();
    for part in &parts {
        if let Some(refusal) = check_statement(facts, part)? {
            return Ok(Some((part.kind, refusal)));
        }
    }
    Ok(None)
}

/// Asks for the permit that a statement with the target's names needs, if it needs one.
fn check_statement(facts: &Facts<'_>, part: &DdlStatement) -> Result<Option<Refusal>, RuleError> {
    let Some(subject) = part.subject() else { return Ok(None) };
    let sql = part.canonical();
    let table = std::slice::from_ref(subject);

    if subject.is_schema() {
        if removing_action(part).is_none() {
            return Ok(None);
        }
        let names = facts.target_database(&subject.schema)?.into_iter().flat_map(|found| &found.tables);
        let tables = Vec::from_iter(names.map(|name| TableName::new(&subject.schema, name)));
        return check_permit::<action::DropTable>(facts, &tables, "drop");
    }

    if part.kind == DdlKind::AlterTable && may_lose_values(sql) {
        let before = facts.target_create_table(subject, None)?.and_then(parse_definition);
        if let Some(loss) = before.and_then(|before| lost_values(&before, sql))
            && let Some(refusal) = check_permit::<action::Repair>(facts, table, &format!("{loss} of"))?
        {
            return Ok(Some(refusal));
        }
    }
    if part.new_name.is_some() {
        return check_permit::<action::Rename>(facts, table, "rename");
    }
    if removing_action(part).is_some() || part.ignores_duplicates() {
        // EXCHANGE PARTITION removes rows from both of its tables.
        let exchanges = part.partition_operation() == Some(PartitionOperation::Exchange);
        let tables = if exchanges { &part.tables } else { table };
        return check_permit::<action::Empty>(facts, tables, "remove rows from");
    }
    Ok(None)
}

/// Returns whether a statement is an ALTER IGNORE TABLE, which deletes the rows that violate a new unique key.
fn ignores_duplicates(sql: &str) -> bool {
    AlterTable::recognise(sql).is_some_and(|alter| alter.ignores_duplicates())
}

/// Returns false for an ALTER TABLE that certainly keeps all values, so that most statements need no query.
pub(crate) fn may_lose_values(sql: &str) -> bool {
    // The word DROP is searched in the text, so that it also counts in a clause that the parser does not know.
    redefines_columns(sql) || has_words(sql, &["DROP"])
}

/// Returns why replicated DDL may not change the values in a merged table, if it may not.
pub(crate) fn obstacle_to_losing_values(
    facts: &Facts<'_>,
    table: &TableName,
) -> Result<Option<Obstacle>, RuleError> {
    let refusal = check_permit::<action::Repair>(facts, std::slice::from_ref(table), "")?;
    Ok(refusal.map(|refusal| refusal.obstacle))
}

fn check_permit<A: Action>(
    facts: &Facts<'_>,
    tables: &[TableName],
    effect: &str,
) -> Result<Option<Refusal>, RuleError> {
    for mut known in facts.table_facts(tables)? {
        if known.permit::<A>(Consent::ReplicatedDdl).is_ok() {
            continue;
        }
        // This query waits for all earlier rows, so it runs only when its result matters.
        known.is_empty = !facts.target_has_rows(known.table())?;
        if let Err(obstacle) = known.permit::<A>(Consent::ReplicatedDdl) {
            return Ok(Some(Refusal { effect: effect.to_owned(), table: known.table().clone(), obstacle }));
        }
    }
    Ok(None)
}

impl Refusal {
    /// `is_swap` means that the statement is the final RENAME TABLE of an online schema change.
    fn into_failure(self, is_swap: bool) -> Failure {
        let Self { effect, table, obstacle } = self;
        let message = format!(
            "the statement would {effect} target table {table}, which has rows that the source lacks, because {obstacle}"
        );
        let replacement = if is_swap {
            "the RENAME TABLE with an ALTER TABLE of the original table that makes the same change"
        } else {
            "the statement with itself"
        };
        Failure::new(Code::DdlDestroysRows, message).workaround(format!(
            "To leave the table as it is, skip the statement with `binlog skip`; the source's removed rows then stay too. \
             To execute the statement, first save the rows that you need, then use binlog replace to replace {replacement}."
        ))
    }
}

/// Keeps DISCARD and IMPORT TABLESPACE from the target. The first would destroy the table there, and the rows of the
/// second are in no binlog.
pub(crate) fn check_tablespace_steps(plan: &mut Plan, heals: bool) -> Result<(), Failure> {
    for step in std::mem::take(&mut plan.steps) {
        let sql = String::from_utf8_lossy(&step.sql);
        let alter = AlterTable::recognise(&sql);
        let has_clause = |of_table, of_partitions| {
            alter
                .as_ref()
                .is_some_and(|alter| alter.has(of_table) || alter.has(Operation::Partition(of_partitions)))
        };
        let imports = has_clause(Operation::ImportTablespace, PartitionOperation::Import);
        let discards = has_clause(Operation::DiscardTablespace, PartitionOperation::Discard);
        let table = if imports || discards { step_table(&step) } else { None };
        let Some(table) = table else {
            plan.steps.push(step);
            continue;
        };

        if imports {
            let reason =
                format!("the rows that IMPORT TABLESPACE has added to {table} are not in the binlog");
            return Err(ddl_rejection(&reason).workaround(
                "Skip the statement with `binlog skip`, then run `dmctl diff --repair` to copy the imported rows.",
            ));
        }
        if !heals {
            let message = format!("DISCARD TABLESPACE would destroy target table {table}");
            return Err(Failure::new(Code::DdlDestroysRows, message).workaround(
                "Skip the statement with `binlog skip`. The target keeps its rows, and the task stops again at IMPORT \
                 TABLESPACE.",
            ));
        }
        let text = "the target keeps its rows until the source imports a tablespace";
        plan.notes.push(PlanNote::warning(&sql, text));
    }
    Ok(())
}
