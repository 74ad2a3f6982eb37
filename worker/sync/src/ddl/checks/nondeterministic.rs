//! Rejects new columns that each server would fill with different values. Existing rows would differ, and
//! later changes would match the wrong rows.
use dm_schema::{
    SqlMode, TableModel,
    alter_table::{AlterTable, Operation},
    lex::tokenize,
};
use dm_target::DdlStep;
use dm_worker_core::checkpoint::reload_table_steps;

use crate::ddl::{
    facts::{Facts, RuleError},
    plan::{ddl_rejection, step_table},
};

/// Functions whose results differ between servers even in identical sessions. Defaults that use sequences are
/// rejected elsewhere.
const NONDETERMINISTIC_FUNCTIONS: [&str; 18] = [
    "CONNECTION_ID",
    "CURRENT_ROLE",
    "CURRENT_USER",
    "DATABASE",
    "LAST_INSERT_ID",
    "RAND",
    "RANDOM_BYTES",
    "SCHEMA",
    "SESSION_USER",
    "SYSDATE",
    "SYSTEM_USER",
    "SYS_GUID",
    "USER",
    "UUID",
    "UUID_SHORT",
    "UUID_V4",
    "UUID_V7",
    "VERSION",
];

/// Rejects a statement that adds a column with nondeterministic values to a table that has rows.
pub(crate) fn check_new_column_values(facts: &Facts<'_>, steps: &[DdlStep]) -> Result<(), RuleError> {
    for step in steps {
        let sql = String::from_utf8_lossy(&step.sql);
        if !may_add_nondeterministic_column(&sql) {
            continue;
        }

        let Some(target) = step_table(step) else { continue };
        let Some(model) = facts.target_table(&target)? else { continue };
        let Some((column, reason)) = find_nondeterministic_column(model, &sql) else { continue };
        if !facts.target_has_rows(&target)? {
            continue;
        }

        let message = format!(
            "the existing rows of table {target} would get different values in column {column} than on \
             the source: {reason}"
        );
        return Err(ddl_rejection(&message)
            .workaround(format!(
                "To copy the table again with the source's values, {}. If the values may differ, use \
                 binlog replace to replace the statement with itself.",
                reload_table_steps(&target)
            ))
            .into());
    }
    Ok(())
}

/// Returns whether the keywords of a statement call for the full check, which queries the target.
fn may_add_nondeterministic_column(sql: &str) -> bool {
    let Some(alter) = AlterTable::recognise(sql) else { return false };
    alter.possible_clauses().any(|clause| matches!(clause.operation, Operation::Add(_) | Operation::AddList))
        && alter.clauses.iter().any(|clause| {
            clause.mentions_any(&["AUTO_INCREMENT", "SERIAL"])
                || clause.mentions_any(&NONDETERMINISTIC_FUNCTIONS)
        })
}

/// Returns the first added column whose values would differ between servers, with the reason.
fn find_nondeterministic_column(before: &TableModel, sql: &str) -> Option<(String, &'static str)> {
    // A statement that does not fit the definition is not executed anyway.
    let added = before.columns_added(sql, SqlMode::default()).ok()?;
    for column in added {
        if column.auto_increment && before.identity_key().is_none() {
            return Some((
                column.name,
                "the table has no key, so each server numbers the rows in its own order",
            ));
        }
        if is_nondeterministic(column.default.as_deref().unwrap_or_default()) {
            return Some((column.name, "the default value is nondeterministic"));
        }
    }
    None
}

fn is_nondeterministic(expression: &str) -> bool {
    let Ok(tokens) = tokenize(expression, SqlMode::default()) else { return false };
    let is_called = |function: &&str| {
        tokens.iter().enumerate().any(|(at, token)| {
            let has_arguments = tokens.get(at + 1).is_some_and(|next| next.is_punct('('));
            token.is_word(function) && (has_arguments || function.starts_with("CURRENT_"))
        })
    };
    NONDETERMINISTIC_FUNCTIONS.iter().any(is_called)
}

#[cfg(test)]
mod tests {
    use dm_schema::TableDefaults;

    use super::*;

    fn rejected_column(create: &str, alter: &str) -> Option<String> {
        let mode = SqlMode::default();
        let before = TableModel::parse_create(create, mode, "d", &TableDefaults::default()).unwrap();
        find_nondeterministic_column(&before, alter)
            .filter(|_| may_add_nondeterministic_column(alter))
            .map(|(column, _)| column)
    }

    #[test]
    fn detects_new_columns_with_nondeterministic_values() {
        let (plain, keyed) = ("CREATE TABLE t (a INT, KEY a (a))", "CREATE TABLE t (a INT PRIMARY KEY)");
        for (create, change, differs) in [
            (plain, "ADD id INT AUTO_INCREMENT PRIMARY KEY", true),
            (plain, "ADD COLUMN (id SERIAL)", true),
            (keyed, "ADD id INT AUTO_INCREMENT UNIQUE", false),
            // The column already has its values.
            (plain, "MODIFY a INT AUTO_INCREMENT PRIMARY KEY", false),
            (plain, "CHANGE a id INT AUTO_INCREMENT PRIMARY KEY, ADD b INT", false),
            (keyed, "ADD id CHAR(36) DEFAULT (uuid())", true),
            (keyed, "ADD id VARCHAR(99) DEFAULT current_user", true),
            (keyed, "ADD id VARCHAR(9) DEFAULT 'uuid()', ADD uuid INT DEFAULT 3", false),
            (keyed, "ADD id DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)", false),
            // The default applies only to future rows, whose values are in the binlog.
            (keyed, "ALTER a SET DEFAULT (uuid()), ADD id INT", false),
        ] {
            let found = rejected_column(create, &format!("ALTER TABLE `d`.`t` {change}"));
            assert_eq!(found.as_deref(), differs.then_some("id"), "{change}");
        }
    }
}
