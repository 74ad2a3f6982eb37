//! Target-only DATETIME columns that are set to the current time automatically. They need explicit values,
//! because the worker's sessions use UTC and a DATETIME has no time zone.

use crate::{
    model::{Column, TableModel, TypeKind},
    quote::{quote_identifier, quote_string},
};

/// The automatic target-only DATETIME columns of one table.
#[derive(Debug, Clone, Default)]
pub(crate) struct AutoDatetimes(Vec<AutoDatetime>);

#[derive(Debug, Clone)]
struct AutoDatetime {
    name: String,
    digits: u32,
    on_insert: bool,
    on_update: bool,
    /// The SQL expression for the current time in the chosen zone. It is empty until a zone is set.
    value: String,
}

impl AutoDatetimes {
    /// Finds the target-only DATETIME columns that have DEFAULT or ON UPDATE CURRENT_TIMESTAMP.
    pub(crate) fn for_table(source: &TableModel, target: &TableModel) -> Self {
        let is_target_only = |c: &&Column| {
            c.ty.kind == TypeKind::DateTime && !c.is_generated() && source.column(&c.name).is_none()
        };
        let times = target.columns.iter().filter(is_target_only).map(|c| AutoDatetime {
            name: quote_identifier(&c.name),
            digits: c.ty.length.unwrap_or(0),
            on_insert: c.default.as_deref().is_some_and(is_current_timestamp),
            on_update: c.on_update_now,
            value: String::new(),
        });
        Self(times.filter(|t| t.on_insert || t.on_update).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets the time zone in which the columns get the current time.
    pub(crate) fn set_zone(&mut self, zone: &str) {
        for time in &mut self.0 {
            time.value =
                format!("CONVERT_TZ(UTC_TIMESTAMP({}),'+00:00',{})", time.digits, quote_string(zone));
        }
    }

    /// Returns the column names and expressions to add to an INSERT.
    pub(crate) fn insert_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values_where(|t| t.on_insert)
    }

    /// Returns the column names and expressions to add to an UPDATE.
    pub(crate) fn update_values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.values_where(|t| t.on_update)
    }

    /// Returns the names and expressions of the wanted columns, or nothing if no time zone is set.
    fn values_where(&self, wanted: fn(&AutoDatetime) -> bool) -> impl Iterator<Item = (&str, &str)> {
        let times = self.0.iter().filter(move |t| wanted(t) && !t.value.is_empty());
        times.map(|t| (t.name.as_str(), t.value.as_str()))
    }

    /// Returns the maximum number of bytes that the columns add to each row.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|t| t.name.len() + t.value.len() + 2).sum()
    }
}

/// Returns whether a printed default is CURRENT_TIMESTAMP or a synonym.
fn is_current_timestamp(default: &str) -> bool {
    let name = default.trim().split('(').next().unwrap_or_default();
    ["CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"]
        .iter()
        .any(|now| name.eq_ignore_ascii_case(now))
}
