//! Dropping a column of a composite unique key. MySQL shortens the key, while MariaDB rejects the statement.
use dm_schema::{
    Key, SqlMode, TableModel,
    alter_table::{AlterTable, Dropped, Operation},
    ddl::DdlKind,
    quote_identifier,
};
use dm_worker_core::transaction::Statement;

use crate::ddl::facts::{Facts, RuleError};

/// Adds clauses that redefine each unique key from which an ALTER TABLE drops a column, if the target is
/// MariaDB and the source is not.
pub(crate) fn redefine_shortened_keys(facts: &Facts<'_>, statement: &mut Statement) -> Result<(), RuleError> {
    for part in &mut statement.statements {
        let drops = part.canonical().to_ascii_uppercase().contains("DROP");
        if !facts.dialect.is_to_mariadb() || part.kind != DdlKind::AlterTable || !drops {
            continue;
        }

        let Some(subject) = part.subject() else { continue };
        let Some(before) = facts.table_before(subject)? else { continue };
        let added = shortened_key_clauses(&before, part.canonical());
        if !added.is_empty() {
            part.insert_text(&[(part.canonical().len(), added)]);
        }
    }
    Ok(())
}

/// Returns the DROP and ADD clauses for the unique keys that a statement shortens, each preceded by a comma.
fn shortened_key_clauses(before: &TableModel, sql: &str) -> String {
    let mut after = before.clone();
    // A statement that does not fit the definition is not executed anyway.
    if after.apply_alter(sql, SqlMode::default()).is_err() {
        return String::new();
    }

    let mut added = String::new();
    for key in before.unique_keys().filter(|key| !drops_key(sql, key)) {
        let same = |other: &&Key| other.name.eq_ignore_ascii_case(&key.name);
        let Some(left) = after.unique_keys().find(same).filter(|left| left.parts.len() < key.parts.len())
        else {
            continue;
        };

        let part = |part: &dm_schema::KeyPart| {
            let name = quote_identifier(part.column.as_ref()?);
            let prefix = part.prefix.map(|n| format!("({n})")).unwrap_or_default();
            Some(format!("{name}{prefix}{}", if part.descending { " DESC" } else { "" }))
        };
        let Some(parts) = left.parts.iter().map(part).collect::<Option<Vec<_>>>() else { continue };

        let name = quote_identifier(&key.name);
        let (drop, add) = if key.primary {
            ("PRIMARY KEY".to_owned(), "PRIMARY KEY".to_owned())
        } else {
            (format!("KEY {name}"), format!("UNIQUE KEY {name}"))
        };
        added.push_str(&format!(", DROP {drop}, ADD {add} ({})", parts.join(", ")));
    }
    added
}

/// Returns whether a statement drops the key explicitly. A statement that cannot be parsed may do so.
fn drops_key(sql: &str, key: &Key) -> bool {
    let Ok(alter) = AlterTable::parse(sql) else { return true };
    alter.possible_clauses().any(|clause| match clause.operation {
        Operation::Drop(Dropped::PrimaryKey) => key.primary,
        Operation::Drop(Dropped::Index | Dropped::Constraint) => {
            // Only MariaDB has IF EXISTS, and its statements need no shortened keys, so a conditional clause is
            // ignored.
            !clause.is_conditional && clause.name().is_some_and(|name| name.eq_ignore_ascii_case(&key.name))
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use dm_schema::TableDefaults;

    use super::*;

    #[test]
    fn a_key_that_loses_a_column_is_redefined() {
        let create = "CREATE TABLE t (a INT, b INT, c VARCHAR(9), d INT, PRIMARY KEY (d, a), UNIQUE KEY k (a, c(3)), KEY p (a, b), UNIQUE u (b))";
        let before =
            TableModel::parse_create(create, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        for (change, added) in [
            (
                "DROP a",
                ", DROP PRIMARY KEY, ADD PRIMARY KEY (`d`), DROP KEY `k`, ADD UNIQUE KEY `k` (`c`(3))",
            ),
            ("DROP COLUMN a, DROP KEY k, DROP PRIMARY KEY", ""),
            ("DROP b, ADD x INT", ""),
            ("DROP INDEX k", ""),
        ] {
            assert_eq!(
                shortened_key_clauses(&before, &format!("ALTER TABLE `d`.`t` {change}")),
                added,
                "{change}"
            );
        }
    }
}
