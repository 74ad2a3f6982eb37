//! Finds the tables on which the target has recently spent its time.
use std::{cmp::Reverse, collections::HashMap, time::Duration};

use dm_target::TableCost;

/// Once the times add up to this much, they are halved, so that recent statements count most.
const MEMORY: Duration = Duration::from_secs(60);
const MAX_TABLES: usize = 3;
const MIN_PERCENT: u128 = 5;
/// Beyond this number, the faster half of the tables is forgotten. Tables that are created and dropped all the time
/// would otherwise stay until the times are halved.
const MAX_TRACKED_TABLES: usize = 256;

/// The time of the row statements, by table and by the reason for their cost.
#[derive(Debug, Default)]
pub(super) struct SlowTables {
    times: HashMap<TableCost, Duration>,
    /// The time of the tables that are no longer tracked.
    other_time: Duration,
}

impl SlowTables {
    pub(super) fn add(&mut self, times: HashMap<TableCost, Duration>) {
        if times.is_empty() {
            return;
        }

        if self.total() > MEMORY {
            for time in self.times.values_mut() {
                *time /= 2;
            }
            self.other_time /= 2;
        }

        for (cost, time) in times {
            *self.times.entry(cost).or_default() += time;
        }
        if self.times.len() > MAX_TRACKED_TABLES {
            self.forget_faster_half();
        }
    }

    fn forget_faster_half(&mut self) {
        let mut tables = Vec::from_iter(self.times.drain());
        tables.sort_by_key(|(_, time)| Reverse(*time));
        self.other_time += tables.drain(MAX_TRACKED_TABLES / 2..).map(|(_, time)| time).sum::<Duration>();
        self.times.extend(tables);
    }

    fn total(&self) -> Duration {
        self.other_time + self.times.values().sum::<Duration>()
    }

    /// Describes the tables with the largest shares of the time.
    pub(super) fn describe(&self) -> Vec<String> {
        let total = self.total().as_micros().max(1);
        let shares = self.times.iter().map(|(cost, time)| (100 * time.as_micros() / total, cost));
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

    #[test]
    fn many_short_lived_tables_count_in_the_total_but_are_not_kept() {
        let mut tables = SlowTables::default();
        let time = |table: &str, millis| {
            HashMap::from([(
                TableCost { table: table.into(), reason: "no key" },
                Duration::from_millis(millis),
            )])
        };
        tables.add(time("slow", 1000));
        for number in 0..3000 {
            tables.add(time(&format!("t{number}"), 1));
        }
        assert!(tables.times.len() <= MAX_TRACKED_TABLES);
        assert_eq!(tables.describe(), ["slow takes 25% of the write time: no key"]);
    }
}
