//! The raw `transform` block, its validation, and the way back from validated rules to a block.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{CharsetConfig, Latin1Choice, TableTransform, TransformConfig, invalid};
use crate::error::Error;

const CHARSET: &str = "utf8mb4";
/// The servers' limit for the names of databases, tables, columns and collations.
const MAX_NAME_CHARS: usize = 64;
/// One statement stores the rules on the target, where MySQL 5.7 accepts 4 MiB by default.
const MAX_RULES_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct TransformYaml {
    /// `utf8mb4` converts all databases, tables and text columns. Default: character sets are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    charset: Option<String>,
    /// The collation of the converted text. Default: the utf8mb4 collation that corresponds to each column's own.
    #[serde(skip_serializing_if = "Option::is_none")]
    collation: Option<String>,
    /// `convert` converts latin1 values. `utf8` takes their bytes as UTF-8. Default: values are converted, and the
    /// task stops at a value that looks like UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    latin1: Option<Latin1Choice>,
    /// Rules for single tables, one entry for each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableTransformYaml>,
    /// Set by `dmctl cutover` in the reverse task, whose source has the transformed tables. Default: `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    reversed: Option<bool>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
struct TableTransformYaml {
    /// The database on the source. It is a name, not a pattern. Required.
    schema: String,
    /// The table on the source. It is a name, not a pattern. Required.
    table: String,
    /// The source that has the table. Default: every source of the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    source_id: Option<String>,
    /// Clauses of ALTER TABLE that widen a column or add an index that is not unique.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    alter: Vec<String>,
    /// The columns that the target's table lacks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exclude_columns: Vec<String>,
    /// An SQL condition. The target has exactly the rows that satisfy it.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    condition: Option<String>,
    /// The `latin1` choice for single columns, as in `{note: utf8}`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    latin1: BTreeMap<String, Latin1Choice>,
}

impl TransformConfig {
    /// Returns the `transform` block that has these rules, without the keys that are not set.
    ///
    /// The checkpoint stores this value, so its keys are part of the checkpoint format.
    pub fn to_value(&self) -> Value {
        let to_entry = |table: &TableTransform| TableTransformYaml {
            schema: table.schema.clone(),
            table: table.table.clone(),
            source_id: None,
            alter: table.alter.clone(),
            exclude_columns: table.excluded_columns.clone(),
            condition: table.condition.clone(),
            latin1: table.latin1.clone(),
        };
        json!(TransformYaml {
            charset: self.charset.as_ref().map(|_| CHARSET.to_owned()),
            collation: self.charset.as_ref().and_then(|charset| charset.collation.clone()),
            latin1: self.latin1,
            tables: self.tables.iter().map(to_entry).collect(),
            reversed: self.is_reversed.then_some(true),
        })
    }

    /// Parses the result of [`Self::to_value`].
    pub fn from_value(value: &Value) -> Result<Self, Error> {
        let block = TransformYaml::deserialize(value).map_err(invalid)?;
        let case_sensitive = true;
        block.validate(block.tables.iter(), case_sensitive)
    }
}

impl TransformYaml {
    /// Returns whether no source has a rule.
    pub(crate) fn is_empty(&self) -> bool {
        self.charset.is_none() && self.tables.is_empty()
    }

    /// Validates the block, and returns the rules for one source.
    pub(crate) fn for_source(&self, source_id: &str, case_sensitive: bool) -> Result<TransformConfig, Error> {
        let is_of_source =
            |entry: &&TableTransformYaml| entry.source_id.as_ref().is_none_or(|id| id == source_id);
        self.validate(self.tables.iter().filter(is_of_source), case_sensitive)
    }

    /// Fails if an entry names a source that the task does not have, because its rules would silently not apply.
    pub(crate) fn check_sources(&self, sources: &BTreeSet<String>) -> Result<(), Error> {
        for entry in &self.tables {
            if let Some(id) = &entry.source_id
                && !sources.contains(id)
            {
                return Err(
                    entry.invalid(&format!("names the source `{id}`, which is not in `mysql-instances`"))
                );
            }
        }
        Ok(())
    }

    fn validate<'a>(
        &self,
        entries: impl Iterator<Item = &'a TableTransformYaml>,
        case_sensitive: bool,
    ) -> Result<TransformConfig, Error> {
        let charset = self.validate_charset()?;

        let fold = |name: &str| if case_sensitive { name.to_owned() } else { name.to_lowercase() };
        let mut names = BTreeSet::new();
        let mut tables = Vec::new();
        for entry in entries {
            tables.push(entry.validate()?);
            if !names.insert((fold(&entry.schema), fold(&entry.table))) {
                return Err(entry.invalid("is given twice").with_workaround(
                    "State all rules for a table together, and spell its name in the same way.",
                ));
            }
        }

        let has_latin1_choice = self.latin1.is_some() || tables.iter().any(|table| !table.latin1.is_empty());
        if has_latin1_choice && charset.is_none() {
            return Err(invalid("a choice for latin1 values has no effect without a conversion")
                .with_workaround("Set `transform.charset` to utf8mb4, or remove the choice."));
        }

        let config = TransformConfig {
            charset,
            latin1: self.latin1,
            tables,
            is_reversed: self.reversed.unwrap_or(false),
        };
        let bytes = config.to_value().to_string().len();
        if bytes > MAX_RULES_BYTES {
            return Err(invalid(format!(
                "the rules have {bytes} bytes, but at most {MAX_RULES_BYTES} are allowed"
            ))
            .with_workaround("Shorten the conditions, or divide the tables among several tasks."));
        }
        Ok(config)
    }

    fn validate_charset(&self) -> Result<Option<CharsetConfig>, Error> {
        let Some(charset) = &self.charset else {
            if self.collation.is_some() {
                return Err(invalid("a collation has no effect without a conversion")
                    .with_workaround("Set `transform.charset` to utf8mb4, or remove the collation."));
            }
            return Ok(None);
        };
        if !charset.eq_ignore_ascii_case(CHARSET) {
            return Err(invalid(format!("the character set `{charset}` is not supported"))
                .with_workaround("Set `transform.charset` to utf8mb4."));
        }

        let collation = self.collation.as_deref().map(str::to_ascii_lowercase);
        if let Some(name) = &collation
            && !is_utf8mb4_collation(name)
        {
            return Err(invalid(format!("`{name}` is not the name of a collation of utf8mb4"))
                .with_workaround("Name a collation that the target has, such as utf8mb4_bin."));
        }
        Ok(Some(CharsetConfig { collation }))
    }
}

impl TableTransformYaml {
    fn validate(&self) -> Result<TableTransform, Error> {
        if self.schema.is_empty() || self.table.is_empty() {
            return Err(invalid("an entry of `tables` lacks `schema` or `table`"));
        }
        let columns = self.exclude_columns.iter().chain(self.latin1.keys());
        if ![&self.schema, &self.table].into_iter().chain(columns).all(|name| is_valid_name(name)) {
            let reason =
                format!("has a name that is empty, longer than {MAX_NAME_CHARS} characters, or contains NUL");
            return Err(self.invalid(&reason));
        }

        let changes_definition = !self.alter.is_empty() || !self.exclude_columns.is_empty();
        if !changes_definition && self.condition.is_none() && self.latin1.is_empty() {
            return Err(self.invalid("changes nothing"));
        }
        // An empty text usually comes from an unset variable. As a condition, it would copy every row.
        if self.alter.iter().chain(&self.condition).any(|sql| sql.trim().is_empty()) {
            return Err(self.invalid("has an empty clause or condition"));
        }

        let lower_case = |name: &String| name.to_lowercase();
        let repeated = find_repeated(self.exclude_columns.iter().map(lower_case))
            .or_else(|| find_repeated(self.latin1.keys().map(lower_case)))
            .or_else(|| find_repeated(self.alter.iter().map(|clause| clause.trim().to_owned())));
        if let Some(text) = repeated {
            return Err(self.invalid(&format!("lists `{text}` twice")));
        }

        Ok(TableTransform {
            schema: self.schema.clone(),
            table: self.table.clone(),
            alter: self.alter.iter().map(|clause| clause.trim().to_owned()).collect(),
            excluded_columns: self.exclude_columns.clone(),
            condition: self.condition.as_ref().map(|condition| condition.trim().to_owned()),
            latin1: self.latin1.clone(),
        })
    }

    fn invalid(&self, predicate: &str) -> Error {
        invalid(format!("the rule for table `{}`.`{}` {predicate}", self.schema, self.table))
    }
}

/// The name is written into DDL without quotes, so it must be a plain word.
fn is_utf8mb4_collation(name: &str) -> bool {
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_word
        && name.len() <= MAX_NAME_CHARS
        && name.strip_prefix("utf8mb4_").is_some_and(|rest| !rest.is_empty())
}

fn is_valid_name(name: &str) -> bool {
    (1..=MAX_NAME_CHARS).contains(&name.chars().count()) && !name.contains('\0')
}

fn find_repeated(mut texts: impl Iterator<Item = String>) -> Option<String> {
    let mut seen = BTreeSet::new();
    texts.find(|text| !seen.insert(text.clone()))
}
