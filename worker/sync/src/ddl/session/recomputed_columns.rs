//! Stored generated columns that depend on the time zone, in a table that only one of the servers copies.
//!
//! A row's value was computed in the zone of the session that wrote it. `ALGORITHM=COPY` computes it again in the zone of
//! the ALTER TABLE, and the other algorithms keep it. Each server version has its own rules for choosing the algorithm.
use dm_schema::{
    AlterClauses, Column, Generated, TableModel, TableName, TypeKind,
    alter_table::{AlterTable, Operation},
    ddl::defined_columns,
    quote_identifier,
};
use dm_target::DdlStep;
use dm_worker_core::transaction::Statement;

use super::source::SessionVariable;
use crate::ddl::{
    facts::{Facts, RuleError, TargetScan, any_row_query},
    plan::{ResultMismatch, step_table},
    session::{time_zone, zone_dependence::depends_on_zone},
};

/// Whether the two servers compute the affected columns again, and whether that matters.
enum Recomputation {
    /// Both servers copy the table, or neither does.
    SameOnBothServers,
    /// A copy would give every row the value that it already has.
    NoRowWouldChange,
    /// The source has kept the values, and a copy on the target would change some of them.
    NotOnSource,
    /// A copy would change some values, and the binlog does not tell whether the source has copied the table.
    UnknownOnSource,
}

/// Makes the target recompute time-zone-dependent stored columns only if the source has done so. Returns a
/// mismatch if that is unknown and affects a row. The step must already have its session for the target.
pub(crate) fn adapt_column_recomputation(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    statement: &Statement,
) -> Result<Option<ResultMismatch>, RuleError> {
    let sql = String::from_utf8_lossy(&step.sql).into_owned();
    let Some(name) = step_table(step) else { return Ok(None) };
    let Some(mut clauses) = AlterClauses::parse(&sql) else { return Ok(None) };
    let Some(table) = facts.target_table(&name)? else { return Ok(None) };

    let is_affected = |column: &&Column| {
        column.generated == Generated::Stored
            && depends_on_zone(column, table)
            && clauses.new_name_of(&column.name).is_some()
    };
    let columns: Vec<&Column> = table.columns.iter().filter(is_affected).collect();
    let Some(first) = columns.first() else { return Ok(None) };

    // A statement that computes a zone-dependent column logs its time zone. Without a logged zone, the source has
    // therefore not copied the table.
    let may_have_copied = statement.time_zone.is_some();

    let recomputation = if align_algorithm(facts, step, &sql, table, may_have_copied)? {
        Recomputation::SameOnBothServers
    } else {
        set_zone_if_missing(facts, step)?;
        predict_recomputation(facts, step, &name, &columns, may_have_copied)?
    };

    match recomputation {
        Recomputation::SameOnBothServers | Recomputation::NoRowWouldChange => Ok(None),
        Recomputation::NotOnSource => {
            // The target must keep the values too. With ALGORITHM=INPLACE, a target that would have to copy the table
            // rejects the statement instead.
            clauses.set_algorithm("INPLACE");
            step.sql = clauses.to_string().into_bytes();
            Ok(None)
        }
        Recomputation::UnknownOnSource => Ok(Some(unknown_recomputation_mismatch(&name, first))),
    }
}

/// Sets `old_alter_table`, which forces a copy, in the step's session. Returns whether the target is then known to
/// treat the columns as the source has done.
fn align_algorithm(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    sql: &str,
    table: &TableModel,
    may_have_copied: bool,
) -> Result<bool, RuleError> {
    if facts.target_is_tidb() {
        // TiDB never computes the columns again, so it only matches a source that has not copied the table.
        return Ok(!may_have_copied);
    }

    // The value 0 is set too, because the target's own default could force a copy.
    let always_copies = may_have_copied && facts.source_has_old_alter_table()?;
    step.session.push(format!("SET old_alter_table = {}", u8::from(always_copies)));
    Ok(always_copies || (may_have_copied && requires_copy(sql, table)))
}

/// Gives a step without a time zone the source's default zone. Most rows were probably written in that zone, so a copy
/// in it leaves them unchanged.
fn set_zone_if_missing(facts: &Facts<'_>, step: &mut DdlStep) -> Result<(), RuleError> {
    if SessionVariable::TimeZone.find_statement(&step.session).is_none()
        && let Some(zone) = time_zone::target_zone_for_source_default(facts)?
    {
        step.session.push(SessionVariable::TimeZone.set_string(&zone));
    }
    Ok(())
}

/// Decides the outcome of a statement for which each server chooses its own algorithm.
fn predict_recomputation(
    facts: &Facts<'_>,
    step: &DdlStep,
    table: &TableName,
    columns: &[&Column],
    may_have_copied: bool,
) -> Result<Recomputation, RuleError> {
    // Equal servers choose the same algorithm.
    let servers = &facts.dialect.servers;
    if servers.source == servers.target {
        return Ok(Recomputation::SameOnBothServers);
    }

    // Until the scan has run, `?` returns `RuleError::MissingFact`. The caller then runs it, and calls the rule again.
    let scan = TargetScan {
        query: changed_row_query(table, columns),
        setup: SessionVariable::TimeZone.find_statement(&step.session).map(str::to_owned),
    };
    let changed_rows = facts.target_scan_with_setup(scan)?;

    if changed_rows.is_empty() {
        Ok(Recomputation::NoRowWouldChange)
    } else if may_have_copied {
        Ok(Recomputation::UnknownOnSource)
    } else {
        Ok(Recomputation::NotOnSource)
    }
}

fn unknown_recomputation_mismatch(name: &TableName, column: &Column) -> ResultMismatch {
    ResultMismatch {
        reason: format!(
            "the stored generated column {} of {name} has values from another time zone than the statement's, and the \
             binlog does not tell whether the source has computed them again",
            quote_identifier(&column.name)
        ),
        advice:
            "Compare the column on both servers. If the values are equal, use binlog replace to replace the \
         statement with itself and ALGORITHM=INPLACE; otherwise with itself and ALGORITHM=COPY."
                .to_owned(),
    }
}

/// Returns whether every server copies the table for this statement.
fn requires_copy(sql: &str, table: &TableModel) -> bool {
    names_copy_algorithm(sql)
        || defined_columns(sql).iter().any(|defined| match &defined.previous {
            Some(previous) => table.column(previous).is_some_and(|old| old.ty.kind != defined.column.ty.kind),
            None => defined.column.generated == Generated::Stored,
        })
}

fn names_copy_algorithm(sql: &str) -> bool {
    let Some(alter) = AlterTable::recognise(sql) else { return false };
    let algorithm = alter.clauses_with(Operation::Algorithm).last().and_then(|clause| clause.first_operand());
    algorithm.is_some_and(|name| name.is_word("COPY"))
}

/// Builds the query for one row that a copy of the table would change.
fn changed_row_query(table: &TableName, columns: &[&Column]) -> String {
    let is_unchanged = |column: &&Column| {
        let conversion = if column.ty.kind == TypeKind::Date { "DATE" } else { "" };
        let expression = &column.expression.0;
        format!("{} <=> {conversion}({expression})", quote_identifier(&column.name))
    };
    let conditions: Vec<String> = columns.iter().map(is_unchanged).collect();
    any_row_query(table, &format!("WHERE NOT ({})", conditions.join(" AND ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_algorithm_clause_asks_for_a_copy() {
        assert!(names_copy_algorithm("ALTER TABLE t ADD a INT, ALGORITHM = COPY"));
        assert!(!names_copy_algorithm("ALTER TABLE copy ADD copy INT, ALGORITHM = INPLACE"));
    }
}
