//! Adds clauses to a statement that alters one table, or removes some.

use std::fmt;

use super::alter_statement::{AlterStatement, Clause, ClauseKind};
use crate::{
    alter_table::{Operation, Renamed, parse_clauses},
    lex::{Cursor, tokenize},
    model::same_name,
    sql_mode::SqlMode,
};

/// The clauses of an ALTER TABLE. `Display` prints the statement.
#[derive(Debug, Clone)]
pub struct AlterClauses(AlterStatement);

impl AlterClauses {
    /// Parses a canonical ALTER TABLE, CREATE INDEX or DROP INDEX. Returns `None` for other statements, and for partition
    /// operations, which accept no further clauses.
    pub fn parse(sql: &str) -> Option<Self> {
        let alter = match index_statement_as_alter(sql) {
            Some(alter) => AlterStatement::parse(&alter)?,
            None => AlterStatement::parse(sql).filter(AlterStatement::is_alter_table)?,
        };
        alter.clauses.iter().all(|part| part.kind != ClauseKind::Partitions).then_some(Self(alter))
    }

    /// Adds a clause before the others.
    pub fn prepend(&mut self, clause: String) {
        self.0.clauses.insert(0, Clause { text: clause, kind: ClauseKind::Other });
    }

    /// Removes the ALTER COLUMN clauses of a column.
    pub fn remove_alter_column(&mut self, column: &str) {
        self.0
            .clauses
            .retain(|part| !matches!(&part.kind, ClauseKind::AlterColumn(name) if same_name(name, column)));
    }

    /// Returns the ALTER COLUMN clauses of a column.
    pub fn alter_column(&self, column: &str) -> impl Iterator<Item = &str> {
        let alters = move |part: &&Clause| matches!(&part.kind, ClauseKind::AlterColumn(name) if same_name(name, column));
        self.0.clauses.iter().filter(alters).map(|part| part.text.as_str())
    }

    /// Removes the clauses that rename the table. Returns `None` if there is none, or if no other change would be left.
    pub fn without_rename(mut self) -> Option<Self> {
        let count = self.0.clauses.len();
        self.0.clauses.retain(|part| !only_renames_table(part));

        let has_renamed = self.0.clauses.len() < count;
        let has_other_changes = self.0.clauses.iter().any(|part| part.kind != ClauseKind::AlgorithmOrLock);
        (has_renamed && has_other_changes).then_some(self)
    }

    /// Sets the ALGORITHM clause and removes any LOCK clause.
    pub fn set_algorithm(&mut self, algorithm: &str) {
        self.0.clauses.retain(|part| part.kind != ClauseKind::AlgorithmOrLock);
        self.prepend(format!("ALGORITHM={algorithm}"));
    }

    /// Returns the old and the new name of each column that the statement renames.
    pub fn renamed_columns(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.clauses.iter().filter_map(|part| match &part.kind {
            ClauseKind::ChangeColumn(old, new) if !same_name(old, new) => Some((old.as_str(), new.as_str())),
            _ => None,
        })
    }

    /// Returns the name that an existing column has after the statement, or `None` if it is dropped.
    pub fn new_name_of<'n>(&'n self, column: &'n str) -> Option<&'n str> {
        for part in &self.0.clauses {
            match &part.kind {
                ClauseKind::DropColumn(name) if same_name(name, column) => return None,
                ClauseKind::ChangeColumn(old, new) if same_name(old, column) => return Some(new),
                _ => {}
            }
        }
        Some(column)
    }
}

impl fmt::Display for AlterClauses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clauses: Vec<String> = self.0.clauses.iter().map(|part| part.text.clone()).collect();
        f.write_str(&self.0.sql_with(&clauses))
    }
}

/// Returns whether a clause renames the table, and no partitioning clause follows it.
fn only_renames_table(part: &Clause) -> bool {
    let clauses = parse_clauses(&part.text);
    matches!(clauses.as_deref(), Ok([clause]) if clause.operation == Operation::Rename(Renamed::Table))
}

/// Rewrites CREATE INDEX or DROP INDEX as ALTER TABLE, without the ALGORITHM and LOCK options.
fn index_statement_as_alter(sql: &str) -> Option<String> {
    let tokens = tokenize(sql, SqlMode::default()).ok()?;
    let mut c = Cursor::new(&tokens);
    let verb = if c.eat_word("CREATE") {
        "ADD"
    } else if c.eat_word("DROP") {
        "DROP"
    } else {
        return None;
    };

    let index_start = c.offset();
    c.eat_any_word(&["UNIQUE", "FULLTEXT", "SPATIAL"]);
    if !c.eat_word("INDEX") {
        return None;
    }
    c.seek(tokens.iter().position(|token| token.is_word("ON"))?);
    let index = &sql[index_start..c.end_of_last()];

    c.take();
    let table_start = c.offset();
    while c.eat_identifier().is_some() && c.eat_punct('.') {}
    let table_end = c.end_of_last();

    c.skip_parens();
    if c.is_any_word(&["WAIT", "NOWAIT"]) {
        return None;
    }
    while !c.at_end() && !c.is_any_word(&["ALGORITHM", "LOCK"]) {
        c.take();
    }

    let table = sql.get(table_start..table_end)?;
    let rest = sql.get(table_end..c.end_of_last())?;
    Some(format!("ALTER TABLE {table} {verb} {index}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_statements_become_alter_table() {
        let with_force = |sql: &str| {
            let mut clauses = AlterClauses::parse(sql)?;
            clauses.prepend("FORCE".to_owned());
            Some(clauses.to_string())
        };
        assert_eq!(
            with_force("CREATE UNIQUE INDEX `k` USING BTREE ON `d`.`t` (`a`) COMMENT 'on' LOCK=NONE")
                .unwrap(),
            "ALTER TABLE `d`.`t` FORCE, ADD UNIQUE INDEX `k` USING BTREE (`a`) COMMENT 'on'"
        );
        assert_eq!(
            with_force("DROP INDEX `k` ON `d`.`t`").unwrap(),
            "ALTER TABLE `d`.`t` FORCE, DROP INDEX `k`"
        );
        for other in [
            "CREATE OR REPLACE INDEX `k` ON `t` (`a`)",
            "ALTER TABLE `t` DROP PARTITION `p`",
            "DROP TABLE `t`",
        ] {
            assert_eq!(with_force(other), None, "{other}");
        }
    }
}
