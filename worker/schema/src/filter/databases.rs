//! Derives the target databases of a source database from the rules for its tables.

use std::collections::BTreeSet;

use super::block_allow::BlockAllowList;
use super::pattern::{FilterError, Pattern};
use super::router::Router;

/// Unrelated table names. A rule that matches all of them is assumed to match every table.
const ARBITRARY_TABLE_NAMES: [&str; 4] = ["orders", "T1", "_x9_y", "zz-top"];

/// Returns the target databases to which the rules route the tables of a source database. A statement on the
/// source database applies to these. The rules are tested with sample table names, not with the existing
/// tables. The result is empty if they exclude all of these names.
pub fn target_databases(
    allow: &BlockAllowList,
    router: &Router,
    schema: &str,
) -> Result<Vec<String>, FilterError> {
    let mut names: BTreeSet<String> = ARBITRARY_TABLE_NAMES.iter().map(ToString::to_string).collect();
    names.extend(allow.sample_table_names(schema));
    names.extend(router.sample_table_names(schema));

    let mut found = BTreeSet::new();
    let mut ambiguous = None;
    for name in names.iter().filter(|name| allow.allows_table(schema, name)) {
        match router.route(schema, name) {
            Ok(target) => {
                found.insert(target.schema);
            }
            // The sample table may not exist, so this is an error only if no name can be routed.
            Err(error) => ambiguous = Some(error),
        }
    }

    match ambiguous {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found.into_iter().collect()),
    }
}

/// Returns whether a `table-pattern` appears to match every table, as `*` does, judging by a few sample
/// names.
pub(super) fn matches_every_table(pattern: &Pattern) -> bool {
    ARBITRARY_TABLE_NAMES.iter().all(|name| pattern.matches(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::filter::{BlockAllowRules, RouteRule, TablePattern};

    /// Returns the target databases, or the error, as text. Table rules have the form `schema.table`, and
    /// routes `schema.table > schema`.
    fn routed_databases(
        schema: &str,
        allow: &[&str],
        ignore: &[&str],
        routes: &[&str],
        case_sensitive: bool,
    ) -> String {
        let tables = |list: &[&str]| {
            list.iter()
                .map(|entry| entry.split_once('.').unwrap())
                .map(|(s, t)| TablePattern { schema: s.to_owned(), table: t.to_owned() })
                .collect()
        };
        let rules = BlockAllowRules {
            do_tables: tables(allow),
            ignore_tables: tables(ignore),
            ..BlockAllowRules::default()
        };
        let routes: Vec<RouteRule> = routes
            .iter()
            .map(|route| {
                let (from, to) = route.split_once(" > ").unwrap();
                let (schema, table) = from.split_once('.').unwrap_or((from, ""));
                RouteRule {
                    schema_pattern: schema.to_owned(),
                    table_pattern: table.to_owned(),
                    target_schema: to.to_owned(),
                    ..RouteRule::default()
                }
            })
            .collect();
        let allow = BlockAllowList::new(&rules, case_sensitive).unwrap();
        match target_databases(&allow, &Router::new(&routes, case_sensitive).unwrap(), schema) {
            Ok(found) => found.join(" "),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_database_is_routed_like_its_tables() {
        for (schema, allow, ignore, routes, want) in [
            ("a", &[][..], &[][..], &[][..], "a"),
            ("mysql", &[], &[], &[], ""),
            ("a", &["a.t"], &[], &[], "a"),
            ("A", &["a.t"], &[], &[], "A"),
            ("a_billing", &["a.t"], &[], &[], ""),
            ("a", &["a*.t?"], &[], &[], "a"),
            ("a", &[], &["a.*"], &[], ""),
            ("a", &[], &["a.tmp*"], &[], "a"),
            ("a", &["a.t"], &["a.*"], &[], "a"),
            ("zoo", &[], &[], &["zoo.* > zoo_copy"], "zoo_copy"),
            ("zoo", &[], &[], &["zoo.~.* > zoo_copy"], "zoo_copy"),
            ("zoo", &[], &[], &["zoo > zoo_copy"], "zoo_copy"),
            ("other", &[], &[], &["zoo.* > zoo_copy"], "other"),
            ("zoo", &[], &[], &["zoo.cats > felines"], "felines zoo"),
            ("zoo", &[], &[], &["zoo.cats > felines", "zoo > pets"], "felines pets"),
            ("zoo", &["zoo.cats"], &[], &["zoo.cats > felines"], "felines"),
            ("zoo", &["zoo.cats", "zoo.dogs"], &[], &["zoo.c* > felines"], "felines zoo"),
            ("zoo", &["zoo.~^cat_\\d{3}$"], &[], &["zoo.~^cat_.*$ > felines"], "felines"),
            ("shop_07", &[], &[], &["shop_*.* > shop"], "shop"),
        ] {
            assert_eq!(
                routed_databases(schema, allow, ignore, routes, false),
                want,
                "{schema} {allow:?} {ignore:?} {routes:?}"
            );
        }
        assert_eq!(routed_databases("A", &["a.t"], &[], &[], true), "");
        assert_eq!(routed_databases("Zoo", &[], &[], &["zoo.* > copy"], true), "Zoo");
    }

    #[test]
    fn two_rules_for_every_table_are_an_error() {
        assert!(
            routed_databases("zoo", &[], &[], &["zoo > a", "z* > b"], false).contains("more than one route")
        );
        assert_eq!(routed_databases("zoo", &[], &[], &["zoo.t* > a", "zoo.*1 > b"], false), "a b zoo");
    }
}
