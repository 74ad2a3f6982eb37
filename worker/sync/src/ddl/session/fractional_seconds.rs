//! Conversions that lose fractional seconds. MySQL rounds them and MariaDB truncates them. A `sql_mode` flag switches
//! the behaviour, but not for every type, and not on MySQL 5.7 and TiDB.
use dm_binlog::Flavor;
use dm_schema::{Column, TypeKind, ddl::defined_columns, quote_identifier};
use dm_target::DdlStep;

use super::source::{ROUND_FRACTIONS, TRUNCATE_FRACTIONS};
use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{ResultMismatch, step_table},
};

const MAX_DIGITS: u32 = 6;

/// What decides whether a server rounds or truncates fractional seconds.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FractionHandling {
    is_mariadb: bool,
    /// Whether the session's `sql_mode` truncates the fractions of temporal types.
    truncates: bool,
}

/// Keeps the `sql_mode` flag that makes the target round or truncate fractional seconds like the source.
/// Returns a mismatch if a value would still differ.
pub(crate) fn adapt_fraction_rounding(
    facts: &Facts<'_>,
    step: &mut DdlStep,
) -> Result<Option<ResultMismatch>, RuleError> {
    let source_truncates = step.session.iter().any(|set| set == TRUNCATE_FRACTIONS);
    let can_truncate = !facts.target_is_tidb() && !facts.target_is_mysql_57();
    let target_is_mariadb = facts.target.mariadb;
    step.session.retain(|set| match set.as_str() {
        TRUNCATE_FRACTIONS => can_truncate && !target_is_mariadb,
        ROUND_FRACTIONS => target_is_mariadb,
        _ => true,
    });

    let source =
        FractionHandling { is_mariadb: facts.source.flavor == Flavor::MariaDb, truncates: source_truncates };
    let target =
        FractionHandling { is_mariadb: target_is_mariadb, truncates: source_truncates && can_truncate };
    if source == target {
        return Ok(None);
    }

    let Some(table) = step_table(step) else { return Ok(None) };
    for defined in defined_columns(&String::from_utf8_lossy(&step.sql)) {
        let new = &defined.column;
        let source_rounds = rounds_fractions(source, new.ty.kind);
        if source_rounds == rounds_fractions(target, new.ty.kind) {
            continue;
        }

        let (on_source, on_target) =
            if source_rounds { ("rounded", "truncate") } else { ("truncated", "round") };
        let reason = format!(
            "the source has {on_source} the fractional seconds of column {} of {table}, and the target would {on_target} them",
            quote_identifier(&new.name)
        );
        if default_rounds_up(new) {
            let advice = "Use binlog replace to replace the statement with one whose default has no excess \
                 fractional digits."
                .to_owned();
            return Ok(Some(ResultMismatch { reason, advice }));
        }

        let Some(previous) = &defined.previous else { continue };
        let Some(old) = facts.target_table(&table)?.and_then(|model| model.column(previous)) else {
            continue;
        };
        let Some(condition) = rounds_up_condition(old, new) else { continue };
        if facts.target_finds_row(&table, &format!("WHERE {condition}"))? {
            let advice = format!(
                "On the target, give the rows of {table} that match [{condition}] the {on_source} value, \
                 then run `resume-task`. If the values may differ, use binlog replace to replace the \
                 statement with itself."
            );
            return Ok(Some(ResultMismatch { reason, advice }));
        }
    }
    Ok(None)
}

/// Returns whether a server in this mode rounds fractional seconds when it converts a value to type `to`.
fn rounds_fractions(server: FractionHandling, to: TypeKind) -> bool {
    match to {
        TypeKind::DateTime | TypeKind::Timestamp | TypeKind::Time => !server.truncates,
        TypeKind::Date => !server.is_mariadb && !server.truncates,
        _ => !server.is_mariadb && to.is_integer(),
    }
}

/// Returns whether the type is DATETIME, TIMESTAMP or TIME.
fn has_time(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::DateTime | TypeKind::Timestamp | TypeKind::Time)
}

/// Returns the number of fractional digits that a temporal or integer column stores.
fn fractional_digits(column: &Column) -> u32 {
    if has_time(column.ty.kind) { column.ty.length.unwrap_or(0) } else { 0 }
}

/// Returns the condition for rows in which rounding and truncation differ; `None` if there can be no such row.
fn rounds_up_condition(old: &Column, new: &Column) -> Option<String> {
    let kind = old.ty.kind;
    let may_be_time = kind.is_text() || kind.is_binary() || kind.is_float() || kind == TypeKind::Decimal;
    let old_digits =
        if may_be_time && !new.ty.kind.is_integer() { MAX_DIGITS } else { fractional_digits(old) };
    if old_digits <= fractional_digits(new) || old.is_generated() {
        return None;
    }

    let name = quote_identifier(&old.name);
    let unit = 10_u32.pow(MAX_DIGITS.saturating_sub(fractional_digits(new)));
    let condition = format!("MICROSECOND({name}) % {unit} >= {}", unit / 2);
    Some(match new.ty.kind {
        TypeKind::Date => {
            format!("{condition} AND HOUR({name}) = 23 AND MINUTE({name}) = 59 AND SECOND({name}) = 59")
        }
        _ => condition,
    })
}

/// Returns whether a temporal column's default has excess fractional digits that would round up.
fn default_rounds_up(column: &Column) -> bool {
    let fraction = column.default.as_deref().and_then(|default| default.rsplit_once('.'));
    let first_lost =
        fraction.and_then(|(_, fraction)| fraction.chars().nth(fractional_digits(column) as usize));
    has_time(column.ty.kind) && first_lost.is_some_and(|digit| ('5'..='9').contains(&digit))
}
