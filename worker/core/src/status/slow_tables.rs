//! Finds the tables on which the target has recently spent its time.
use std::{cmp::Reverse, collections::HashMap, time::Duration};

use dm_target::TableCost;

/// Once the times add up to this much, they are halved, so that recent statements count most.
const MEMORY: Duration = Duration::from_secs(60);
const MAX_TABLES: usize = 3;
const MIN_PERCENT: u128 = 5;

/// The time of the row statements, by table and by the reason for their cost.
#[derive(Debug, Default)]
pub struct SlowTables(HashMap<TableCost, Duration>);

impl SlowTables {
    pub fn add(&mut self, times: HashMap<TableCost, Duration>) {
        if times.is_empty() {
            return;
        }
        if self.total() > MEMORY {
            self.0.values_mut().for_each(|time| *time /= 2);
            self.0.retain(|_, time| time.as_millis() > 0);
        }
        for (cost, time) in times {
            *self.0.entry(cost).or_default() += time;
        }
    }

    fn total(&self) -> Duration {
        self.0.values().sum()
    }

    /// Describes the tables with the largest shares of the time.
    pub fn describe(&self) -> Vec<String> {
        let total = self.total().as_micros().max(1);
        let shares = self.0.iter().map(|(cost, time)| (100 * time.as_micros() / total, cost));
        let mut shares: Vec<_> = shares.filter(|(percent, _)| *percent >= MIN_PERCENT).collect();
        shares.sort_by_key(|(percent, cost)| (Reverse(*percent), &cost.table));
        let describe = |(percent, TableCost { table, reason }): (u128, &TableCost)| {
            let reason = if reason.is_empty() { "the number or size of its changes" } else { reason };
            format!("{table} takes {percent}% of the write time: {reason}")
        };
        shares.into_iter().take(MAX_TABLES).map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_forgotten_when_others_take_the_time() {
        let mut tables = SlowTables::default();
        let time = |table: &str, reason| HashMap::from([(TableCost { table: table.into(), reason }, MEMORY)]);
        tables.add(time("a", "no key"));
        assert_eq!(tables.describe(), ["a takes 100% of the write time: no key"]);
        (0..5).for_each(|_| tables.add(time("b", "")));
        assert_eq!(tables.describe(), ["b takes 96% of the write time: the number or size of its changes"]);
    }
}
