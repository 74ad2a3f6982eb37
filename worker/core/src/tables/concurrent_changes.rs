//! Finds the changes that another client has made to a target table while the worker was altering it.
//!
//! The worker reads a definition before and after its statement, and holds no lock in between. Its statement may even have
//! waited for the user's long ALTER TABLE. A part that has changed is therefore the worker's own only if its statement
//! refers to that part.
use std::collections::BTreeSet;

use dm_schema::{
    Column, ColumnAttribute, Difference, Key, SqlMode, TableModel, TableOption, TypeKind,
    alter_table::{AlterTable, Operation, PartitionOperation},
    lex::{Token, tokenize_or_empty},
    quote_identifier,
};

use super::unexplained::{UnmodelledPart, is_generated_key, unmodelled_parts};

/// The keywords with which a statement creates, changes or drops an index.
const INDEX_KEYWORDS: [&str; 9] =
    ["KEY", "INDEX", "UNIQUE", "CONSTRAINT", "SERIAL", "REFERENCES", "FULLTEXT", "SPATIAL", "VECTOR"];

/// A definition that the target has printed.
pub(super) struct ObservedTable {
    model: TableModel,
    unmodelled: Vec<UnmodelledPart>,
}

impl ObservedTable {
    /// `model` must have explicit collations.
    pub(super) fn new(model: TableModel, create: &str) -> Self {
        Self { model, unmodelled: unmodelled_parts(create) }
    }
}

/// The keywords and the names in the worker's statements.
#[derive(Default)]
pub(super) struct OwnStatements {
    words: BTreeSet<String>,
    sets_default_collation: bool,
}

impl OwnStatements {
    pub(super) fn add(&mut self, sql: &str) {
        let tokens = tokenize_or_empty(sql, SqlMode::default());
        self.sets_default_collation |= sets_default_collation(&tokens);
        self.words.extend(tokens.iter().filter_map(|token| Some(token.identifier()?.to_lowercase())));
    }

    /// Describes a change of the table `after` that the statements cannot have made, or returns `None` if there is
    /// none. `before` has the earlier definitions of all tables of the statements.
    pub(super) fn concurrent_change(
        &self,
        before: &[ObservedTable],
        after: &ObservedTable,
    ) -> Option<String> {
        // A table that the statements have created has no earlier definition to compare with.
        if self.has("CREATE") && self.has("TABLE") {
            return None;
        }
        // After a rename, the most similar table is the predecessor.
        let candidates =
            before.iter().filter(|table| self.has("RENAME") || table.model.name == after.model.name);
        let mut fewest: Option<Vec<String>> = None;
        for candidate in candidates {
            let changes = self.other_changes(candidate, after);
            if changes.is_empty() {
                return None;
            } else if fewest.as_ref().is_none_or(|fewest| changes.len() < fewest.len()) {
                fewest = Some(changes);
            }
        }
        fewest?.pop().map(|part| format!("another client has changed {part} on the target"))
    }

    /// Names the parts that differ although the statements do not refer to them.
    fn other_changes(&self, before: &ObservedTable, after: &ObservedTable) -> Vec<String> {
        let differences = before.model.diff(&after.model).into_iter();
        let modelled =
            differences.filter_map(|difference| self.unrelated_part(difference, &before.model, &after.model));
        let count = |table: &ObservedTable, part| table.unmodelled.iter().filter(|own| *own == part).count();
        let has_generated_key = after.model.columns.iter().any(is_generated_key);
        let unmodelled = after
            .unmodelled
            .iter()
            .filter(|part| count(after, *part) > count(before, *part) && !self.has(part.keyword))
            .filter(|part| part.keyword != "INVISIBLE" || !has_generated_key);
        modelled.chain(unmodelled.map(|part| part.description.clone())).collect()
    }

    /// Names the part that differs, unless the statements refer to it.
    fn unrelated_part(
        &self,
        difference: Difference<'_>,
        before: &TableModel,
        after: &TableModel,
    ) -> Option<String> {
        let column = |column: &Column| format!("column {}", quote_identifier(&column.name));
        let index = |key: &Key| format!("index {}", quote_identifier(&key.name));
        let (is_own, part) = match difference {
            Difference::ColumnAdded(own) | Difference::ColumnRemoved(own) => {
                (self.has(&own.name) || is_generated_key(own), column(own))
            }
            Difference::ColumnChanged { new, attribute, .. } => {
                (self.may_change_column(new, attribute), column(new))
            }
            Difference::KeyAdded(key) => {
                let is_changed =
                    before.keys.iter().any(|old| old.name == key.name && self.may_change_index(old));
                (is_changed || self.may_add_index(key, after), index(key))
            }
            Difference::KeyRemoved(key) | Difference::KeyRenamed { old: key, .. } => {
                (self.may_change_index(key), index(key))
            }
            // Renaming a table or a column also changes the text of foreign keys, so they are only counted.
            Difference::ForeignKeyAdded(_) | Difference::ForeignKeyRemoved(_) => (
                before.foreign_keys.len() == after.foreign_keys.len()
                    || self.has_any(&["FOREIGN", "CONSTRAINT", "REFERENCES"]),
                "a foreign key".to_owned(),
            ),
            Difference::OptionChanged(TableOption::Charset | TableOption::Collation) => {
                (self.sets_default_collation, "the default collation".to_owned())
            }
            Difference::OptionChanged(TableOption::Engine) => {
                (self.has("ENGINE"), "the storage engine".to_owned())
            }
            Difference::ColumnMoved(_) | Difference::OptionChanged(_) => return None,
        };
        (!is_own).then_some(part)
    }

    fn may_change_column(&self, column: &Column, attribute: ColumnAttribute) -> bool {
        // Any ALTER TABLE can give a TIMESTAMP its implicit attributes, and print an expression differently.
        let is_implicit = column.ty.kind == TypeKind::Timestamp
            || (attribute == ColumnAttribute::Default
                && column.default.as_ref().is_some_and(|text| text.ends_with(')')));
        is_implicit || self.has_any(&[&column.name, "CONVERT"])
    }

    fn may_change_index(&self, key: &Key) -> bool {
        self.has_any(&[&key.name, "CONVERT", "ENGINE"]) || key_columns(key).any(|name| self.has(name))
    }

    fn may_add_index(&self, key: &Key, table: &TableModel) -> bool {
        // The server names an index after its first column, unless the statement has a name.
        let has_own_name = self.has(&key.name)
            || key.primary
            || key_columns(key).take(1).all(|name| key.name.starts_with(name));
        let has_own_kind = !key.special || self.has(&key.keyword.0);
        let is_defined = has_own_name && has_own_kind && key_columns(key).all(|name| self.has(name));
        let is_renamed = self.has("RENAME") && self.has(&key.name);
        let is_generated = key.primary && table.columns.iter().any(is_generated_key);
        is_generated || (self.has_any(&INDEX_KEYWORDS) && (is_defined || is_renamed))
    }

    fn has(&self, word: &str) -> bool {
        self.words.contains(&word.to_lowercase())
    }

    fn has_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.has(word))
    }
}

fn key_columns(key: &Key) -> impl Iterator<Item = &str> {
    key.parts.iter().filter_map(|part| part.column.as_deref())
}

/// Returns whether a statement names a character set or a collation outside the definition of a column.
fn sets_default_collation(tokens: &[Token<'_>]) -> bool {
    const KEYWORDS: [&str; 4] = ["CHARSET", "CHARACTER", "CHAR", "COLLATE"];

    match AlterTable::from_tokens(tokens) {
        Ok(alter) => alter.clauses.iter().any(|clause| {
            // The values of a new partition may call CHAR().
            let adds_partition = clause.operation == Operation::Partition(PartitionOperation::Add);
            !clause.operation.has_definitions() && !adds_partition && clause.mentions_any(&KEYWORDS)
        }),
        Err(_) => tokens.iter().any(|token| KEYWORDS.iter().any(|keyword| token.is_word(keyword))),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use dm_schema::TableDefaults;

    use super::*;

    const CREATE: &str =
        "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9), n INT, KEY k (s, n)) CHARSET latin1";

    /// Returns the verdict on a table that has had both the `other` clauses and the worker's `own`.
    fn verdict(own: &str, other: &str) -> String {
        let before =
            TableModel::parse_create(CREATE, SqlMode::default(), "d", &TableDefaults::default()).unwrap();
        let mut after = before.clone();
        for clauses in [other, own] {
            after.apply_alter(&format!("ALTER TABLE t {clauses}"), SqlMode::default()).unwrap();
        }
        let mut statements = OwnStatements::default();
        statements.add(&format!("ALTER TABLE t {own}"));
        let after = ObservedTable::new(after, &format!("{CREATE} {other} {own}"));
        statements.concurrent_change(&[ObservedTable::new(before, CREATE)], &after).unwrap_or_default()
    }

    #[test]
    fn the_effects_of_a_statement_are_its_own() {
        for own in [
            "ADD x SERIAL FIRST",
            "DROP n",
            "CHANGE s title TEXT, DROP KEY k, ADD FULLTEXT (title)",
            "RENAME COLUMN n TO m, RENAME KEY k TO l",
            "ADD KEY (s), ADD KEY (s, id)",
            "ADD CONSTRAINT f FOREIGN KEY (n) REFERENCES p (id)",
            "DROP PRIMARY KEY, ADD PRIMARY KEY (n)",
            "CONVERT TO CHARACTER SET utf8mb4",
            "ADD x DECIMAL(5, 2), COMMENT 'text' CHARSET ascii",
        ] {
            assert_eq!(verdict(own, "FORCE"), "", "{own}");
        }
    }

    #[test]
    fn a_part_to_which_the_statement_does_not_refer_is_named() {
        for (own, other, part) in [
            ("ADD x INT", "ADD y INT", "column `y`"),
            ("ADD x INT", "ALTER n SET DEFAULT 1", "column `n`"),
            ("ADD x INT", "DROP KEY k", "index `k`"),
            ("MODIFY n BIGINT", "ADD KEY (n)", "index `n`"),
            ("ADD KEY (s, id)", "ADD KEY reports (s)", "index `reports`"),
            ("ADD KEY own (s)", "ADD FULLTEXT (s)", "index `s`"),
            ("ADD x TEXT CHARSET ascii", "CHARSET utf8mb4", "the default collation"),
            ("RENAME u", "COMMENT 'mine'", "the comment \"mine\""),
            ("FORCE", "ADD FOREIGN KEY (id) REFERENCES p (id)", "a foreign key"),
        ] {
            assert_eq!(verdict(own, other), format!("another client has changed {part} on the target"));
        }
    }
}
