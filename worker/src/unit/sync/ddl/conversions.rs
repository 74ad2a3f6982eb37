//! Changes of a column's type whose result depends on the server's version.
use dm_binlog::BinlogPosition;
use dm_proto::error::Code;
use dm_schema::{Column, TypeKind, ddl::defined_columns, quote_identifier};
use dm_target::DdlStep;

use super::{
    facts::{Facts, Stop},
    plan::refused_as,
    steps::table_of,
};
use crate::unit::sync::transaction::assembler::Statement;

/// The flag of MariaDB's `old_mode` that gives a TIME value the zero date instead of the current date.
pub const ZERO_DATE_TIME_CAST: &str = "ZERO_DATE_TIME_CAST";

/// A conversion that gives different values on the two servers for some rows.
struct Hazard {
    /// Matches those rows on the target.
    condition: String,
    /// How the results differ.
    difference: &'static str,
}

/// Refuses a statement that would convert a row of the target differently than the source has.
pub fn check(
    facts: &Facts<'_>,
    steps: &[DdlStep],
    statement: &Statement,
    end: &BinlogPosition,
) -> Result<(), Stop> {
    let versions = [&facts.source.version, &facts.target.version].map(|version| version.split('.').next());
    if versions[0] == versions[1] && !facts.target_is_tidb() {
        return Ok(());
    }
    let is_strict = statement.sql_mode.is_strict();
    for step in steps {
        let Some(table) = table_of(step) else { continue };
        for defined in defined_columns(&String::from_utf8_lossy(&step.sql)) {
            let (Some(previous), new) = (&defined.previous, &defined.column) else { continue };
            let gets_zero_date = casts_time_to_zero_date(facts)
                && !facts.target.mariadb
                && matches!(new.ty.kind, TypeKind::Date | TypeKind::DateTime | TypeKind::Timestamp);
            if !new.ty.kind.is_text() && !new.ty.kind.is_binary() && !gets_zero_date {
                continue;
            }
            let Some(model) = facts.target_table(&table)? else { continue };
            let Some(old) = model.column(previous).filter(|old| !old.is_generated()) else { continue };
            let charset = new.charset.as_deref().or(model.charset.as_deref());
            // In strict mode the source would have rejected the statement instead of changing a value.
            let lossy = [truncation(old, new), invalid_characters(old, new, charset)]
                .map(|h| h.filter(|_| !is_strict));
            let others = if gets_zero_date { zero_date(old) } else { json_numbers(facts, old) };
            for Hazard { condition, difference } in lossy.into_iter().chain([others]).flatten() {
                let query = format!("SELECT 1, 1 FROM {} WHERE {condition} LIMIT 1", table.quoted());
                if facts.target_scan(query)?.is_empty() {
                    continue;
                }
                let reason = format!(
                    "the statement converts column {} of {table}, and {difference}",
                    quote_identifier(previous)
                );
                let advice = format!(
                    "On the target, give the rows of {table} that match [{condition}] the values that the source has, then \
                     execute `resume-task`. If the values may differ, replace the statement with itself."
                );
                return Err(refused_as(Code::DdlContext, statement, end, &reason).workaround(advice).into());
            }
        }
    }
    Ok(())
}

/// The binlog does not record `old_mode`, so the source's global value is the only evidence.
pub fn casts_time_to_zero_date(facts: &Facts<'_>) -> bool {
    facts.source.variable("old_mode").contains(ZERO_DATE_TIME_CAST)
}

fn zero_date(old: &Column) -> Option<Hazard> {
    (old.ty.kind == TypeKind::Time).then(|| Hazard {
        condition: format!("{} IS NOT NULL", quote_identifier(&old.name)),
        difference: "the source's old_mode gives a TIME value the zero date, which the target cannot do",
    })
}

/// Of 400 bytes, MySQL 5.7 leaves 144 in a TINYTEXT, and MariaDB 255.
fn truncation(old: &Column, new: &Column) -> Option<Hazard> {
    let (old_limit, limit) = (capacity(old.ty.kind)?, capacity(new.ty.kind)?);
    (old_limit > limit).then(|| Hazard {
        condition: format!("LENGTH({}) > {limit}", quote_identifier(&old.name)),
        difference: "the target may truncate long values to another length than the source",
    })
}

/// MySQL truncates a value at the first byte that is not a character, and MariaDB replaces each such byte with `?`.
fn invalid_characters(old: &Column, new: &Column, charset: Option<&str>) -> Option<Hazard> {
    let has_bytes = old.ty.kind.is_binary() || matches!(old.ty.kind, TypeKind::Geometry | TypeKind::Bit);
    let bytes = format!("CAST({} AS BINARY)", quote_identifier(&old.name));
    let charset = charset.filter(|_| has_bytes && new.ty.kind.is_text())?;
    Some(Hazard {
        condition: format!("NOT (CAST(CONVERT({bytes} USING {charset}) AS BINARY) <=> {bytes})"),
        difference: "the target may treat bytes that are not characters differently than the source",
    })
}

/// MySQL 5.7 prints the DOUBLE `1.0` in a JSON document as `1`, and other servers as `1.0`.
fn json_numbers(facts: &Facts<'_>, old: &Column) -> Option<Hazard> {
    let source_is_57 = facts.source.version.starts_with("5.");
    if old.ty.kind != TypeKind::Json || source_is_57 == facts.target_is_mysql_57() {
        return None;
    }
    // MySQL 5.7 does not show which of its whole numbers are DOUBLE values.
    let number = if source_is_57 { "[0-9][.]0" } else { r"(^|\\[| )-?[0-9]+" };
    Some(Hazard {
        condition: format!("CAST({} AS CHAR) REGEXP '{number}(,|[}}]|\\\\]|$)'", quote_identifier(&old.name)),
        difference: "MySQL 5.7 prints a whole DOUBLE in JSON as `1` where other servers print `1.0`",
    })
}

/// Returns the bytes that a TEXT or BLOB type holds.
fn capacity(kind: TypeKind) -> Option<u32> {
    match kind {
        TypeKind::TinyText | TypeKind::TinyBlob => Some(0xFF),
        TypeKind::Text | TypeKind::Blob => Some(0xFFFF),
        TypeKind::MediumText | TypeKind::MediumBlob => Some(0xFF_FFFF),
        TypeKind::LongText | TypeKind::LongBlob => Some(u32::MAX),
        _ => None,
    }
}
