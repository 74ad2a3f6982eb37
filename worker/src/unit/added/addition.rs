//! Determines which tables a change of rules adds, and whether a DDL statement affects them.
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

use crate::{
    failure::Failure,
    rules::{Rules, stored::rules_of},
};

/// A task's rules before and after a change.
pub struct Addition {
    pub former: Rules,
    pub newer: Rules,
}

/// The tables whose rows or definitions a statement changes.
#[derive(Debug, PartialEq, Eq)]
pub enum Changed<'s> {
    /// The statement changes no added table.
    Others,
    /// The statement changes added tables, and no other migrated table.
    Added,
    /// The statement changes this added table and other migrated tables. Once the added table is copied, the
    /// statement can be neither skipped nor executed.
    Both(&'s TableName),
}

impl Addition {
    /// Parses both sets of rules from their stored texts.
    pub fn of(previous: &str, newer: &str) -> Result<Self, Failure> {
        Ok(Self { former: rules_of(previous)?, newer: rules_of(newer)? })
    }

    /// Returns whether the change adds this table, or this entire database.
    pub fn has(&self, name: &TableName) -> bool {
        self.newer.migrates(name) && !self.former.migrates(name)
    }

    /// Classifies a statement by whether it changes added tables, other migrated tables, or both. `copied`
    /// lists the added tables that the load has found.
    pub fn changed<'s>(
        &self,
        statement: &'s [DdlStatement],
        current_rules: &Rules,
        copied: impl Iterator<Item = &'s TableName> + Clone,
    ) -> Changed<'s> {
        let (mut added, mut others) = (None, false);
        for part in statement.iter().filter(|part| !matches!(part.kind, DdlKind::Skip(_))) {
            for name in changed_by(part) {
                if self.has(name) {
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
            Some(name) if others => Changed::Both(name),
            Some(_) => Changed::Added,
            None => Changed::Others,
        }
    }
}

/// Returns the tables, or the database, whose rows or definitions a statement changes.
pub fn changed_by(part: &DdlStatement) -> Vec<&TableName> {
    if part.canonical().to_ascii_uppercase().contains("EXCHANGE PARTITION") {
        return part.tables.iter().collect();
    }
    part.subject().into_iter().chain(part.new_name.as_ref().map(|new| &new.name)).collect()
}

#[cfg(test)]
mod tests {
    use dm_schema::{SqlMode, ddl::parse};

    use super::*;

    #[test]
    fn a_statement_changes_added_tables_or_others_or_both() {
        let rules = |tables: &str| format!("[false,[[],[]],[[{tables}],[]],[],null]");
        let newer = rules(r#"["shop","old"],["shop","new"],["crm","*"]"#);
        let addition = Addition::of(&rules(r#"["shop","old"]"#), &newer).unwrap();
        let copied = [TableName::new("shop", "new"), TableName::new("crm", "t")];
        for (sql, expected) in [
            ("ALTER TABLE old ADD FOREIGN KEY (a) REFERENCES new (a)", Changed::Others),
            ("ALTER DATABASE shop CHARACTER SET latin1", Changed::Others),
            ("DROP TABLE old, elsewhere.t", Changed::Others),
            ("TRUNCATE TABLE new", Changed::Added),
            ("DROP TABLE new, crm.gone, elsewhere.t", Changed::Added),
            ("RENAME TABLE elsewhere.t TO crm.t", Changed::Added),
            ("DROP DATABASE crm", Changed::Added),
            ("DROP DATABASE shop", Changed::Both(&copied[0])),
            ("DROP TABLE old, new", Changed::Both(&copied[0])),
            ("RENAME TABLE old TO crm.t", Changed::Both(&copied[1])),
            ("ALTER TABLE old EXCHANGE PARTITION p WITH TABLE new", Changed::Both(&copied[0])),
        ] {
            let statement = parse(sql, SqlMode::default(), "shop").unwrap();
            assert_eq!(addition.changed(&statement, &addition.newer, copied.iter()), expected, "{sql}");
        }
    }
}
