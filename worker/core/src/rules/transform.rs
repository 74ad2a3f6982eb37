//! The compiled `transform` block of a subtask.
use dm_proto::{
    config::{Latin1Choice, SubtaskConfig, TableTransform, TransformConfig},
    error::Code,
};
use dm_schema::{
    RowCondition, TableModel, TableName, TextReading, ValueRules,
    charset::{charset_of_collation, normalise_collation},
    reshape::{CharsetRule, ForeignKeyMismatch, TableRule, foreign_key_mismatches},
};
use dm_worker_db::failure::Failure;

use super::{Rules, conditions::parse_condition};

/// The pre-check item that refuses a cascading foreign key whose text is compared differently on the target.
pub const TEXT_CASCADES_ITEM: &str = "text_cascades";
/// The advice for such a key in a task that is running.
pub const TEXT_CASCADES_ADVICE: &str = "A cascade on the target would miss a row whose key equals its parent's only under \
    the source's collation. If the application always stores the parent's key exactly, add `text_cascades` to \
    `ignore-checking-items` in the task file, then run `dmctl stop-task` and `start-task`.";

/// Follows the advice to drop a table on the target, which MySQL 8 rejects for the parent of a foreign key.
pub const DROP_PARENT_ADVICE: &str =
    "To drop a table that a foreign key references, first set foreign_key_checks=0 in your session.";

/// The rules that derive the target's tables from the source's.
#[derive(Default)]
pub struct TransformRules {
    /// Whether the user has ignored [`TEXT_CASCADES_ITEM`], and so states that child rows have their parents' exact keys.
    pub accepts_text_cascades: bool,
    config: TransformConfig,
    /// The rule for each entry of `config.tables`.
    table_rules: Vec<TableRule>,
    /// The row condition of each entry of `config.tables`.
    conditions: Vec<Option<RowCondition>>,
    /// The rule for databases, and for the tables without an entry.
    common_rule: TableRule,
    /// The rule that changes nothing.
    identity: TableRule,
    case_sensitive: bool,
}

impl TransformRules {
    pub(super) fn new(subtask: &SubtaskConfig) -> Result<Self, Failure> {
        let config = &subtask.transform;
        let charset =
            config.charset.as_ref().map(|charset| CharsetRule { collation: charset.collation.clone() });

        let mut table_rules = Vec::new();
        for entry in &config.tables {
            let rule =
                TableRule::new(charset.clone(), &entry.alter, &entry.excluded_columns).map_err(|error| {
                    let table = TableName::new(&entry.schema, &entry.table);
                    Failure::new(
                        Code::TransformInvalid,
                        format!("the rule for table {table} is invalid: {error}"),
                    )
                })?;
            table_rules.push(rule);
        }

        let common_rule = TableRule::new(charset, &[], &[])
            .map_err(|error| Failure::new(Code::TransformInvalid, error.to_string()))?;
        Ok(Self {
            accepts_text_cascades: subtask.ignore_checks.contains(TEXT_CASCADES_ITEM),
            config: config.clone(),
            table_rules,
            conditions: config.tables.iter().map(parse_condition).collect::<Result<_, _>>()?,
            common_rule,
            identity: TableRule::default(),
            case_sensitive: subtask.case_sensitive,
        })
    }

    /// Returns the rules as the user has stated them.
    pub fn config(&self) -> &TransformConfig {
        &self.config
    }

    /// Returns the rule that derives a target table or database from this source table or database. A reverse task
    /// has none, because its target has the original tables.
    pub fn rule_for(&self, source: &TableName) -> &TableRule {
        if self.config.is_reversed { &self.identity } else { self.stated_rule(source) }
    }

    /// Returns the rule by which a reverse task's source table was derived from its target table `original`.
    pub fn reversed_rule_for(&self, original: &TableName) -> &TableRule {
        if self.config.is_reversed { self.stated_rule(original) } else { &self.identity }
    }

    /// Returns the SQL condition that the target's rows of a source table satisfy.
    pub fn condition_for(&self, source: &TableName) -> Option<&str> {
        self.entry_for(source)?.condition.as_deref()
    }

    /// Returns the parsed form of [`Self::condition_for`].
    pub fn parsed_condition_for(&self, source: &TableName) -> Option<&RowCondition> {
        self.conditions[self.position_of(source)?].as_ref()
    }

    /// Returns the rules that name a source table.
    pub fn entry_for(&self, source: &TableName) -> Option<&TableTransform> {
        if self.config.is_reversed {
            return None;
        }
        self.position_of(source).map(|position| &self.config.tables[position])
    }

    /// Returns the collation that text of the source with this collation has on the target.
    pub fn converted_collation(&self, collation: &str) -> String {
        let Some(rule) = self.common_rule.charset() else { return collation.to_owned() };
        // A view has no database collation, which its definition expresses as an empty name.
        if self.config.is_reversed || collation == "binary" || collation.is_empty() {
            return collation.to_owned();
        }

        let collation = normalise_collation(collation);
        rule.collation_for(charset_of_collation(&collation), Some(&collation))
    }

    /// Returns whether the rules exclude a column of any table.
    pub fn excludes_columns(&self) -> bool {
        self.config.tables.iter().any(|table| !table.excluded_columns.is_empty())
    }

    /// Returns whether any rule concerns the definition or the rows of a source table.
    pub fn applies_to(&self, source: &TableName) -> bool {
        !self.rule_for(source).is_identity() || self.entry_for(source).is_some()
    }

    /// Fails if the rules cannot be applied exactly to a source table that has yet to be copied. `create` is its
    /// definition as the source prints it.
    pub fn check_table(&self, source: &TableName, create: &str) -> Result<(), Failure> {
        let problems = self.rule_for(source).definition_problems(create);
        if problems.is_empty() {
            return Ok(());
        }
        let message = format!("cannot apply the task's rules to {source}: {}", problems.join("; "));
        Err(Failure::new(Code::TransformRefused, message))
    }

    /// Returns the first foreign key between these source tables that would not work on the target.
    pub fn find_foreign_key_mismatch<'t>(
        &self,
        tables: impl IntoIterator<Item = &'t TableModel>,
    ) -> Option<ForeignKeyMismatch> {
        let tables = Vec::from_iter(tables.into_iter().map(|model| (model, self.rule_for(&model.name))));
        let is_accepted = |mismatch: &ForeignKeyMismatch| mismatch.misses_rows && self.accepts_text_cascades;
        foreign_key_mismatches(&tables).into_iter().find(|mismatch| !is_accepted(mismatch))
    }

    fn stated_rule(&self, table: &TableName) -> &TableRule {
        self.position_of(table).map_or(&self.common_rule, |position| &self.table_rules[position])
    }

    fn position_of(&self, table: &TableName) -> Option<usize> {
        let find = |is_same: fn(&str, &str) -> bool| {
            let is_entry = |entry: &TableTransform| {
                is_same(&entry.schema, &table.schema) && is_same(&entry.table, &table.table)
            };
            self.config.tables.iter().position(is_entry)
        };

        // A reverse task is always case-sensitive, but has the entries as they were spelled for its forward task.
        let exact = find(|stated, name| stated == name);
        if self.case_sensitive && !self.config.is_reversed {
            return exact;
        }
        exact.or_else(|| find(|stated, name| stated.to_lowercase() == name.to_lowercase()))
    }
}

impl Rules {
    /// Returns the rules for the values of a source table.
    pub fn value_rules(&self, source: &TableName) -> Result<ValueRules, Failure> {
        let rule = self.transform.rule_for(source);
        let mut values = ValueRules {
            extracted: self.extracted_columns(source)?,
            excluded: rule.excluded_columns().to_vec(),
            ..ValueRules::default()
        };

        if rule.charset().is_some() {
            values.default_reading = self.transform.config.latin1.map_or(TextReading::Undecided, to_reading);
            let choices = self.transform.entry_for(source).into_iter().flat_map(|entry| &entry.latin1);
            values.readings = choices.map(|(column, choice)| (column.clone(), to_reading(*choice))).collect();
        }
        Ok(values)
    }
}

fn to_reading(choice: Latin1Choice) -> TextReading {
    match choice {
        Latin1Choice::Convert => TextReading::Convert,
        Latin1Choice::Utf8 => TextReading::KeepBytes,
    }
}
