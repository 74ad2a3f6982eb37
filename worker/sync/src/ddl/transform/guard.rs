//! Stops the task at a statement after which a rule would no longer apply to the table or column that it was meant for.
//!
//! The user resolves such a stop by dropping the target table, and giving the rule the new name. The same statement then
//! renames something onto a name that has a rule. That is harmless only because the target has no unruled copy any more,
//! so the checks pass it in that state, and the table is copied again.
use dm_schema::{
    AlterClauses, TableModel, TableName,
    ddl::{DdlKind, DdlStatement},
    quote_identifier,
};
use dm_worker_core::{
    added::moves_partition,
    checkpoint::StoredTable,
    rules::{OnlineDdlRole, Rules},
    transaction::{Statement, Transaction},
};
use dm_worker_db::failure::Failure;

use super::{
    condition_columns,
    failures::{renamed_copy, rule_conflict},
    have_same_rules, selects_values,
};
use crate::ddl::{
    facts::{Facts, RuleError},
    planning::{
        online::{OnlineAction, online_actions, replay::statements_for_original},
        table_change::{TableChange, model_before_swap},
    },
};

/// Rejects an event that separates a table or a column from its rule. Event filters make no difference, because the
/// rows that follow have the new names in any case.
pub(crate) fn check_rules_still_apply(
    facts: &Facts<'_>,
    statement: &Statement,
    transaction: &Transaction,
) -> Result<(), RuleError> {
    let catalog = facts.catalog;
    let included =
        |table: &StoredTable| table.includes_transaction(transaction.gtid.as_ref(), &transaction.end);

    let actions = online_actions(&statement.statements, &catalog.rules, catalog.online_ddls())?;
    for (part, action) in statement.statements.iter().zip(&actions) {
        let Some(subject) = part.subject() else { continue };
        match action {
            OnlineAction::CutOver(real) => check_swap(facts, subject, real, included)?,
            OnlineAction::Ordinary | OnlineAction::Reject(..) if part.kind.is_ddl() => {
                check_rename(facts, part)?;
                check_partition_move(&catalog.rules, part)?;
                // A table that has passed `check_rename` with other rules is copied again, and the load checks those.
                if !has_own_rules(&catalog.rules, subject) || changes_entry(&catalog.rules, part) {
                    continue;
                }

                let before = catalog.get(subject).filter(|table| !included(table));
                let change = TableChange::new(catalog, part, statement.sql_mode, before);
                match part.kind {
                    DdlKind::CreateTable | DdlKind::CreateTableLike => {
                        check_creation(facts, subject, &change)?
                    }
                    _ => check_alteration(facts, subject, &change)?,
                }
            }
            _ => {}
        }
    }
    Ok(())
}

fn has_own_rules(rules: &Rules, table: &TableName) -> bool {
    rules.transform.entry_for(table).is_some() && rules.migrates(table)
}

/// Returns whether a statement gives its table a name that selects another entry of the rules. A change of the letter case
/// does not, unless the task is case-sensitive.
fn changes_entry(rules: &Rules, part: &DdlStatement) -> bool {
    let (Some(old), Some(new)) = (part.subject(), &part.new_name) else { return false };
    rules.transform.entry_for(old) != rules.transform.entry_for(&new.name)
}

/// Rejects a statement that renames a table from or to a name that has rules.
fn check_rename(facts: &Facts<'_>, part: &DdlStatement) -> Result<(), RuleError> {
    let rules = &facts.catalog.rules;
    let (Some(old), Some(new)) = (part.subject(), &part.new_name) else { return Ok(()) };
    let new = &new.name;

    // A shadow table or a retired original has the values of its base table, but no rule names it.
    if rules.online_ddl_role(old) != OnlineDdlRole::Ordinary && rules.migrates(new) {
        for base in rules.possible_originals(old) {
            if rules.transform.entry_for(&base).is_some_and(selects_values)
                && !have_same_rules(rules, &base, new)
            {
                return Err(renamed_copy(old, &base, new).into());
            }
        }
    }

    if !changes_entry(rules, part) || !(rules.migrates(old) || rules.migrates(new)) {
        return Ok(());
    }

    // The old name can keep its rules, because the source may give it to another table, as a log rotation does.
    let keeps_rules =
        rules.transform.entry_for(old).is_none() || !rules.migrates(new) || have_same_rules(rules, old, new);
    if keeps_rules && target_table(facts, old)?.is_none() {
        return Ok(());
    }

    let reason = format!("it renames the table to {new}, and a rule applies to a table by its name");
    Err(rule_conflict(rules, old, new, &reason).into())
}

/// Rejects a statement that moves the rows of a partition between migrated tables, of which only one omits values.
fn check_partition_move(rules: &Rules, part: &DdlStatement) -> Result<(), Failure> {
    let [first, second] = part.tables.as_slice() else { return Ok(()) };
    let are_migrated = rules.migrates(first) && rules.migrates(second);
    if !moves_partition(part) || !are_migrated || have_same_rules(rules, first, second) {
        return Ok(());
    }

    for (table, other) in [(first, second), (second, first)] {
        if rules.transform.entry_for(table).is_some_and(selects_values) {
            let reason = format!("it moves rows between the table and {other}, which has other rules");
            return Err(rule_conflict(rules, table, table, &reason));
        }
    }
    Ok(())
}

fn target_table<'a>(facts: &Facts<'a>, source: &TableName) -> Result<Option<&'a TableModel>, RuleError> {
    match facts.catalog.rules.target_of(source)? {
        Some(target) => facts.target_table(&target),
        None => Ok(None),
    }
}

/// Rejects the creation of a table that its rules do not fit.
fn check_creation(facts: &Facts<'_>, table: &TableName, change: &TableChange<'_>) -> Result<(), RuleError> {
    let catalog = facts.catalog;
    let part = change.part;
    if part.if_not_exists && catalog.get(table).is_some() {
        return Ok(());
    }

    let created = match (part.kind, part.tables.get(1)) {
        (DdlKind::CreateTableLike, Some(template)) => match catalog.get(template) {
            // LIKE does not copy foreign keys.
            Some(stored) => Some(TableModel { foreign_keys: Vec::new(), ..stored.model()? }),
            None => facts.source_table(table)?.cloned(),
        },
        _ => change.after.clone(),
    };
    let Some(created) = created else { return Ok(()) };

    let rule = catalog.rules.transform.rule_for(table);
    let mut problems = rule.problems(&created);
    if problems.is_empty() {
        problems.extend(rule.forbidden_change(part, None, None));
    }
    if problems.is_empty() {
        return Ok(());
    }
    let reason = format!("they do not fit the new table: {}", problems.join("; "));
    Err(rule_conflict(&catalog.rules, table, table, &reason).into())
}

/// Rejects a change of a column or key that a rule depends on.
fn check_alteration(facts: &Facts<'_>, table: &TableName, change: &TableChange<'_>) -> Result<(), RuleError> {
    let rules = &facts.catalog.rules;
    if moves_partition(change.part) {
        return Ok(());
    }

    let rule = rules.transform.rule_for(table);
    let forbidden = rule.forbidden_change(change.part, change.before.as_ref(), change.after.as_ref());
    let Some(reason) = forbidden.or_else(|| find_lost_column(rules, table, change)) else { return Ok(()) };
    if has_rules_for_new_names(facts, table, change)? {
        return Ok(());
    }
    Err(rule_conflict(rules, table, table, &reason).into())
}

/// Returns whether the user has adapted a table's rules to a statement that renames columns: the rules fit the new
/// definition, no column loses its rule, and the target has none of the old names.
fn has_rules_for_new_names(
    facts: &Facts<'_>,
    table: &TableName,
    change: &TableChange<'_>,
) -> Result<bool, RuleError> {
    let rules = &facts.catalog.rules;
    let Some(clauses) = AlterClauses::parse(change.part.canonical()) else { return Ok(false) };
    let (Some(before), Some(after)) = (&change.before, &change.after) else { return Ok(false) };

    let rule = rules.transform.rule_for(table);
    let named = value_columns(rules, table);
    let is_lost = |name: &String| {
        let Some(old) = before.column(name) else { return false };
        let Some(new) = clauses.new_name_of(name) else { return true };
        !old.is_named(new) && !has_same_column_rule(rules, table, name, new)
    };
    if clauses.renamed_columns().next().is_none()
        || named.iter().any(is_lost)
        || !rule.problems(after).is_empty()
    {
        return Ok(false);
    }

    let Some(on_target) = target_table(facts, table)? else { return Ok(true) };
    Ok(clauses.renamed_columns().all(|(old, _)| on_target.column(old).is_none()))
}

/// Returns whether the rules treat a column's values in the same way under the names `old` and `new`.
fn has_same_column_rule(rules: &Rules, table: &TableName, old: &str, new: &str) -> bool {
    let Some(entry) = rules.transform.entry_for(table) else { return true };
    let is_same = |first: &str, second: &str| first.to_lowercase() == second.to_lowercase();
    let is_excluded = |name: &str| entry.excluded_columns.iter().any(|own| is_same(own, name));
    let choice =
        |name: &str| entry.latin1.iter().find(|(own, _)| is_same(own, name)).map(|(_, choice)| *choice);

    // The row condition would read another column after the rename.
    let is_in_condition = condition_columns(rules, table).iter().any(|own| is_same(own, old));
    !is_in_condition && is_excluded(old) == is_excluded(new) && choice(old) == choice(new)
}

/// Describes how a statement renames or drops a column of the row condition, or renames one with a latin1 choice.
fn find_lost_column(rules: &Rules, table: &TableName, change: &TableChange<'_>) -> Option<String> {
    let clauses = AlterClauses::parse(change.part.canonical())?;
    let named = value_columns(rules, table);
    let is_named = |name: &str| named.iter().any(|own| own.to_lowercase() == name.to_lowercase());

    for (old, new) in clauses.renamed_columns() {
        if is_named(old) || is_named(new) {
            let old = quote_identifier(old);
            let new = quote_identifier(new);
            return Some(format!(
                "it renames column {old} to {new}, and a rule applies to a column by its name"
            ));
        }
    }

    let is_dropped = |name: &&String| {
        let is_added_again = change.after.as_ref().is_some_and(|after| after.column(name).is_some());
        clauses.new_name_of(name).is_none() && !is_added_again
    };
    let in_condition = condition_columns(rules, table);
    let dropped = in_condition.iter().find(is_dropped)?;
    Some(format!("it drops column {}, which the row condition uses", quote_identifier(dropped)))
}

/// Returns the names of the columns by which a table's rules decide which values reach the target.
fn value_columns(rules: &Rules, table: &TableName) -> Vec<String> {
    let mut names = condition_columns(rules, table);
    if let Some(entry) = rules.transform.entry_for(table) {
        names.extend(entry.excluded_columns.iter().chain(entry.latin1.keys()).cloned());
    }
    names
}

/// Checks the statements that an online schema change has run on `shadow`, which now replaces the table `real`.
fn check_swap(
    facts: &Facts<'_>,
    shadow: &TableName,
    real: &TableName,
    included: impl Fn(&StoredTable) -> bool,
) -> Result<(), RuleError> {
    let catalog = facts.catalog;
    if !has_own_rules(&catalog.rules, real) {
        return Ok(());
    }

    let online = catalog.online_ddls().iter().find(|change| change.shadow_table() == *shadow);
    let statements = online.map(statements_for_original).transpose()?.unwrap_or_default();
    let mut expected = model_before_swap(catalog, real, online, included);
    for change in TableChange::of_replay(&statements, expected.clone()) {
        check_alteration(facts, real, &change)?;
        expected = change.after.or(expected);
    }

    // A statement that the task has not seen may have renamed a column, whose values healing would then copy.
    let swapped = match catalog.get(shadow) {
        Some(stored) => Some(stored.model()?),
        None => facts.source_table(real)?.cloned(),
    };
    let (Some(expected), Some(swapped)) = (expected, swapped) else { return Ok(()) };
    for name in value_columns(&catalog.rules, real) {
        if expected.column(&name).is_some() && swapped.column(&name).is_none() {
            let reason = format!(
                "shadow table {shadow} lacks column {}, and no statement that the task has seen drops it",
                quote_identifier(&name)
            );
            return Err(rule_conflict(&catalog.rules, real, real, &reason).into());
        }
    }
    Ok(())
}
