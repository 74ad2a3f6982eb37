//! Changes of a column's type whose result depends on the server's version, or on a setting that the binlog lacks.
use dm_binlog::Flavor;
use dm_proto::error::Code;
use dm_schema::{Column, TableName, TypeKind, ddl::defined_columns, quote_identifier};
use dm_target::DdlStep;
use dm_worker_core::transaction::Statement;
use dm_worker_db::failure::Failure;

use super::casts::{Cast, ConversionHazard, ServerDifferences, has_date, is_number};
use crate::ddl::{
    facts::{Facts, RuleError},
    plan::step_table,
};

/// The flag of MariaDB's `old_mode` that gives a TIME value the zero date instead of the current date.
pub(crate) const ZERO_DATE_TIME_CAST: &str = "ZERO_DATE_TIME_CAST";

/// Rejects a statement that would convert an existing row differently on the target than on the source.
pub(crate) fn check_type_conversions(
    facts: &Facts<'_>,
    steps: &[DdlStep],
    statement: &Statement,
) -> Result<(), RuleError> {
    for step in steps {
        let Some(table) = step_table(step) else { continue };
        for defined in defined_columns(&String::from_utf8_lossy(&step.sql)) {
            let Some(previous) = &defined.previous else { continue };
            for ConversionHazard { condition, difference, can_update } in
                conversion_hazards(facts, statement, &table, previous, &defined.column)?
            {
                if !facts.target_finds_row(&table, &format!("WHERE {condition}"))? {
                    continue;
                }

                let reason = format!(
                    "the statement converts column {} of {table}, and {difference}",
                    quote_identifier(previous)
                );
                let advice = if !can_update {
                    format!(
                        "Use binlog replace to replace the statement with itself, then run \
                         `dmctl diff --repair` to give {table} the source's values."
                    )
                } else {
                    format!(
                        "On the target, give the rows of {table} that match [{condition}] the values that \
                         the source has, then run `resume-task`. If the values may differ, use binlog \
                         replace to replace the statement with itself."
                    )
                };
                return Err(Failure::new(Code::DdlContext, reason).workaround(advice).into());
            }
        }
    }
    Ok(())
}

/// Returns whether the source converts TIME values with the zero date. The binlog does not record `old_mode`,
/// so the global value stands in for the session's.
pub(crate) fn casts_time_to_zero_date(facts: &Facts<'_>) -> bool {
    facts.source.variable("old_mode").contains(ZERO_DATE_TIME_CAST)
}

/// Returns the hazards of converting the column `previous` of the target's `table` to `new`.
fn conversion_hazards(
    facts: &Facts<'_>,
    statement: &Statement,
    table: &TableName,
    previous: &str,
    new: &Column,
) -> Result<Vec<ConversionHazard>, RuleError> {
    let source_major = facts.source.version.split('.').next();
    let target_major = facts.target.version.split('.').next();
    let versions_differ = source_major != target_major || facts.target_is_tidb();
    let is_string = new.ty.kind.is_text() || new.ty.kind.is_binary();
    // In strict mode the source would have rejected the statement instead of changing a value.
    let is_lossy = versions_differ && !statement.sql_mode.is_strict();
    if !has_date(new.ty.kind) && !versions_differ {
        return Ok(Vec::new());
    }

    let Some(model) = facts.target_table(table)? else { return Ok(Vec::new()) };
    let Some(old) = model.column(previous).filter(|old| !old.is_generated()) else { return Ok(Vec::new()) };

    let mut found = Vec::new();
    if has_date(new.ty.kind) {
        found.extend(current_date_hazard(facts, statement, old));
    }
    if is_lossy {
        let charset = new.charset.as_deref().or(model.charset.as_deref());
        found.extend(truncation_hazard(old, new));
        found.extend(invalid_character_hazard(old, new, charset));
        found.extend(null_replacement_hazard(facts, old, new));
    }
    if is_string {
        found.extend(json_number_hazard(facts, old));
    }
    found.extend(cast_hazard(facts, statement, old, new)?);
    Ok(found)
}

/// Returns how the servers differ when they cast the values of column `old` to the type of `new`, if they do.
fn cast_hazard(
    facts: &Facts<'_>,
    statement: &Statement,
    old: &Column,
    new: &Column,
) -> Result<Option<ConversionHazard>, RuleError> {
    let servers = ServerDifferences {
        one_is_mariadb: (facts.source.flavor == Flavor::MariaDb) != facts.target.mariadb,
        one_is_mysql_8: facts.source_is_mysql_8() != facts.target_is_mysql_8(),
    };

    // A MariaDB target shows a JSON column as LONGTEXT, so the type of such a column comes from the source's
    // definition.
    let subject = statement.statements.last().and_then(|part| part.subject());
    let source = subject.map(|table| facts.table_before(table)).transpose()?.flatten();
    let json = source
        .as_ref()
        .and_then(|table| table.column(&old.name))
        .filter(|column| column.ty.kind == TypeKind::Json && facts.target.mariadb);

    let column = &quote_identifier(&old.name);
    let from = &json.unwrap_or(old).ty;
    Ok(Cast { column, from, to: &new.ty, strict: statement.sql_mode.is_strict(), servers }.hazard())
}

/// Returns a hazard if the target cannot reproduce the date that TIME values get when they become a date
/// type. That date is normally the session's current date.
fn current_date_hazard(facts: &Facts<'_>, statement: &Statement, old: &Column) -> Option<ConversionHazard> {
    if old.ty.kind != TypeKind::Time {
        return None;
    }

    let difference = if casts_time_to_zero_date(facts) && !facts.target.mariadb {
        "the source's old_mode gives a TIME value the zero date, which the target cannot do"
    } else if facts.source.flavor == Flavor::MySql && statement.time_zone.is_none() {
        "the binlog lacks the time zone whose current date the TIME values got"
    } else {
        return None;
    };
    let condition = format!("{} IS NOT NULL", quote_identifier(&old.name));
    Some(ConversionHazard::without_update(condition, difference))
}

/// Returns a hazard for a column that becomes NOT NULL. MySQL replaces NULL with the type's zero value, while
/// MariaDB uses the column's previous default unless it copies the table.
fn null_replacement_hazard(facts: &Facts<'_>, old: &Column, new: &Column) -> Option<ConversionHazard> {
    // No server changes an integer type in place, so such a change copies the table.
    let is_copied =
        old.ty.kind.is_integer() && (old.ty.kind != new.ty.kind || old.ty.unsigned != new.ty.unsigned);
    // A TIMESTAMP column can get the current time instead.
    let may_get_default = (has_nonzero_default(old) && !is_copied)
        || (new.ty.kind == TypeKind::Timestamp && has_nonzero_default(new));
    // The zero value of JSON is `null` in MySQL, and the empty string in MariaDB.
    let may_differ = !facts.dialect.is_same_family() && (may_get_default || new.ty.kind == TypeKind::Json);
    if !may_differ || !old.nullable || new.nullable {
        return None;
    }

    Some(ConversionHazard::new(
        format!("{} IS NULL", quote_identifier(&old.name)),
        "MySQL and MariaDB replace NULL with different values",
    ))
}

/// Returns whether a column has a default other than NULL, the number 0 or the empty string.
fn has_nonzero_default(column: &Column) -> bool {
    let Some(default) = column.default.as_deref() else { return false };
    match column.ty.kind {
        _ if default.eq_ignore_ascii_case("NULL") => false,
        kind if is_number(kind) => default.contains(|c| !matches!(c, '0' | '.' | '\'')),
        kind if kind.is_text() || kind.is_binary() => default != "''",
        _ => true,
    }
}

/// Returns a hazard for a TEXT or BLOB column that shrinks. Of 400 bytes, MySQL 5.7 keeps 144 in a TINYTEXT,
/// and MariaDB 255.
fn truncation_hazard(old: &Column, new: &Column) -> Option<ConversionHazard> {
    let old_limit = capacity_bytes(old.ty.kind)?;
    let limit = capacity_bytes(new.ty.kind)?;
    if old_limit <= limit {
        return None;
    }

    Some(ConversionHazard::new(
        format!("LENGTH({}) > {limit}", quote_identifier(&old.name)),
        "the target may truncate long values to another length than the source",
    ))
}

/// Returns a hazard for a binary column that becomes text. MySQL truncates a value at the first invalid byte,
/// while MariaDB replaces each such byte with `?`.
fn invalid_character_hazard(old: &Column, new: &Column, charset: Option<&str>) -> Option<ConversionHazard> {
    let has_bytes = old.ty.kind.is_binary() || matches!(old.ty.kind, TypeKind::Geometry | TypeKind::Bit);
    if !has_bytes || !new.ty.kind.is_text() {
        return None;
    }

    let charset = charset?;
    let bytes = format!("CAST({} AS BINARY)", quote_identifier(&old.name));
    Some(ConversionHazard::new(
        format!("NOT (CAST(CONVERT({bytes} USING {charset}) AS BINARY) <=> {bytes})"),
        "the target may treat bytes that are not characters differently than the source",
    ))
}

/// Returns a hazard for a JSON column that becomes a string. MySQL 5.7 prints the DOUBLE `1.0` as `1`, and
/// other servers as `1.0`.
fn json_number_hazard(facts: &Facts<'_>, old: &Column) -> Option<ConversionHazard> {
    let source_is_57 = facts.source_is_mysql_57();
    if old.ty.kind != TypeKind::Json || source_is_57 == facts.target_is_mysql_57() {
        return None;
    }

    // MySQL 5.7 does not show which of its whole numbers are DOUBLE values, so on such a target any whole number
    // counts.
    let number = if source_is_57 { "[0-9][.]0" } else { r"(^|\\[| )-?[0-9]+" };
    Some(ConversionHazard::new(
        format!("CAST({} AS CHAR) REGEXP '{number}(,|[}}]|\\\\]|$)'", quote_identifier(&old.name)),
        "MySQL 5.7 prints a whole DOUBLE in JSON as `1` where other servers print `1.0`",
    ))
}

/// Returns the bytes that a TEXT or BLOB type holds.
fn capacity_bytes(kind: TypeKind) -> Option<u32> {
    match kind {
        TypeKind::TinyText | TypeKind::TinyBlob => Some(0xFF),
        TypeKind::Text | TypeKind::Blob => Some(0xFFFF),
        TypeKind::MediumText | TypeKind::MediumBlob => Some(0xFF_FFFF),
        TypeKind::LongText | TypeKind::LongBlob => Some(u32::MAX),
        _ => None,
    }
}
