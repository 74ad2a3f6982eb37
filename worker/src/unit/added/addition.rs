//! The tables that newer rules add to former ones, and what a statement of the source has to do with them.
use dm_schema::{
    TableName,
    ddl::{DdlKind, DdlStatement},
};

use crate::{
    failure::Failure,
    rules::{Rules, stored::rules_of},
};

/// Two sets of rules, one after the other.
pub struct Addition {
    pub former: Rules,
    pub newer: Rules,
}

/// Whose rows or definitions a statement changes.
#[derive(Debug, PartialEq, Eq)]
pub enum Changed<'s> {
    /// Of no added table.
    Others,
    /// Of added tables, and of no others that are migrated.
    Added,
    /// Of this added table and of others: once the table is copied, the statement can neither be left out nor executed.
    Both(&'s TableName),
}

impl Addition {
    /// From their stored texts.
    pub fn of(former: &str, newer: &str) -> Result<Self, Failure> {
        Ok(Self { former: rules_of(former)?, newer: rules_of(newer)? })
    }

    /// Whether a table is added, or a database as a whole.
    pub fn has(&self, name: &TableName) -> bool {
        self.newer.migrates(name) && !self.former.migrates(name)
    }

    /// `now`: the rules by which the stream runs; `copied`: the added tables that the load has found.
    pub fn changed<'s>(
        &self,
        statement: &'s [DdlStatement],
        now: &Rules,
        copied: impl Iterator<Item = &'s TableName> + Clone,
    ) -> Changed<'s> {
        let (mut added, mut others) = (None, false);
        for part in statement.iter().filter(|part| !matches!(part.kind, DdlKind::Skip(_))) {
            for name in changed_by(part) {
                if self.has(name) {
                    added = Some(name);
                } else if now.migrates(name) {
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

/// The tables, or the database, whose rows or definitions a statement changes.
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
