//! Chooses the time zone in which the target runs a statement.
//!
//! In order of preference: a zone of the target with the same rules as the source's; one that has the same offsets at
//! the times that the statement converts; a fixed offset, with the statement's literals shifted to that offset.
use std::ops::Range;

use dm_schema::{TableName, TypeKind, quote_identifier};
use dm_target::DdlStep;

use super::source::SessionVariable;
use crate::ddl::{
    facts::{Facts, RuleError, Side},
    plan::{ResultMismatch, step_table},
    session::zone_dependence::{
        ZoneDependence, columns_changed_to_dates, format_local_time, literal_dependences, row_dependences,
    },
    zone_rules::{ALL_TIME, Period, ZoneRules, format_offset},
};

/// The instants at which the zone's offset decides a statement's result.
#[derive(Default)]
struct ConvertedTimes {
    /// Times that cannot be rewritten.
    periods: Vec<Period>,
    /// Each literal with its position and its local time.
    literals: Vec<(Range<usize>, i64)>,
}

/// Replaces the step's `SET time_zone` by a zone of the target, and may shift the step's time literals to
/// match. If no zone gives the source's result, sets the source's offset at `timestamp` and returns the
/// mismatch.
///
/// `is_online` marks a statement of an online schema change, whose tool has converted the rows in its own
/// sessions.
pub(crate) fn adapt_time_zone(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    timestamp: u32,
    is_online: bool,
) -> Result<Option<ResultMismatch>, RuleError> {
    let logged = SessionVariable::TimeZone.take_value(&mut step.session);
    let name = match &logged {
        Some(name) => name.as_str(),
        // The source logs the zone only if the statement has used it. The statement may still depend on the zone, for
        // example if it ran on a tool's empty shadow table. The source's global zone is used then.
        None if zone_dependences(facts, step, is_online)?.is_empty() => return Ok(None),
        None => facts.source_global(SessionVariable::TimeZone.name())?.unwrap_or("SYSTEM"),
    };

    if name.starts_with(['+', '-']) {
        step.session.push(SessionVariable::TimeZone.set_string(name));
        return Ok(None);
    }

    let Some(source) = facts.time_zone(Side::Source, name)? else {
        return Ok(Some(ResultMismatch {
            reason: format!("the statement ran in time zone {name}, which the source no longer knows"),
            advice: "Load the time zone tables on the source, then run `resume-task`.".to_owned(),
        }));
    };

    let now = i64::from(timestamp);
    let with_rows = logged.is_some() || is_online;
    let (zone, mismatch) = match choose_target_zone(facts, step, name, source, now, with_rows)? {
        Some(zone) => (zone, None),
        None => {
            let mismatch = missing_zone_mismatch(name, step_table(step).as_ref());
            (format_offset(source.offset_at(now)), Some(mismatch))
        }
    };
    step.session.push(SessionVariable::TimeZone.set_string(&zone));
    Ok(mismatch)
}

/// Returns a zone of the target with the same rules as the source's global `time_zone`, if it has one.
pub(crate) fn target_zone_for_source_default(facts: &Facts<'_>) -> Result<Option<String>, RuleError> {
    let name = facts.source_global(SessionVariable::TimeZone.name())?.unwrap_or("SYSTEM");
    if name.starts_with(['+', '-']) {
        return Ok(Some(name.to_owned()));
    }
    let Some(source) = facts.time_zone(Side::Source, name)? else { return Ok(None) };
    equivalent_target_zone(facts, name, source)
}

/// Returns a time zone name or fixed offset that has exactly the rules `source` on the target.
fn equivalent_target_zone(
    facts: &Facts<'_>,
    name: &str,
    source: &ZoneRules,
) -> Result<Option<String>, RuleError> {
    if source.transitions.is_empty() {
        return Ok(Some(format_offset(source.initial_offset)));
    }
    for candidate in candidate_names(facts, name) {
        if facts.time_zone(Side::Target, candidate)? == Some(source) {
            return Ok(Some(candidate.to_owned()));
        }
    }
    Ok(None)
}

/// Returns the time zone names to try on the target: the source's name, the task's `timezone`, and SYSTEM.
fn candidate_names<'n>(facts: &Facts<'n>, name: &'n str) -> impl Iterator<Item = &'n str> + use<'n> {
    [Some(name), facts.task_time_zone, Some("SYSTEM")].into_iter().flatten()
}

/// Returns a target time zone in which the step has the source's result, or `None` if there is none. May
/// shift the step's time literals to a fixed offset. `with_rows` includes the times in existing rows.
fn choose_target_zone(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    name: &str,
    source: &ZoneRules,
    now: i64,
    with_rows: bool,
) -> Result<Option<String>, RuleError> {
    if let Some(zone) = equivalent_target_zone(facts, name, source)? {
        return Ok(Some(zone));
    }

    let mut candidates = Vec::new();
    for candidate in candidate_names(facts, name) {
        candidates.extend(facts.time_zone(Side::Target, candidate)?.map(|rules| (candidate, rules)));
    }

    let ConvertedTimes { periods, literals } = converted_times(facts, step, source, now, with_rows)?;
    let instants = |local: i64| source.instants_of(&(local..=local));
    let of_literals: Vec<Period> = literals.iter().map(|(_, local)| instants(*local)).collect();
    let fits = |zone: &ZoneRules, periods: &[Period]| periods.iter().all(|p| source.agrees_with(zone, p));

    // Prefer the fixed offset of the first converted time, then a named zone that agrees at all such times.
    let first_period = periods.iter().chain(&of_literals).next();
    let offset = source.offset_at(first_period.map_or(now, |period| *period.start()));
    let fixed = ZoneRules::fixed(offset);
    if fits(&fixed, &periods) && fits(&fixed, &of_literals) {
        return Ok(Some(format_offset(offset)));
    }
    if let Some((candidate, _)) = candidates.iter().find(|(_, z)| fits(z, &periods) && fits(z, &of_literals))
    {
        return Ok(Some((*candidate).to_owned()));
    }

    if !fits(&fixed, &periods) {
        return Ok(None);
    }

    // Only the literals need other offsets, so they are rewritten for the fixed one.
    let mut sql = String::from_utf8_lossy(&step.sql).into_owned();
    for (span, local) in literals.into_iter().rev() {
        let period = instants(local);
        let own = source.offset_at(*period.start());
        // Only the source knows how it has interpreted a local time that a transition repeats or skips.
        let is_unambiguous = source.agrees_with(&ZoneRules::fixed(own), &period);
        if !is_unambiguous {
            return Ok(None);
        }
        let Some(shifted) = format_local_time(local - own + offset) else { return Ok(None) };
        sql.replace_range(span, &shifted);
    }
    step.sql = sql.into_bytes();
    Ok(Some(format_offset(offset)))
}

/// Returns the ways in which a step depends on the time zone. `with_rows` includes the conversion of existing
/// rows.
fn zone_dependences(
    facts: &Facts<'_>,
    step: &DdlStep,
    with_rows: bool,
) -> Result<Vec<ZoneDependence>, RuleError> {
    let sql = String::from_utf8_lossy(&step.sql);
    let alters = sql.get(..5).is_some_and(|verb| verb.eq_ignore_ascii_case("ALTER"));
    // MySQL 5.7 does not log the zone in which it gave TIME values the current date, so such columns count even without
    // `with_rows`.
    let to_dates = if alters { columns_changed_to_dates(&sql) } else { Vec::new() };
    let before = match step_table(step) {
        Some(table) if alters && (with_rows || !to_dates.is_empty()) => facts.target_table(&table)?,
        _ => None,
    };

    let was_time =
        |name: &String| before.and_then(|t| t.column(name)).is_some_and(|c| c.ty.kind == TypeKind::Time);
    let mut found = Vec::new();
    if to_dates.iter().any(was_time) {
        found.push(ZoneDependence::Now);
    }

    let before = if with_rows { before } else { None };
    found.extend(literal_dependences(&sql, before));
    if let Some(before) = before {
        found.extend(row_dependences(&sql, before));
    }
    Ok(found)
}

/// Returns the times that a step converts between local time and UTC, scanning the target table if necessary.
fn converted_times(
    facts: &Facts<'_>,
    step: &DdlStep,
    source: &ZoneRules,
    now: i64,
    with_rows: bool,
) -> Result<ConvertedTimes, RuleError> {
    let mut found = ConvertedTimes::default();
    let Some(table) = step_table(step) else { return Ok(found) };
    for dependence in zone_dependences(facts, step, with_rows)? {
        match dependence {
            ZoneDependence::Literal { span, local } => found.literals.push((span, local)),
            ZoneDependence::Constant => found.periods.push(ALL_TIME),
            ZoneDependence::Now => found.periods.push(now..=now),
            ZoneDependence::Rows => {
                if facts.target_has_rows(&table)? {
                    found.periods.push(ALL_TIME);
                }
            }
            ZoneDependence::Column { name, is_timestamp } => {
                for (first, last) in facts.target_scan(daily_range_query(&table, &name))? {
                    // Rounding may add a second.
                    let period = *first..=last + 1;
                    found.periods.push(if is_timestamp { period } else { source.instants_of(&period) });
                }
            }
        }
    }
    Ok(found)
}

/// Builds the query for the first and last value of each day, as seconds since 1970. The session is in UTC.
fn daily_range_query(table: &TableName, column: &str) -> String {
    let seconds = format!(
        "TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', CAST({} AS DATETIME))",
        quote_identifier(column)
    );
    format!(
        "SELECT MIN({seconds}), MAX({seconds}) FROM {} WHERE {seconds} IS NOT NULL GROUP BY {seconds} DIV 86400",
        table.quoted()
    )
}

/// Builds the explanation and the workaround for a source time zone that the target cannot reproduce.
fn missing_zone_mismatch(zone: &str, table: Option<&TableName>) -> ResultMismatch {
    let table = table.map(ToString::to_string).unwrap_or_default();
    let next_step = match zone {
        "SYSTEM" => {
            "set `timezone` in the task file to the name of the source's system time zone, and restart the task"
        }
        _ => "then run `resume-task`",
    };
    ResultMismatch {
        reason: format!(
            "the result for {table} depends on the source's time zone {zone}, and the target has no time zone with the \
             same offsets at the times that the statement converts"
        ),
        advice: format!(
            "Load the time zone tables on the target (`mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql \
             mysql`), {next_step}. If the values may differ by the change of the offset, use binlog \
             replace to replace the statement with itself."
        ),
    }
}
