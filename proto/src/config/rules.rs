//! Block-allow lists, which select the tables to replicate, and routes, which name them on the target.

use super::non_empty;
use crate::error::{Code, Error};
use schemars::JsonSchema;
use serde::Deserialize;

/// A pattern for a schema and one for a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TablePattern {
    /// Pattern for the schema's name.
    pub schema: String,
    /// Pattern for the table's name.
    pub table: String,
}

/// Selects the schemas and tables to replicate. Empty lists allow everything except system schemas.
///
/// A pattern uses wildcards (a trailing `*`, `?`, `[a-z]`, `[!a-z]`), or is an unanchored regular expression
/// after a leading `~`.
///
/// A schema must match `do_dbs` if that list is not empty, and otherwise must not match `ignore_dbs`. A table
/// is included if it matches `do_tables`, or if `do_tables` is empty and it does not match `ignore_tables`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BlockAllowConfig {
    /// The name of the list in the task file. Several sources may use the same list.
    pub name: String,
    /// Schemas that are replicated.
    pub do_dbs: Vec<String>,
    /// Schemas that are excluded.
    pub ignore_dbs: Vec<String>,
    /// Tables that are replicated.
    pub do_tables: Vec<TablePattern>,
    /// Tables that are excluded.
    pub ignore_tables: Vec<TablePattern>,
}

/// A route, which renames matching tables on the target. A route with a table pattern takes precedence over
/// one without. Two matches at the same level are error 40080.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RouteConfig {
    /// The name of the route in the task file.
    pub name: String,
    /// Pattern for the schema's name.
    pub schema_pattern: String,
    /// Pattern for the table name. `None` routes the entire schema.
    pub table_pattern: Option<String>,
    /// Schema on the target.
    pub target_schema: String,
    /// The table name on the target. `None` keeps the source's name.
    pub target_table: Option<String>,
    /// Columns that only the target has, in the order table, schema, source.
    pub extract: Vec<ExtractConfig>,
}

/// A target column that records the origin of each row.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ExtractConfig {
    pub from: ExtractFrom,
    /// A regular expression. The value is the concatenation of its capture groups, or empty if it does not
    /// match.
    pub regexp: String,
    /// `target-column`.
    pub column: String,
}

/// The name from which a value is extracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ExtractFrom {
    /// The table name on the source.
    Table,
    /// The schema name on the source.
    Schema,
    /// The `source-id`.
    Source,
}

impl ExtractFrom {
    /// Returns the YAML keys of the block and of its regular expression.
    pub const fn keys(self) -> (&'static str, &'static str) {
        match self {
            Self::Table => ("extract-table", "table-regexp"),
            Self::Schema => ("extract-schema", "schema-regexp"),
            Self::Source => ("extract-source", "source-regexp"),
        }
    }
}

/// An entry of `do-tables` or `ignore-tables`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct TableYaml {
    /// Pattern for the name of the database. Required.
    db_name: Option<String>,
    /// Pattern for the name of the table. Required.
    tbl_name: Option<String>,
}

/// One list of `block-allow-list`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct BlockAllowYaml {
    /// Patterns of databases to replicate. Default: all that do not match `ignore-dbs`.
    do_dbs: Option<Vec<String>>,
    /// Patterns of databases to exclude. Ignored if `do-dbs` is set.
    ignore_dbs: Option<Vec<String>>,
    /// Patterns of tables to replicate within the selected databases. Default: all that do not match
    /// `ignore-tables`.
    do_tables: Option<Vec<TableYaml>>,
    /// Patterns of tables to exclude. `do-tables` takes precedence.
    ignore_tables: Option<Vec<TableYaml>>,
}

/// One route.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct RouteYaml {
    /// Pattern for the name of the database on the source. Required.
    schema_pattern: Option<String>,
    /// Pattern for the name of the table on the source. A route with this key takes precedence over one
    /// without. Default: all tables of the database.
    table_pattern: Option<String>,
    /// Name of the database on the target. Required.
    target_schema: Option<String>,
    /// Name of the table on the target. Default: the name on the source.
    target_table: Option<String>,
    /// Fill a target-only column from the name of the table on the source.
    extract_table: Option<ExtractTable>,
    /// Fill a target-only column from the name of the database on the source.
    extract_schema: Option<ExtractSchema>,
    /// Fill a target-only column from the `source-id`.
    extract_source: Option<ExtractSource>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct ExtractTable {
    /// Regular expression for the name of the table. The value is the concatenation of its
    /// capture groups. Required.
    table_regexp: Option<String>,
    /// Name of the column on the target. Required.
    target_column: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct ExtractSchema {
    /// Regular expression for the name of the database. The value is the concatenation of its
    /// capture groups. Required.
    schema_regexp: Option<String>,
    /// Name of the column on the target. Required.
    target_column: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct ExtractSource {
    /// Regular expression for the name of the source. The value is the concatenation of its
    /// capture groups. Required.
    source_regexp: Option<String>,
    /// Name of the column on the target. Required.
    target_column: Option<String>,
}

impl BlockAllowYaml {
    /// Checks the patterns of the list and returns its validated form. `name` is only used in errors.
    pub(crate) fn validate(self, name: &str) -> Result<BlockAllowConfig, Error> {
        let fail =
            |reason: String| Code::AllowListInvalid.error(format!("block-allow-list `{name}`: {reason}"));
        let check = |pattern: String| match pattern_error(&pattern) {
            Some(reason) => Err(fail(reason)),
            None => Ok(pattern),
        };
        let schemas = |list: Option<Vec<String>>| -> Result<Vec<String>, Error> {
            list.unwrap_or_default().into_iter().map(check).collect()
        };
        let tables = |list: Option<Vec<TableYaml>>| -> Result<Vec<TablePattern>, Error> {
            let pair = |t: TableYaml| {
                let schema = t.db_name.unwrap_or_default();
                let table = t.tbl_name.unwrap_or_default();
                Ok(TablePattern { schema: check(schema)?, table: check(table)? })
            };
            list.unwrap_or_default().into_iter().map(pair).collect()
        };

        Ok(BlockAllowConfig {
            name: String::new(),
            do_dbs: schemas(self.do_dbs)?,
            ignore_dbs: schemas(self.ignore_dbs)?,
            do_tables: tables(self.do_tables)?,
            ignore_tables: tables(self.ignore_tables)?,
        })
    }
}

impl RouteYaml {
    /// Checks the patterns and extracted columns of the route `name`, and returns its validated form.
    pub(crate) fn validate(self, name: &str) -> Result<RouteConfig, Error> {
        let fail = |reason: String| Code::RouteInvalid.error(format!("route `{name}`: {reason}"));
        let need = |key: &str, value: Option<String>| {
            non_empty(value).ok_or_else(|| fail(format!("`{key}` is missing or empty")))
        };

        let schema_pattern = need("schema-pattern", self.schema_pattern)?;
        let target_schema = need("target-schema", self.target_schema)?;
        let table_pattern = non_empty(self.table_pattern);
        for pattern in [Some(&schema_pattern), table_pattern.as_ref()].into_iter().flatten() {
            if let Some(reason) = pattern_error(pattern) {
                return Err(fail(reason));
            }
        }

        let table = self.extract_table.map(|e| (ExtractFrom::Table, e.table_regexp, e.target_column));
        let schema = self.extract_schema.map(|e| (ExtractFrom::Schema, e.schema_regexp, e.target_column));
        let source = self.extract_source.map(|e| (ExtractFrom::Source, e.source_regexp, e.target_column));
        let mut extract: Vec<ExtractConfig> = Vec::new();
        for (from, regexp, column) in [table, schema, source].into_iter().flatten() {
            let extracted = ExtractConfig::new(from, regexp, column).map_err(&fail)?;
            if extract.iter().any(|e| e.column.to_lowercase() == extracted.column.to_lowercase()) {
                return Err(fail(format!("more than one extract rule fills column `{}`", extracted.column)));
            }
            extract.push(extracted);
        }

        let target_table = non_empty(self.target_table);
        let name = name.to_owned();
        Ok(RouteConfig { name, schema_pattern, table_pattern, target_schema, target_table, extract })
    }
}

impl ExtractConfig {
    /// Validates an `extract-*` block, which needs a column and a regular expression with a capture group.
    fn new(from: ExtractFrom, regexp: Option<String>, column: Option<String>) -> Result<Self, String> {
        let (block, key) = from.keys();
        let column =
            non_empty(column).ok_or_else(|| format!("`target-column` of `{block}` is missing or empty"))?;
        let regexp = non_empty(regexp).ok_or_else(|| format!("`{key}` of `{block}` is missing or empty"))?;

        match regex::Regex::new(&regexp) {
            // Without a group, the value would be empty for every row.
            Ok(found) if found.captures_len() < 2 => {
                Err(format!("`{key}: {regexp}` has no capture group `(...)`"))
            }
            Ok(_) => Ok(Self { from, regexp, column }),
            Err(_) => Err(format!("`{key}: {regexp}` is not a regular expression")),
        }
    }
}

/// Returns the reason why a schema or table pattern is invalid, or `None` if it is valid.
pub(crate) fn pattern_error(pattern: &str) -> Option<String> {
    if pattern.is_empty() {
        return Some("a pattern is empty".to_owned());
    }
    if let Some(regex) = pattern.strip_prefix('~') {
        return regex::Regex::new(regex).err().map(|_| format!("`{pattern}` is not a regular expression"));
    }
    match pattern.find('*') {
        Some(at) if at + 1 < pattern.len() => {
            Some(format!("`*` may only be the last character of `{pattern}`"))
        }
        _ => None,
    }
}
