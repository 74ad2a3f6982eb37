//! Selects the tables of a partial load, like Dumpling's `--database`, `--tables-list` and `--filter`.

use super::block_allow::{BlockAllowList, TableMatcher, TablePattern, is_system_schema};
use super::pattern::{FilterError, Pattern};

/// The tables to load, if they differ from those of the block-allow list.
#[derive(Debug, Clone, Default)]
pub struct CopySelection {
    databases: Vec<Pattern>,
    rules: Option<Vec<SelectionRule>>,
}

#[derive(Debug, Clone)]
struct SelectionRule {
    /// Whether the matching tables are included or excluded.
    includes: bool,
    tables: TableMatcher,
}

impl CopySelection {
    /// Compiles a selection that is limited to `databases`, unless that list is empty.
    ///
    /// `rules` replace the block-allow list. Each includes (`true`) or excludes (`false`) its tables. The
    /// last matching rule decides, and a table without a matching rule is excluded.
    pub fn new(
        databases: &[String],
        rules: Option<&[(bool, TablePattern)]>,
        case_sensitive: bool,
    ) -> Result<Self, FilterError> {
        let databases =
            databases.iter().map(|name| Pattern::new(name, case_sensitive)).collect::<Result<_, _>>()?;
        let Some(rules) = rules else { return Ok(Self { databases, rules: None }) };

        let mut compiled = Vec::new();
        for (includes, tables) in rules {
            compiled.push(SelectionRule {
                includes: *includes,
                tables: TableMatcher::new(tables, case_sensitive)?,
            });
        }
        Ok(Self { databases, rules: Some(compiled) })
    }

    /// Returns whether a table is copied. `list` is the task's block-allow list.
    pub fn includes(&self, list: &BlockAllowList, schema: &str, table: &str) -> bool {
        let is_selected_database =
            self.databases.is_empty() || self.databases.iter().any(|p| p.matches(schema));
        if is_system_schema(schema) || !is_selected_database {
            return false;
        }

        let Some(rules) = &self.rules else { return list.allows_table(schema, table) };
        let last_match = rules.iter().rev().find(|rule| rule.tables.matches(schema, table));
        last_match.is_some_and(|rule| rule.includes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::BlockAllowRules;

    #[test]
    fn the_last_rule_that_matches_decides() {
        let list = BlockAllowRules { do_dbs: vec!["shop".to_owned()], ..Default::default() };
        let list = BlockAllowList::new(&list, false).unwrap();
        let rule = |copies, schema: &str, table: &str| {
            (copies, TablePattern { schema: schema.to_owned(), table: table.to_owned() })
        };
        let none = CopySelection::default();
        assert!(none.includes(&list, "shop", "a") && !none.includes(&list, "log", "a"));
        let rules =
            [rule(true, "~^.*$", "~^.*$"), rule(false, "~^log$", "~^t"), rule(true, "~^log$", "~^t1$")];
        let all = CopySelection::new(&[], Some(&rules), false).unwrap();
        assert!(
            all.includes(&list, "other", "x")
                && all.includes(&list, "log", "t1")
                && !all.includes(&list, "log", "t2")
        );
        assert!(!all.includes(&list, "mysql", "user"));
        let one = CopySelection::new(&["LOG".to_owned()], Some(&rules), false).unwrap();
        assert!(one.includes(&list, "log", "x") && !one.includes(&list, "other", "x"));
        let named = CopySelection::new(&[], Some(&rules[2..]), false).unwrap();
        assert!(!named.includes(&list, "shop", "a"), "a table without a matching rule must be excluded");
    }
}
