//! Stored generated columns that depend on the time zone, in a table that only one of the servers copies.
//!
//! A row's value was computed in the zone of the session that wrote it. `ALGORITHM=COPY` computes it again in the zone of
//! the ALTER TABLE, and the other algorithms keep it. Each server version has its own rules for choosing the algorithm.
use dm_schema::{
    AlterClauses, Column, Generated, SqlMode, TableModel, TableName, TypeKind, ddl::defined_columns,
    lex::tokenize_or_empty, quote_identifier,
};
use dm_target::DdlStep;
use dm_worker_core::transaction::Statement;

use super::source::SessionVariable;
use crate::ddl::{
    facts::{Facts, RuleError, TargetScan},
    plan::{ResultMismatch, step_table},
    session::{time_zone, zone_dependence::depends_on_zone},
};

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

    if facts.target_is_tidb() {
        // TiDB never computes the columns again, so it agrees with a source that has not copied the table.
        if !may_have_copied {
            return Ok(None);
        }
    } else {
        let always_copies = may_have_copied && facts.source_has_old_alter_table()?;
        step.session.push(format!("SET old_alter_table = {}", u8::from(always_copies)));
        if always_copies || (may_have_copied && requires_copy(&sql, table)) {
            // Both servers copy the table, so both compute the columns again.
            return Ok(None);
        }
    }

    if SessionVariable::TimeZone.find_statement(&step.session).is_none() {
        // Most rows were probably written in the source's default zone. The step runs in that zone, so that a copy of
        // the table leaves their values unchanged.
        if let Some(zone) = time_zone::target_zone_for_source_default(facts)? {
            step.session.push(SessionVariable::TimeZone.set_string(&zone));
        }
    }

    let scan = TargetScan {
        query: changed_row_query(&name, &columns),
        setup: SessionVariable::TimeZone.find_statement(&step.session).map(str::to_owned),
    };
    let servers = &facts.dialect.servers;
    // Equal servers choose the same algorithm. On other servers, the algorithm matters only if a copy would change a
    // row.
    if servers.source == servers.target || facts.target_scan_with_setup(scan)?.is_empty() {
        return Ok(None);
    }

    if !may_have_copied {
        // The source has kept the values, so the target must keep them too. With ALGORITHM=INPLACE, a target that
        // would have to copy the table rejects the statement instead.
        clauses.set_algorithm("INPLACE");
        step.sql = clauses.to_string().into_bytes();
        return Ok(None);
    }
    Ok(Some(ResultMismatch {
        reason: format!(
            "the stored generated column {} of {name} has values from another time zone than the statement's, and the \
             binlog does not tell whether the source has computed them again",
            quote_identifier(&first.name)
        ),
        advice:
            "Compare the column on both servers. If the values are equal, use binlog replace to replace the \
         statement with itself and ALGORITHM=INPLACE; otherwise with itself and ALGORITHM=COPY."
                .to_owned(),
    }))
}

/// Returns whether every server copies the table for this statement.
fn requires_copy(sql: &str, table: &TableModel) -> bool {
    let tokens = tokenize_or_empty(sql, SqlMode::default());
    tokens.iter().any(|token| token.is_word("COPY"))
        || defined_columns(sql).iter().any(|defined| match &defined.previous {
            Some(previous) => table.column(previous).is_some_and(|old| old.ty.kind != defined.column.ty.kind),
            None => defined.column.generated == Generated::Stored,
        })
}

/// Builds the query for one row that a copy of the table would change.
fn changed_row_query(table: &TableName, columns: &[&Column]) -> String {
    let is_unchanged = |column: &&Column| {
        let conversion = if column.ty.kind == TypeKind::Date { "DATE" } else { "" };
        format!("{} <=> {conversion}({})", quote_identifier(&column.name), column.expression.0)
    };
    let conditions: Vec<String> = columns.iter().map(is_unchanged).collect();
    format!("SELECT 1, 1 FROM {} WHERE NOT ({}) LIMIT 1", table.quoted(), conditions.join(" AND "))
}
