//! Assertions on the output of `dmctl diff --output json`. A table name without a database is in `shop`.

use std::fmt;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value as Json;

/// The numbers of missing, extra and different rows, in that order.
pub(super) type Counts = [u64; 3];
const COUNT_FIELDS: [&str; 3] = ["missing", "extra", "different"];

pub(super) struct Report {
    pub code: i32,
    pub json: Json,
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut totals = self.json.clone();
        if let Some(fields) = totals.as_object_mut() {
            fields.remove("tables");
        }
        write!(f, "\nexit code {}: {totals}", self.code)?;
        items(&self.json["tables"]).iter().try_for_each(|table| write!(f, "\n  {table}"))
    }
}

pub(super) fn items(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}

fn short_name(table: &Json) -> &str {
    table["table"].as_str().unwrap_or_default().trim_start_matches("shop.")
}

fn counts_of(damage: &[(&str, Counts)], table: &str) -> Counts {
    damage.iter().find(|(name, _)| *name == table).map_or([0; 3], |(_, counts)| *counts)
}

impl Report {
    pub(super) fn names(&self) -> Vec<&str> {
        items(&self.json["tables"]).iter().map(short_name).collect()
    }

    pub(super) fn names_in_state(&self, state: &str) -> Vec<&str> {
        items(&self.json["tables"]).iter().filter(|table| table["state"] == state).map(short_name).collect()
    }

    pub(super) fn table(&self, name: &str) -> Result<&Json> {
        let found = items(&self.json["tables"]).iter().find(|table| short_name(table) == name);
        found.with_context(|| format!("table {name} is not listed: {self}"))
    }

    pub(super) fn assert_code(&self, code: i32) -> Result<()> {
        ensure!(self.code == code, "expected exit code {code}: {self}");
        Ok(())
    }

    pub(super) fn assert_stage(&self, stage: &str) -> Result<()> {
        ensure!(self.json["stage"] == stage, "expected stage {stage}: {self}");
        Ok(())
    }

    pub(super) fn assert_field(&self, table: &str, field: &str, value: impl Into<Json>) -> Result<()> {
        let value = value.into();
        ensure!(self.table(table)?[field] == value, "expected {field} = {value} for {table}: {self}");
        Ok(())
    }

    pub(super) fn assert_counts(&self, table: &str, counts: Counts) -> Result<()> {
        COUNT_FIELDS.iter().zip(counts).try_for_each(|(field, count)| self.assert_field(table, field, count))
    }

    /// Checks the counts of one table, and the state that follows from them.
    pub(super) fn assert_table(&self, table: &str, counts: Counts, not_compared: u64) -> Result<()> {
        self.assert_counts(table, counts)?;
        self.assert_field(table, "notCompared", not_compared)?;
        let state = match (counts, not_compared) {
            ([0, 0, 0], 0) => "equal",
            ([0, 0, 0], _) => "not-compared",
            _ => "different",
        };
        self.assert_field(table, "state", state)?;
        let has_reason = self.table(table)?["reason"].as_str().is_some_and(|reason| !reason.is_empty());
        ensure!(not_compared == 0 || has_reason, "table {table} has no reason: {self}");
        self.assert_field(table, "definitionDifferences", Json::Array(Vec::new()))
    }

    /// Checks that a finished diff has compared everything, and has found `damage` and nothing else.
    pub(super) fn assert_damage(&self, damage: &[(&str, Counts)]) -> Result<()> {
        self.assert_stage("finished")?;
        ensure!(!self.names().is_empty(), "no table was compared: {self}");
        for table in self.names().into_iter().chain(damage.iter().map(|(table, _)| *table)) {
            self.assert_table(table, counts_of(damage, table), 0)?;
        }
        for (i, field) in COUNT_FIELDS.iter().enumerate() {
            let total: u64 = damage.iter().map(|(_, counts)| counts[i]).sum();
            ensure!(self.json[field] == total, "expected {total} {field} rows in all: {self}");
        }
        let differs = damage.iter().any(|(_, counts)| *counts != [0; 3]);
        ensure!(self.json["state"] == if differs { "different" } else { "equal" }, "wrong state: {self}");
        self.assert_code(i32::from(differs))
    }

    pub(super) fn assert_equal(&self) -> Result<()> {
        self.assert_damage(&[])
    }

    /// Checks that every table is equal after a repair of exactly `damage`.
    pub(super) fn assert_repaired(&self, damage: &[(&str, Counts)]) -> Result<()> {
        self.assert_equal()?;
        for table in self.names().into_iter().chain(damage.iter().map(|(table, _)| *table)) {
            self.assert_field(table, "repaired", counts_of(damage, table).iter().sum::<u64>())?;
        }
        Ok(())
    }

    /// Returns the kind and the value of the column `id` of each sample of a table, sorted.
    pub(super) fn sample_ids(&self, table: &str) -> Result<Vec<(&str, i64)>> {
        let mut ids = Vec::new();
        for sample in items(&self.table(table)?["samples"]) {
            let kind = sample["kind"].as_str().unwrap_or_default();
            let side = if kind == "extra" { "target" } else { "source" };
            let column = items(&sample["columns"]).iter().find(|column| column["name"] == "id");
            let id = column.and_then(|column| column[side]["text"].as_str()?.parse().ok());
            ids.push((kind, id.with_context(|| format!("a sample of {table} has no id: {self}"))?));
        }
        ids.sort_unstable();
        Ok(ids)
    }
}
