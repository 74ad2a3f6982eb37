//! Columns that only the target has, and that get the present time by themselves: our sessions are in UTC, and a DATETIME has no zone.

use crate::model::{Column, TableModel, TypeKind};
use crate::quote::{quote_identifier, quote_string};

/// Such columns of a table.
#[derive(Debug, Clone, Default)]
pub(super) struct OwnTimes(Vec<OwnTime>);

#[derive(Debug, Clone)]
struct OwnTime {
    name: String,
    digits: u32,
    inserted: bool,
    updated: bool,
    /// The present time in the wanted zone; empty: the zone is not given.
    value: String,
}

impl OwnTimes {
    pub fn of(source: &TableModel, target: &TableModel) -> Self {
        let own = |c: &&Column| {
            c.ty.kind == TypeKind::DateTime && !c.is_generated() && source.column(&c.name).is_none()
        };
        let times = target.columns.iter().filter(own).map(|c| OwnTime {
            name: quote_identifier(&c.name),
            digits: c.ty.length.unwrap_or(0),
            inserted: c.default.as_deref().is_some_and(is_now),
            updated: c.on_update_now,
            value: String::new(),
        });
        Self(times.filter(|t| t.inserted || t.updated).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn set_zone(&mut self, zone: &str) {
        for time in &mut self.0 {
            time.value =
                format!("CONVERT_TZ(UTC_TIMESTAMP({}),'+00:00',{})", time.digits, quote_string(zone));
        }
    }

    /// Names and values for a new row.
    pub fn inserted(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs(|t| t.inserted)
    }

    /// The same for one that changes.
    pub fn updated(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs(|t| t.updated)
    }

    fn pairs(&self, wanted: fn(&OwnTime) -> bool) -> impl Iterator<Item = (&str, &str)> {
        let times = self.0.iter().filter(move |t| wanted(t) && !t.value.is_empty());
        times.map(|t| (t.name.as_str(), t.value.as_str()))
    }

    /// Bytes that they add to each row at most.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|t| t.name.len() + t.value.len() + 2).sum()
    }
}

/// As the servers print it.
fn is_now(default: &str) -> bool {
    let name = default.trim().split('(').next().unwrap_or_default();
    ["CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"]
        .iter()
        .any(|now| name.eq_ignore_ascii_case(now))
}
