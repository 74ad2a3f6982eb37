//! Plans one DDL event: normalises it, routes it, and checks that the target will get the source's result.
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::TxnId;

use crate::{
    checkpoint::stored::StoredTable,
    failure::Failure,
    rules::Online,
    transaction::assembler::{Statement, Transaction},
    unit::sync::ddl::{
        checks::{conversions, nondeterministic, partitions, row_order},
        facts::{Facts, Stop},
        normalise::{
            default_charset, if_not_exists, printed_definitions, references, shortened_keys, source_engine,
            timestamps, utf8,
        },
        plan::{Mismatch, Note, Plan, refused},
        planning::{
            databases,
            event_filter::skipped,
            extracted_columns::check_made,
            online::{Handling, handlings},
            other_writers::{keeps_rows, other_writer, taken, would_remove},
            routing,
        },
        session::{recomputed_columns, target::with_target_sessions},
    },
};

/// Returns the plan for a DDL event, or rejects an event that cannot be replicated safely.
pub fn decide(
    facts: &Facts<'_>,
    txn: &TxnId,
    statement: &Statement,
    transaction: &Transaction,
) -> Result<Plan, Stop> {
    let (catalog, end) = (facts.catalog, &transaction.end);
    let mut named = statement.clone();
    utf8::write_out(facts, &mut named)?;
    printed_definitions::complete(facts, &mut named)?;
    let mut statement = written_out(facts, &named)?;
    if_not_exists::settle(facts, &mut statement)?;
    let mut notes = Vec::from_iter(databases::remove_read_only(&mut statement));
    let original = (statement.statements.len() == 1).then_some(statement.sql.as_str());
    let actions = handlings(&statement.statements, &catalog.rules, catalog.online())?;
    let (mut skipped_ordinals, mut removes) = (Vec::new(), Vec::new());
    for (ordinal, (part, action)) in statement.statements.iter().zip(&actions).enumerate() {
        match action {
            Handling::CutOver(real) => is_known(facts, part, real)?,
            Handling::Begin => has_real(facts, part)?,
            Handling::Nothing if part.kind == DdlKind::CreateTable => {
                let text =
                    "the table is not replicated: its name marks it as part of an online schema change";
                notes.push(Note::warning(part.canonical(), text));
            }
            _ => {}
        }
        if *action != Handling::Ordinary {
            continue;
        }
        let is_database_ddl = part.subject().is_some_and(TableName::is_schema);
        let before = part.subject().and_then(|subject| catalog.get(subject));
        if skipped(part, original, &catalog.rules, before)? {
            if is_database_ddl {
                let text = "an event filter skips the statement, so the database on the target is unchanged";
                notes.push(Note::info(part.canonical(), text));
            }
            continue;
        }
        check_made(facts, part, &mut notes)?;
        if is_database_ddl {
            // Statements on databases are checked below, once they are routed.
            continue;
        }
        if let Some(other) = other_writer(facts, part)? {
            if !keeps_rows(catalog, part, &other, &mut notes) {
                return Err(would_remove(&other).into());
            }
            skipped_ordinals.push(u32::try_from(ordinal).unwrap_or(u32::MAX));
        } else if let Some(target) = taken(facts, part)?.filter(|target| catalog.others_write_to(target)) {
            removes.push((target.schema, target.table));
        }
    }
    let included = |table: &StoredTable| table.has(transaction.gtid.as_ref(), end);
    let mut plan = routing::plan(&statement, catalog, txn, included, facts.dialect)?;
    plan.notes = notes;
    plan.pending.removes = removes;
    plan.steps.retain(|step| !skipped_ordinals.contains(&step.ordinal));
    databases::limit(facts, &mut plan, &statement)?;
    if !plan.steps.is_empty() {
        refuse_if_failed(&statement)?;
    }
    nondeterministic::check(facts, &plan.steps)?;
    row_order::check(facts, &plan.steps, &statement)?;
    conversions::check(facts, &plan.steps, &statement)?;
    partitions::check(facts, &plan.steps, &statement)?;
    let (mut plan, mut mismatch) = with_target_sessions(facts, plan, &statement)?;
    if let ([step], None, false) = (plan.steps.as_mut_slice(), &mismatch, plan.remembered) {
        mismatch = recomputed_columns::adapt(facts, step, &statement)?;
    }
    match mismatch {
        None => Ok(plan),
        Some(Mismatch { reason, advice }) => {
            Err(Failure::new(Code::DdlContext, reason).workaround(advice).into())
        }
    }
}

/// Returns the statement with the implicit defaults of the source's server and session made explicit, because
/// the target may have other defaults.
pub fn written_out(facts: &Facts<'_>, statement: &Statement) -> Result<Statement, Stop> {
    let mut statement = statement.clone();
    default_charset::write_out(facts, &mut statement)?;
    timestamps::write_out(facts, &mut statement)?;
    references::write_out(facts, &mut statement)?;
    source_engine::remove_ignored_foreign_keys(facts, &mut statement)?;
    shortened_keys::write_out(facts, &mut statement)?;
    Ok(statement)
}

/// Rejects a statement that the source has logged with an error code.
///
/// A server without atomic DDL also logs a statement that has failed in part. For example, MySQL 5.7 logs all
/// tables of a DROP TABLE, including one that a foreign key has kept. The event does not record which part
/// took effect.
fn refuse_if_failed(statement: &Statement) -> Result<(), Stop> {
    /// A DROP TABLE with this error has dropped all of its tables that existed.
    const UNKNOWN_TABLE: u16 = 1051;
    if matches!(statement.error_code, 0 | UNKNOWN_TABLE) {
        return Ok(());
    }
    let reason = format!(
        "the statement failed on the source with error {}, and may have taken effect only in part",
        statement.error_code
    );
    let advice = "Check its tables on the source. Replace the statement with the part that took effect, or skip it if no part did.";
    Err(Failure::new(Code::DdlContext, reason).workaround(advice).into())
}

/// Rejects the creation of a shadow table whose original table is missing on the target. It is probably an
/// ordinary table with a similar name, which would silently not be replicated.
fn has_real(facts: &Facts<'_>, part: &DdlStatement) -> Result<(), Stop> {
    let rules = &facts.catalog.rules;
    let Some(shadow) = part.subject() else { return Ok(()) };
    let Online::Shadow(real) = rules.online(shadow) else { return Ok(()) };
    let Some(target) = rules.target_of(&real)? else { return Ok(()) };
    if facts.target_text(&target, None)?.is_some() {
        return Ok(());
    }
    let reason = format!(
        "table {shadow} is named like the shadow table of an online schema change of {real}, but table \
         {target} does not exist on the target"
    );
    Err(refused(&reason)
        .workaround(
            "To replicate it as an ordinary table, narrow `shadow-table-rules` or set `online-ddl: false` \
             in the task file. To exclude it, skip the statement.",
        )
        .into())
}

/// Rejects the cutover of an online schema change whose start the task has not read, unless the target table
/// already has the source's columns and keys.
fn is_known(facts: &Facts<'_>, part: &DdlStatement, real: &TableName) -> Result<(), Stop> {
    let Some(shadow) = part.subject() else { return Ok(()) };
    let Some(target) = facts.catalog.rules.target_of(real)? else { return Ok(()) };
    if facts.catalog.online().iter().any(|c| c.shadow() == *shadow)
        || same_at_both_ends(facts, real, &target)?
    {
        return Ok(());
    }
    let reason = format!(
        "cannot complete the online schema change: the task has not seen the statements that created and \
         altered {shadow}, and the columns or keys of {target} on the target differ from those of {real} \
         on the source"
    );
    Err(refused(&reason)
        .workaround(format!(
            "Replace the statement with the ALTER TABLE of {real} that was passed to gh-ost or \
             pt-online-schema-change. If the target table needs no change, skip the statement."
        ))
        .into())
}

/// Returns whether a source table and its target table currently have the same columns and keys.
fn same_at_both_ends(facts: &Facts<'_>, name: &TableName, target: &TableName) -> Result<bool, Stop> {
    let Some(model) = facts.source_table(name)? else { return Ok(false) };
    let Some(on_target) = facts.target_table(target)? else { return Ok(false) };
    let on_target = facts.catalog.without_extracted(name, on_target.clone())?;
    Ok(!model.diff(&on_target).iter().any(|d| d.changes_column_layout() || d.adds_or_removes_key()))
}
