//! Determines which tables a change of rules adds, and whether a DDL statement affects them.
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement, SequenceUse},
};
use dm_worker_db::failure::Failure;

use crate::{
    rules::{Rules, parse_rules_text},
    status::Lookalikes,
};

/// A task's rules before and after a change.
pub struct RuleChange {
    pub previous: Rules,
    pub newer: Rules,
}

/// The tables whose rows or definitions a statement changes.
#[derive(Debug, PartialEq, Eq)]
pub enum AffectedTables<'s> {
    /// The statement changes no added table.
    Others,
    /// The statement changes added tables, and no other migrated table.
    Added,
    /// The statement changes this added table and other migrated tables. Once the added table is copied, the
    /// statement can be neither skipped nor executed.
    Both(&'s TableName),
}

impl RuleChange {
    /// Parses both sets of rules from their stored texts.
    pub fn parse(previous: &str, newer: &str) -> Result<Self, Failure> {
        Ok(Self { previous: parse_rules_text(previous)?, newer: parse_rules_text(newer)? })
    }

    pub fn with_lookalikes(self, lookalikes: &Lookalikes) -> Self {
        Self {
            previous: self.previous.with_lookalikes(lookalikes),
            newer: self.newer.with_lookalikes(lookalikes),
        }
    }

    /// Returns whether the change adds this table, or this entire database.
    pub fn adds(&self, name: &TableName) -> bool {
        self.newer.migrates(name) && !self.previous.migrates(name)
    }

    /// Classifies a statement by whether it changes added tables, other migrated tables, or both. `copied`
    /// lists the added tables that the load has found.
    pub fn affected_tables<'s>(
        &self,
        statement: &'s [DdlStatement],
        current_rules: &Rules,
        copied: impl Iterator<Item = &'s TableName> + Clone,
    ) -> AffectedTables<'s> {
        let mut added = None;
        let mut others = false;
        for part in statement.iter().filter(|part| !matches!(part.kind, DdlKind::Skip(_))) {
            for name in objects_changed_by(part) {
                if self.adds(name) {
                    added = Some(name);
                } else if current_rules.migrates(name) {
                    others = true;
                }
                if part.kind == DdlKind::DropDatabase {
                    added = added.or_else(|| copied.clone().find(|table| table.schema == name.schema));
                }
            }
        }

        match added {
            Some(name) if others => AffectedTables::Both(name),
            Some(_) => AffectedTables::Added,
            None => AffectedTables::Others,
        }
    }
}

/// Returns the tables, or the database, whose rows or definitions a statement changes.
pub fn objects_changed_by(part: &DdlStatement) -> Vec<&TableName> {
    if moves_partition(part) {
        return part.tables.iter().collect();
    }
    part.subject().into_iter().chain(part.new_name.as_ref().map(|new| &new.name)).collect()
}

/// Returns the migrated source tables that a statement creates, changes or removes.
pub fn changed_tables(rules: &Rules, parts: &[DdlStatement]) -> Vec<TableName> {
    let is_about_tables = |part: &&DdlStatement| {
        !matches!(part.kind, DdlKind::Skip(_)) && part.sequences != SequenceUse::Subject
    };
    let named = parts.iter().filter(is_about_tables).flat_map(objects_changed_by);
    let is_migrated =
        |name: &&TableName| !name.is_schema() && rules.target_of(name).is_ok_and(|to| to.is_some());

    let mut tables: Vec<TableName> = named.filter(is_migrated).cloned().collect();
    tables.sort();
    tables.dedup();
    tables
}

/// Returns whether a statement moves rows between a partition and another table.
pub fn moves_partition(part: &DdlStatement) -> bool {
    part.alter_table().is_some_and(|alter| alter.moves_partition())
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, ddl::parse};

    use super::*;

    #[test]
    fn a_statement_changes_added_tables_or_others_or_both() {
        let rules = |tables: &str| format!("[false,[[],[]],[[{tables}],[]],[],null]");
        let newer = rules(r#"["shop","old"],["shop","new"],["crm","*"]"#);
        let addition = RuleChange::parse(&rules(r#"["shop","old"]"#), &newer).unwrap();
        let copied = [TableName::new("shop", "new"), TableName::new("crm", "t")];
        for (sql, expected) in [
            ("ALTER TABLE old ADD FOREIGN KEY (a) REFERENCES new (a)", AffectedTables::Others),
            ("ALTER DATABASE shop CHARACTER SET latin1", AffectedTables::Others),
            ("DROP TABLE old, elsewhere.t", AffectedTables::Others),
            ("TRUNCATE TABLE new", AffectedTables::Added),
            ("DROP TABLE new, crm.gone, elsewhere.t", AffectedTables::Added),
            ("RENAME TABLE elsewhere.t TO crm.t", AffectedTables::Added),
            ("DROP DATABASE crm", AffectedTables::Added),
            ("DROP DATABASE shop", AffectedTables::Both(&copied[0])),
            ("DROP TABLE old, new", AffectedTables::Both(&copied[0])),
            ("RENAME TABLE old TO crm.t", AffectedTables::Both(&copied[1])),
            ("ALTER TABLE old EXCHANGE PARTITION p WITH TABLE new", AffectedTables::Both(&copied[0])),
        ] {
            let statement = parse(sql, SqlMode::default(), "shop").unwrap();
            assert_eq!(
                addition.affected_tables(&statement, &addition.newer, copied.iter()),
                expected,
                "{sql}"
            );
        }
    }
}
