//! Columns that the user has made wider on the target than on the source.
//!
//! MODIFY and CHANGE repeat a column's type even if they only change its comment or default. Executed as written, they
//! would narrow such a column again.
use dm_schema::{
    SqlMode, TableModel,
    alter_table::AlterTable,
    ddl::DdlStatement,
    quote_identifier,
    reshape::{TableRule, wider_target_columns},
};

use crate::ddl::{plan::PlanNote, planning::table_change::TableChange};

/// How a statement treats the wider columns of its target table.
#[derive(Default)]
pub(crate) struct WiderColumns {
    /// The statement with the task's rule and the wider types applied, or `None` if no type is kept.
    pub statement: Option<DdlStatement>,
    pub notes: Vec<PlanNote>,
}

/// Returns whether a statement has a MODIFY or CHANGE clause.
pub(crate) fn modifies_columns(part: &DdlStatement) -> bool {
    part.alter_table().as_ref().is_some_and(AlterTable::modifies_columns)
}

/// Keeps the target's type of each wider column whose type the statement leaves unchanged on the source. Warns of the
/// columns that the statement narrows. A reverse task also keeps the narrower types that its rule `reversed` explains.
pub(crate) fn keep_wider_columns(
    rule: &TableRule,
    reversed: &TableRule,
    change: &TableChange<'_>,
    on_target: &TableModel,
) -> WiderColumns {
    let sql = change.part.canonical();
    let mut result = WiderColumns::default();
    let (Some(before), Some(after)) = (&change.before, &change.after) else {
        // With a rule, the statement is not executed as written, so its text does not show the new types.
        if rule.is_identity() {
            result.notes.extend(narrowing_note(sql, on_target));
        }
        return result;
    };

    let mut types = rule.keeping_types(change.part, before, after, on_target);
    types.keep_original_types(reversed, change.part, [before, after], on_target);
    for narrowed in &types.narrowed {
        let text = format!("the statement narrows a column that was widened on the target: {narrowed}");
        result.notes.push(PlanNote::warning(sql, text));
    }
    if types.kept.is_empty() {
        return result;
    }

    let columns = quoted_list(&types.kept);
    let kept = if reversed.is_identity() { "wider type" } else { "type" };
    match types.rule.rewrite_statement(change.part, Some(before), Some(after), change.strictness) {
        Ok(statement) => {
            result.statement = statement;
            result.notes.push(PlanNote::info(sql, format!("keeping the target's {kept} of {columns}")));
        }
        // The statement is valid without the wider types, so they are no reason to stop the task.
        Err(error) => {
            let text = format!("cannot keep the target's {kept} of {columns}: {error}");
            result.notes.push(PlanNote::warning(sql, text));
        }
    }
    result
}

/// Returns a warning if a statement narrows columns of the target, and their previous types on the source are unknown.
fn narrowing_note(sql: &str, on_target: &TableModel) -> Option<PlanNote> {
    let mut altered = on_target.clone();
    altered.apply_alter(sql, SqlMode::default()).ok()?;
    let narrowed = wider_target_columns(&altered, on_target);
    if narrowed.is_empty() {
        return None;
    }

    let text = format!(
        "the statement narrows {} on the target; the source's previous definition is unknown, so a type that was \
         widened only on the target is not kept",
        quoted_list(&narrowed)
    );
    Some(PlanNote::warning(sql, text))
}

fn quoted_list(columns: &[String]) -> String {
    Vec::from_iter(columns.iter().map(|name| quote_identifier(name))).join(", ")
}
