//! Finds the differences between stored and current rules that have an effect on the target.
use std::collections::{BTreeMap, BTreeSet};

use dm_proto::config::{Latin1Choice, TableTransform, TransformConfig};
use dm_schema::TableName;

use super::record::StoredTransform;

/// The stored and the current rules, with their entries by table.
pub(super) struct Comparison<'a> {
    stored: &'a TransformConfig,
    current: &'a TransformConfig,
    entries: BTreeMap<TableName, EntryPair>,
    case_sensitive: bool,
}

/// The two entries of a table. A table without an entry has one without rules.
#[derive(Clone)]
pub(super) struct EntryPair {
    pub table: TableName,
    stored: TableTransform,
    current: TableTransform,
    /// The task has run without the table since it was copied.
    is_retired: bool,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        stored: &'a StoredTransform,
        current: &'a TransformConfig,
        case_sensitive: bool,
    ) -> Self {
        let mut comparison =
            Self { stored: &stored.rules, current, entries: BTreeMap::new(), case_sensitive };
        for entry in &current.tables {
            comparison.entry_mut(entry).current = entry.clone();
        }
        for entry in &stored.rules.tables {
            comparison.entry_mut(entry).stored = entry.clone();
        }
        for entry in &stored.retired {
            let pair = comparison.entry_mut(entry);
            pair.stored = entry.clone();
            pair.is_retired = true;
        }
        comparison
    }

    fn entry_mut(&mut self, entry: &TableTransform) -> &mut EntryPair {
        let table = TableName::new(&entry.schema, &entry.table);
        let plain = TableTransform {
            schema: entry.schema.clone(),
            table: entry.table.clone(),
            ..TableTransform::default()
        };
        let key = fold(&table, self.case_sensitive);
        self.entries.entry(key).or_insert(EntryPair {
            table,
            stored: plain.clone(),
            current: plain,
            is_retired: false,
        })
    }

    /// Returns the difference, if any, that concerns all tables.
    pub(super) fn common_difference(&self) -> Option<&'static str> {
        if self.stored.is_reversed != self.current.is_reversed {
            Some("its direction has changed")
        } else if self.stored.is_reversed && !self.changed_entries().is_empty() {
            Some("the rules of a reverse task are those of its cutover")
        } else if self.stored.charset != self.current.charset {
            Some("the character set or the collation has changed")
        } else if !may_follow(self.stored.latin1, self.current.latin1) {
            Some("the choice for latin1 values is missing")
        } else {
            None
        }
    }

    /// Returns the entries that would give their tables another definition, other rows or other values.
    pub(super) fn changed_entries(&self) -> Vec<EntryPair> {
        let has_changed = |entry: &&EntryPair| {
            let EntryPair { stored, current, .. } = entry;
            let keeps_choice = |column: &String| {
                may_follow(
                    choice(self.stored, Some(stored), column),
                    choice(self.current, Some(current), column),
                )
            };
            BTreeSet::from_iter(&stored.alter) != BTreeSet::from_iter(&current.alter)
                || excluded_columns(stored) != excluded_columns(current)
                || stored.condition != current.condition
                || !stored.latin1.keys().chain(current.latin1.keys()).all(keeps_choice)
        };
        self.entries.values().filter(has_changed).cloned().collect()
    }

    /// Returns whether any column is or was taken as UTF-8.
    pub(super) fn has_utf8_choice(&self) -> bool {
        let was_utf8 =
            |entry: &EntryPair| entry.stored.latin1.values().any(|choice| *choice == Latin1Choice::Utf8);
        self.stored.reinterprets_latin1()
            || self.current.reinterprets_latin1()
            || self.entries.values().any(was_utf8)
    }

    /// Returns whether a column was converted and is now taken as UTF-8, or the reverse. A column without a choice is
    /// converted.
    pub(super) fn changes_reading(&self, table: &TableName, column: &str) -> bool {
        let entry = self.entries.get(&fold(table, self.case_sensitive));
        let stored = choice(self.stored, entry.map(|entry| &entry.stored), column);
        let current = choice(self.current, entry.map(|entry| &entry.current), column);
        (stored == Some(Latin1Choice::Utf8)) != (current == Some(Latin1Choice::Utf8))
    }
}

impl EntryPair {
    /// Returns the entry by which the table was copied.
    pub(super) fn copied_with(self) -> TableTransform {
        self.stored
    }

    /// Returns whether the current rules have an entry that changes the table's definition or selects its rows.
    pub(super) fn has_rules(&self) -> bool {
        let TableTransform { alter, excluded_columns, condition, .. } = &self.current;
        !alter.is_empty() || !excluded_columns.is_empty() || condition.is_some()
    }

    /// Returns whether [`Self::lifts_restriction`] holds if the source still has all excluded columns.
    pub(super) fn may_lift_restriction(&self) -> bool {
        self.lifts_restriction(&excluded_columns(&self.stored))
    }

    /// Returns whether the current entry has lost its condition, or the exclusion of one of the `source_columns`, which
    /// are in lower case. That may be an oversight, whereas to retire a table and bring it back takes two deliberate steps.
    pub(super) fn lifts_restriction(&self, source_columns: &BTreeSet<String>) -> bool {
        let loses_condition = self.stored.condition.is_some() && self.current.condition.is_none();
        let admitted = &excluded_columns(&self.stored) - &excluded_columns(&self.current);
        !self.is_retired && (loses_condition || !admitted.is_disjoint(source_columns))
    }
}

/// Returns the form in which the rules compare a table's name.
pub(super) fn fold(table: &TableName, case_sensitive: bool) -> TableName {
    if case_sensitive { table.clone() } else { table.folded() }
}

/// A choice that has disappeared is a forgotten flag. Whether another choice may follow depends on the target's values.
fn may_follow(stored: Option<Latin1Choice>, current: Option<Latin1Choice>) -> bool {
    stored.is_none() || current.is_some()
}

fn choice(rules: &TransformConfig, entry: Option<&TableTransform>, column: &str) -> Option<Latin1Choice> {
    let mut choices = entry.into_iter().flat_map(|entry| &entry.latin1);
    let own = choices.find(|(name, _)| name.to_lowercase() == column.to_lowercase());
    own.map(|(_, choice)| *choice).or(rules.latin1)
}

fn excluded_columns(entry: &TableTransform) -> BTreeSet<String> {
    entry.excluded_columns.iter().map(|column| column.to_lowercase()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns rules that convert the text, and have these keys for table `d`.`t`.
    fn rules(mut entry: Value) -> TransformConfig {
        entry["schema"] = json!("d");
        entry["table"] = json!("t");
        TransformConfig::from_value(&json!({"charset": "utf8mb4", "tables": [entry]})).unwrap()
    }

    #[test]
    fn only_differences_with_an_effect_count() {
        let stored = json!({"alter": ["A", "B"], "exclude-columns": ["x", "y"], "where": "c", "latin1": {"l": "utf8"}});
        let record = StoredTransform { rules: rules(stored.clone()), ..StoredTransform::default() };

        // Each case has a key, its new value, and whether that lifts a restriction if it is a change at all.
        for (key, value, expected) in [
            ("alter", json!(["B", "A"]), None),
            ("exclude-columns", json!(["Y", "x"]), None),
            ("latin1", json!({"L": "utf8", "other": "convert"}), None),
            ("alter", json!(["A"]), Some(false)),
            ("where", json!("d"), Some(false)),
            ("exclude-columns", json!(["x", "y", "z"]), Some(false)),
            ("latin1", json!({"l": "convert"}), None),
            ("latin1", json!({}), Some(false)),
            ("exclude-columns", json!(["x", "z"]), Some(true)),
            ("where", Value::Null, Some(true)),
        ] {
            let mut entry = stored.clone();
            entry[key] = value;
            let current = rules(entry.clone());
            let changed = Comparison::new(&record, &current, false).changed_entries();
            assert_eq!(changed.first().map(EntryPair::may_lift_restriction), expected, "{entry}");
        }
    }

    #[test]
    fn a_choice_for_all_columns_applies_to_those_that_had_none() {
        let record = StoredTransform {
            rules: rules(json!({"latin1": {"l": "convert"}})),
            ..StoredTransform::default()
        };
        let current = TransformConfig { latin1: Some(Latin1Choice::Utf8), ..record.rules.clone() };
        let comparison = Comparison::new(&record, &current, false);
        assert!(comparison.common_difference().is_none() && comparison.changed_entries().is_empty());

        let table = TableName::new("D", "T");
        assert!(!comparison.changes_reading(&table, "L") && comparison.changes_reading(&table, "other"));

        let chosen = StoredTransform { rules: current.clone(), ..StoredTransform::default() };
        assert!(Comparison::new(&chosen, &record.rules, false).common_difference().is_some());
    }
}
