//! What becomes of a DDL event at the target.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};
use dm_target::TxnId;

use crate::{
    rules::Online,
    transaction::assembler::{Statement, Transaction},
    unit::sync::{
        ddl::{
            checks::{conversions, nondeterministic, partitions, row_order},
            facts::{Facts, Stop},
            normalise::{
                default_charset, if_not_exists, printed_definitions, references, shortened_keys,
                source_engine, timestamps, utf8,
            },
            plan::{Mismatch, Note, Plan, refused, refused_as},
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
        tables::{
            comparison::{same_columns, same_keys},
            stored::StoredTable,
        },
    },
};

/// The statements to be executed at the target, and what the event leaves of the source's definitions.
pub fn decide(
    facts: &Facts<'_>,
    txn: &TxnId,
    statement: &Statement,
    transaction: &Transaction,
) -> Result<Plan, Stop> {
    let (catalog, end) = (facts.catalog, &transaction.end);
    let mut named = statement.clone();
    utf8::write_out(facts, &mut named)?;
    printed_definitions::complete(facts, &mut named, end)?;
    let mut statement = written_out(facts, &named)?;
    if_not_exists::settle(facts, &mut statement)?;
    let mut notes = Vec::from_iter(databases::remove_read_only(&mut statement));
    let original = (statement.statements.len() == 1).then_some(statement.sql.as_str());
    let handled = handlings(&statement.statements, &catalog.rules, catalog.online())?;
    let (mut left_out, mut removes) = (Vec::new(), Vec::new());
    for (ordinal, (part, handling)) in statement.statements.iter().zip(&handled).enumerate() {
        match handling {
            Handling::CutOver(real) => is_known(facts, part, real, &statement, end)?,
            Handling::Begin => has_real(facts, part, &statement, end)?,
            Handling::Nothing if part.kind == DdlKind::CreateTable => {
                let text = "the table is left out: by its name it belongs to an online schema change";
                notes.push(Note::warning(part.canonical(), text));
            }
            _ => {}
        }
        if *handling != Handling::Ordinary {
            continue;
        }
        let of_database = part.subject().is_some_and(TableName::is_schema);
        let before = part.subject().and_then(|subject| catalog.get(subject));
        if skipped(part, original, &catalog.rules, before)? {
            if of_database {
                let text = "a filter leaves the database at the target as it is";
                notes.push(Note::info(part.canonical(), text));
            }
            continue;
        }
        check_made(facts, part, &mut notes)?;
        if of_database {
            // Looked at once it is known where it goes.
            continue;
        }
        if let Some(other) = other_writer(facts, part)? {
            if !keeps_rows(catalog, part, &other, &mut notes) {
                return Err(would_remove(&other, &statement, end).into());
            }
            left_out.push(u32::try_from(ordinal).unwrap_or(u32::MAX));
        } else if let Some(target) = taken(facts, part)?.filter(|target| catalog.others_write_to(target)) {
            removes.push((target.schema, target.table));
        }
    }
    let included = |table: &StoredTable| table.has(transaction.gtid.as_ref(), end);
    let mut plan = routing::plan(&statement, catalog, txn, end, included, facts.dialect)?;
    plan.notes = notes;
    plan.pending.removes = removes;
    plan.steps.retain(|step| !left_out.contains(&step.ordinal));
    databases::limit(facts, &mut plan, &statement, end)?;
    if !plan.steps.is_empty() {
        refuse_if_failed(&statement, end)?;
    }
    nondeterministic::check(facts, &plan.steps, &statement, end)?;
    row_order::check(facts, &plan.steps, &statement, end)?;
    conversions::check(facts, &plan.steps, &statement, end)?;
    partitions::check(facts, &plan.steps, &statement, end)?;
    let (mut plan, mut mismatch) = with_target_sessions(facts, plan, &statement)?;
    if let ([step], None, false) = (plan.steps.as_mut_slice(), &mismatch, plan.remembered) {
        mismatch = recomputed_columns::adapt(facts, step, &statement)?;
    }
    match mismatch {
        None => Ok(plan),
        Some(Mismatch { reason, advice }) => {
            Err(refused_as(Code::DdlContext, &statement, end, &reason).workaround(advice).into())
        }
    }
}

/// The statement with everything written out that the source's server and session have implied: the target's may imply something else.
pub fn written_out(facts: &Facts<'_>, statement: &Statement) -> Result<Statement, Stop> {
    let mut statement = statement.clone();
    default_charset::write_out(facts, &mut statement)?;
    timestamps::write_out(facts, &mut statement)?;
    references::write_out(facts, &mut statement)?;
    source_engine::remove_ignored_foreign_keys(facts, &mut statement)?;
    shortened_keys::write_out(facts, &mut statement)?;
    Ok(statement)
}

/// A server without atomic DDL also logs a statement that has failed in part. For example, MySQL 5.7 logs all tables of a
/// DROP TABLE, including one that a foreign key has kept. The event does not record which part took effect.
fn refuse_if_failed(statement: &Statement, end: &BinlogPosition) -> Result<(), Stop> {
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
    Err(refused_as(Code::DdlContext, statement, end, &reason).workaround(advice).into())
}

/// A tool makes a shadow of a table that exists; another table only has a name like that, and would be left out.
fn has_real(
    facts: &Facts<'_>,
    part: &DdlStatement,
    statement: &Statement,
    end: &BinlogPosition,
) -> Result<(), Stop> {
    let rules = &facts.catalog.rules;
    let Some(shadow) = part.subject() else { return Ok(()) };
    let Online::Shadow(real) = rules.online(shadow) else { return Ok(()) };
    let Some(target) = rules.target_of(&real)? else { return Ok(()) };
    if facts.target_text(&target, None)?.is_some() {
        return Ok(());
    }
    let why = format!(
        "by its name {shadow} is made in place of {real}, and there is no table {target} at the target"
    );
    Err(refused(statement, end, &why)
        .workaround(
            "If it is a table like any other, please give the task narrower `shadow-table-rules` or `online-ddl: false`; if \
             it is to be left out, skip the statement.",
        )
        .into())
}

/// A swap of a shadow whose making was not read: what altered it is not known, but perhaps the target has it.
fn is_known(
    facts: &Facts<'_>,
    part: &DdlStatement,
    real: &TableName,
    statement: &Statement,
    end: &BinlogPosition,
) -> Result<(), Stop> {
    let Some(shadow) = part.subject() else { return Ok(()) };
    let Some(target) = facts.catalog.rules.target_of(real)? else { return Ok(()) };
    if facts.catalog.online().iter().any(|c| c.shadow() == *shadow)
        || same_at_both_ends(facts, real, &target)?
    {
        return Ok(());
    }
    let why = format!(
        "the task has not seen how {shadow} was made and altered, and {target} at the target has other columns or keys than {real} has now"
    );
    Err(refused(statement, end, &why)
        .workaround(format!(
            "Please replace the statement with the ALTER TABLE of {real} that the tool was given, or skip it where the target's \
             table needs no change."
        ))
        .into())
}

/// Whether a table has the same columns and keys now at the source and at the target.
fn same_at_both_ends(facts: &Facts<'_>, name: &TableName, target: &TableName) -> Result<bool, Stop> {
    let Some(model) = facts.source_table(name)? else { return Ok(false) };
    let Some(there) = facts.target_table(target)? else { return Ok(false) };
    let there = facts.catalog.without_extracted(name, there.clone())?;
    Ok(same_columns(model, &there) && same_keys(model, &there))
}
