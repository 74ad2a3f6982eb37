//! Adapts the source's session to the target, which may know other time zones, collations and variables.
use dm_schema::{
    SqlMode,
    alter_table::AlterTable,
    collation::KnownCollations,
    lex::{Token, tokenize_or_empty},
};
use dm_target::DdlStep;
use dm_worker_core::transaction::Statement;

use super::source::{SessionVariable, unknown_modes};
use crate::ddl::{
    checks::{
        conversions::{ZERO_DATE_TIME_CAST, casts_time_to_zero_date},
        partitions,
    },
    facts::{Facts, RuleError},
    plan::{Plan, PlanNote, ResultMismatch},
    session::{fractional_seconds, time_zone},
    tokens::{calls_any_function, is_any_keyword},
};

const LOCALE_FUNCTIONS: &[&str] = &["DATE_FORMAT", "DAYNAME", "MONTHNAME"];

/// Adapts the session variables of each step to the target, and rewrites its SQL where the source's result
/// requires that. Returns the plan, and the first reason why a step would still have a different result than
/// on the source.
pub(crate) fn adapt_steps_to_target(
    facts: &Facts<'_>,
    mut plan: Plan,
    statement: &Statement,
) -> Result<(Plan, Option<ResultMismatch>), RuleError> {
    let unknown = unknown_modes(statement.sql_mode);
    if unknown != 0 && !plan.steps.is_empty() {
        let text = format!(
            "the source's sql_mode has unknown flags ({unknown:#x}), which are not set on the target"
        );
        plan.notes.push(PlanNote::warning(&statement.sql, text));
    }

    let mut mismatch = None;
    for step in &mut plan.steps {
        let sql = String::from_utf8_lossy(&step.sql).into_owned();
        let tokens = tokenize_or_empty(&sql, SqlMode::default());
        let alter = AlterTable::from_tokens(&tokens).ok();

        translate_collation(facts, step);
        set_unlogged_variables(facts, step, &tokens, alter.as_ref())?;
        // Every rule runs and adapts the step, even after a mismatch.
        mismatch = mismatch
            .or(remove_locale_for_tidb(facts, step, alter.as_ref()))
            .or(partitions::adapt_drop_partition(facts, step, alter.as_ref())?)
            .or(fractional_seconds::adapt_fraction_rounding(facts, step)?)
            .or(time_zone::adapt_time_zone(facts, step, statement.timestamp, plan.is_cutover)?);
    }
    Ok((plan, mismatch))
}

/// Replaces the step's `collation_connection` by the target's equivalent or closest collation. Removes the
/// setting if the target cannot use it.
fn translate_collation(facts: &Facts<'_>, step: &mut DdlStep) {
    let Some(name) = SessionVariable::CollationConnection.take_value(&mut step.session) else { return };
    if facts.target.converts_text {
        let known = KnownCollations::new(facts.target.collations.iter().cloned());
        let own = known.server_spelling(&name).or_else(|| known.closest(&name));
        step.session.extend(own.map(|own| SessionVariable::CollationConnection.set_string(own)));
    }
}

/// Sets the variables that expressions depend on and that no event carries. The source's global value is the only
/// evidence of the session's.
fn set_unlogged_variables(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    tokens: &[Token<'_>],
    alter: Option<&AlterTable<'_>>,
) -> Result<(), RuleError> {
    if tokens.iter().any(|token| token.is_punct('/')) {
        set_to_source_global(facts, step, "div_precision_increment", 4)?;
    }
    if calls_any_function(tokens, &["WEEK"]) {
        set_to_source_global(facts, step, "default_week_format", 0)?;
    }

    // With an increment of 3, the COPY algorithm numbers existing rows from 1, and INPLACE from 4. So the target gets
    // the source's `old_alter_table`, which selects COPY.
    if alter.is_some()
        && tokens.iter().any(|token| is_any_keyword(token, &["AUTO_INCREMENT", "SERIAL"]))
        && !facts.target_is_tidb()
    {
        step.session.push(format!("SET old_alter_table = {}", u8::from(facts.source_has_old_alter_table()?)));
    }

    // An event omits the locale if it is en_US, so that locale, number 0, is set explicitly.
    if calls_any_function(tokens, LOCALE_FUNCTIONS)
        && SessionVariable::LcTimeNames.find_statement(&step.session).is_none()
    {
        step.session.push(SessionVariable::LcTimeNames.set_number(0));
    }

    if facts.target.mariadb && alter.is_some_and(AlterTable::modifies_columns) {
        let flag = if casts_time_to_zero_date(facts) { ZERO_DATE_TIME_CAST } else { "" };
        step.session.push(format!(
            "SET old_mode = CONCAT(REPLACE(@@old_mode, '{ZERO_DATE_TIME_CAST}', ''), ',{flag}')"
        ));
    }
    Ok(())
}

/// Gives a numeric variable of the step's session its global value on the source. `default` is that of all servers.
fn set_to_source_global(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    variable: &'static str,
    default: u32,
) -> Result<(), RuleError> {
    let Some(value) = facts.source_global(variable)?.and_then(|value| value.parse::<u32>().ok()) else {
        return Ok(());
    };
    // Earlier versions of TiDB reject the variables, so TiDB gets only a value that differs from the default.
    if value != default || !facts.target_is_tidb() {
        step.session.push(format!("SET {variable} = {value}"));
    }
    Ok(())
}

/// Removes `lc_time_names` from the session for TiDB, which has only English names of months and days.
/// Returns a mismatch if existing rows would be affected.
fn remove_locale_for_tidb(
    facts: &Facts<'_>,
    step: &mut DdlStep,
    alter: Option<&AlterTable<'_>>,
) -> Option<ResultMismatch> {
    if !facts.target_is_tidb() {
        return None;
    }
    let locale = SessionVariable::LcTimeNames.take_value(&mut step.session)?;

    // Only ALTER TABLE computes values for existing rows.
    let formats_dates = alter.is_some_and(|alter| calls_any_function(alter.tokens(), LOCALE_FUNCTIONS));
    if locale == "0" || !formats_dates {
        return None;
    }
    Some(ResultMismatch {
        reason: "the statement formats dates, and the target cannot set the source's lc_time_names"
            .to_owned(),
        advice: "If English names of months and days are acceptable, use binlog replace to replace the \
         statement with itself."
            .to_owned(),
    })
}
