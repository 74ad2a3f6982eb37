//! DM's table routes.

use super::extract::{ExtractRule, Extractor};
use super::pattern::{FilterError, Pattern};
use crate::name::TableName;
use crate::row::ExtractedColumn;

/// One route as written in the task file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RouteRule {
    /// `schema-pattern`.
    pub schema_pattern: String,
    /// `table-pattern`, which is empty in a database-level rule.
    pub table_pattern: String,
    /// `target-schema`.
    pub target_schema: String,
    /// `target-table`; empty keeps the table's name.
    pub target_table: String,
    /// Columns that only the target has.
    pub extract: Vec<ExtractRule>,
}

impl RouteRule {
    /// Returns whether the rule changes only the database of a table.
    fn keeps_table_name(&self) -> bool {
        self.target_table.is_empty() || self.table_pattern.is_empty()
    }

    fn describe(&self) -> String {
        if self.table_pattern.is_empty() {
            self.schema_pattern.clone()
        } else {
            format!("{}.{}", self.schema_pattern, self.table_pattern)
        }
    }
}

#[derive(Debug, Clone)]
struct CompiledRoute {
    schema: Pattern,
    /// The pattern is `None` in a database-level rule.
    table: Option<Pattern>,
    rule: RouteRule,
}

/// Compiled routes.
#[derive(Debug, Clone)]
pub struct Router {
    rules: Vec<CompiledRoute>,
    /// The column extractors of each rule.
    extractors: Vec<Vec<Extractor>>,
}

impl Router {
    /// Compiles the rules. Without `case_sensitive` names are compared in lower case.
    pub fn new(rules: &[RouteRule], case_sensitive: bool) -> Result<Self, FilterError> {
        let compile = |(index, rule): (usize, &RouteRule)| {
            if rule.schema_pattern.is_empty() {
                return Err(FilterError::Rule { index, what: "schema-pattern is empty" });
            }
            if rule.target_schema.is_empty() {
                return Err(FilterError::Rule { index, what: "target-schema is empty" });
            }
            let table = match rule.table_pattern.as_str() {
                "" => None,
                pattern => Some(Pattern::new(pattern, case_sensitive)?),
            };
            Ok(CompiledRoute {
                schema: Pattern::new(&rule.schema_pattern, case_sensitive)?,
                table,
                rule: rule.clone(),
            })
        };

        Ok(Router {
            rules: rules.iter().enumerate().map(compile).collect::<Result<_, _>>()?,
            extractors: rules
                .iter()
                .map(|rule| rule.extract.iter().map(Extractor::new).collect())
                .collect::<Result<_, _>>()?,
        })
    }

    /// Returns the target name of a source table, or of a database if `table` is empty.
    ///
    /// Table rules take precedence over database rules, and a name that matches no rule is unchanged. Two
    /// matching rules of the same level are an error.
    pub fn route(&self, schema: &str, table: &str) -> Result<TableName, FilterError> {
        let Some(index) = self.matching_rule_index(schema, table)? else {
            return Ok(TableName::new(schema, table));
        };

        let rule = &self.rules[index].rule;
        let target_table =
            if table.is_empty() || rule.keeps_table_name() { table } else { &rule.target_table };
        Ok(TableName::new(&rule.target_schema, target_table))
    }

    /// Returns the index of the rule that routes a table, or `None` if no rule matches. Table rules take
    /// precedence over database rules. Fails if two rules of the deciding level match.
    pub fn matching_rule_index(&self, schema: &str, table: &str) -> Result<Option<usize>, FilterError> {
        let is_table_rule = |route: &CompiledRoute| route.table.as_ref().is_some_and(|p| p.matches(table));
        if !table.is_empty()
            && let Some(index) = self.only_match(schema, table, is_table_rule)?
        {
            return Ok(Some(index));
        }
        self.only_match(schema, table, |route| route.table.is_none())
    }

    /// Returns the index of the rule for the database `schema` that `applies`. Fails if there are two.
    fn only_match(
        &self,
        schema: &str,
        table: &str,
        applies: impl Fn(&CompiledRoute) -> bool,
    ) -> Result<Option<usize>, FilterError> {
        let mut matching =
            self.rules.iter().enumerate().filter(|(_, route)| route.schema.matches(schema) && applies(route));
        let Some((index, first)) = matching.next() else { return Ok(None) };

        match matching.next() {
            None => Ok(Some(index)),
            Some((_, second)) => Err(FilterError::Ambiguous {
                schema: schema.to_owned(),
                table: table.to_owned(),
                first: first.rule.describe(),
                second: second.rule.describe(),
            }),
        }
    }

    /// Returns an example table name for each table rule that applies to a database.
    pub(super) fn sample_table_names(&self, schema: &str) -> impl Iterator<Item = String> {
        let of_schema = self.rules.iter().filter(move |route| route.schema.matches(schema));
        of_schema.filter_map(|route| route.table.as_ref()?.sample())
    }

    /// Returns the columns and values that a table's route adds on the target. `source` is the source ID.
    pub fn extracted_columns(
        &self,
        name: &TableName,
        source: &str,
    ) -> Result<Vec<ExtractedColumn>, FilterError> {
        let Some(index) = self.matching_rule_index(&name.schema, &name.table)? else { return Ok(Vec::new()) };
        Ok(self.extractors[index].iter().map(|extractor| extractor.extract(name, source)).collect())
    }

    /// Returns whether any rule may route a source table to `target`, or into that database if `target` has
    /// no table.
    pub fn may_route_to(&self, target: &TableName) -> bool {
        self.rules_into(target).next().is_some()
    }

    /// Returns whether the rules may route several tables into the table or database `target`.
    pub fn may_merge_into(&self, target: &TableName) -> bool {
        let is_pattern = |text: &str| text.starts_with('~') || text.contains(['*', '?', '[']);
        let merges = |rule: &RouteRule| {
            is_pattern(&rule.schema_pattern)
                || (!rule.target_table.is_empty() && is_pattern(&rule.table_pattern))
        };
        self.rules_into(target).nth(1).is_some() || self.rules_into(target).any(merges)
    }

    fn rules_into(&self, target: &TableName) -> impl Iterator<Item = &RouteRule> {
        self.rules.iter().filter_map(move |CompiledRoute { table, rule, .. }| {
            let has_table = if target.is_schema() {
                true
            } else if rule.keeps_table_name() {
                table.as_ref().is_none_or(|p| p.matches(&target.table))
            } else {
                rule.target_table.eq_ignore_ascii_case(&target.table)
            };
            (rule.target_schema.eq_ignore_ascii_case(&target.schema) && has_table).then_some(rule)
        })
    }

    /// Returns the target name of a source table or database. See [`Router::route`].
    pub fn route_name(&self, name: &TableName) -> Result<TableName, FilterError> {
        self.route(&name.schema, &name.table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(s: &str, t: &str, ts: &str, tt: &str) -> RouteRule {
        RouteRule {
            schema_pattern: s.into(),
            table_pattern: t.into(),
            target_schema: ts.into(),
            target_table: tt.into(),
            extract: Vec::new(),
        }
    }

    #[test]
    fn table_rules_take_precedence_over_database_rules() {
        let router = Router::new(
            &[rule("db*", "t_*", "all", "t"), rule("db*", "", "all", ""), rule("x", "y", "z", "")],
            false,
        )
        .unwrap();
        assert_eq!(router.route("DB1", "t_1").unwrap(), TableName::new("all", "t"));
        assert_eq!(router.route("db1", "other").unwrap(), TableName::new("all", "other"));
        assert_eq!(router.route("db1", "").unwrap(), TableName::schema_only("all"));
        assert_eq!(router.route("x", "y").unwrap(), TableName::new("z", "y"));
        assert_eq!(router.route("q", "y").unwrap(), TableName::new("q", "y"));
    }

    #[test]
    fn two_matches_of_one_level_are_an_error() {
        let router = Router::new(&[rule("a*", "t*", "x", "t"), rule("ab", "t1", "y", "t")], false).unwrap();
        assert!(matches!(router.route("ab", "t1"), Err(FilterError::Ambiguous { .. })));
        assert!(router.route("a", "t1").is_ok());
    }

    #[test]
    fn incomplete_rules_are_rejected() {
        assert!(Router::new(&[rule("", "t", "x", "")], false).is_err());
        assert!(Router::new(&[rule("a", "t", "", "")], false).is_err());
    }
}
