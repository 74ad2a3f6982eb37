//! When the events of a server have run, and when they fall due.
use std::{collections::BTreeMap, time::Duration};

use dm_dial::error_number::ER_EVENTS_DB_ERROR;
use dm_schema::TableName;
use dm_worker_db::failure::Failure;
use dm_worker_objects::accounts::Account;

use crate::gate::Link;

/// The times of an event are in its own time zone, so the query converts the current time to that zone, as `here`.
const SCHEDULES_SQL: &str = "SELECT EVENT_SCHEMA, EVENT_NAME, DEFINER, STATUS = 'ENABLED', \
    IFNULL(LAST_EXECUTED >= EXECUTE_AT, 0), IFNULL(INTERVAL_VALUE, ''), IFNULL(INTERVAL_FIELD, ''), \
    IFNULL(TIMESTAMPDIFF(MICROSECOND, IFNULL(STARTS, EXECUTE_AT), here), 0), IFNULL(TIMESTAMPDIFF(MONTH, STARTS, here), 0), \
    IFNULL(TIMESTAMPDIFF(MICROSECOND, here, STARTS + INTERVAL TIMESTAMPDIFF(MONTH, STARTS, here) + 1 MONTH), 0) \
    FROM (SELECT *, CONVERT_TZ(UTC_TIMESTAMP(6), '+00:00', TIME_ZONE) here FROM information_schema.EVENTS) e";
const MICROS_PER_SECOND: u64 = 1_000_000;

/// The interval of a recurring event.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Interval {
    Seconds(u64),
    Months(u64),
}

impl Interval {
    /// Parses an interval such as `'1:30'` and `HOUR_MINUTE`. A one-time event has none.
    fn parse(value: &str, field: &str) -> Option<Self> {
        // The weights convert the parts of the value, from right to left, into seconds or months.
        let (unit, weights): (fn(u64) -> Self, &[u64]) = match field.rsplit('_').next()? {
            "SECOND" => (Self::Seconds, &[1, 60, 3600, 86_400]),
            "MINUTE" => (Self::Seconds, &[60, 3600, 86_400]),
            "HOUR" => (Self::Seconds, &[3600, 86_400]),
            "DAY" => (Self::Seconds, &[86_400]),
            "WEEK" => (Self::Seconds, &[604_800]),
            "MONTH" => (Self::Months, &[1, 12]),
            "QUARTER" => (Self::Months, &[3]),
            "YEAR" => (Self::Months, &[12]),
            _ => return None,
        };

        let numbers = value.rsplit(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse::<u64>().ok());
        let length = numbers.zip(weights).map(|(number, weight)| number * weight).sum();
        (length > 0).then(|| unit(length))
    }
}

/// The schedule of an event, as of the moment at which it was read.
#[derive(Debug, Default)]
pub(crate) struct Schedule {
    pub definer: Account,
    pub enabled: bool,
    /// The event runs once, and has done so.
    pub is_spent: bool,
    interval: Option<Interval>,
    /// The time since the first scheduled execution. It is negative before that.
    age_micros: i64,
    age_months: i64,
    micros_to_next_month: i64,
}

impl Schedule {
    /// Reads the schedules of all visible events.
    pub(crate) async fn read_all(link: &Link) -> Result<BTreeMap<TableName, Self>, Failure> {
        type Columns = (String, String, String, bool, bool, String, String, i64, i64, i64);
        let rows: Vec<Columns> = link
            .rows_unless("read the schedules of the events", SCHEDULES_SQL, &[ER_EVENTS_DB_ERROR])
            .await?;

        let mut schedules = BTreeMap::new();
        for (
            schema,
            name,
            definer,
            enabled,
            is_spent,
            value,
            field,
            age_micros,
            age_months,
            micros_to_next_month,
        ) in rows
        {
            let definer = Account::parse(&definer);
            let interval = Interval::parse(&value, &field);
            let schedule =
                Self { definer, enabled, is_spent, interval, age_micros, age_months, micros_to_next_month };
            schedules.insert(TableName::new(schema, name), schedule);
        }
        Ok(schedules)
    }

    /// Returns whether the event runs once, and its time has passed.
    pub(crate) fn is_past(&self) -> bool {
        self.interval.is_none() && self.age_micros >= 0
    }

    /// Returns the time until the next execution of an event that recurs at least `min_interval` apart. Returns `None` for
    /// other events, and may do so if that time is more than a month.
    pub(crate) fn due_in(&self, min_interval: Duration) -> Option<Duration> {
        let age = self.age_micros.unsigned_abs();
        let micros = match self.interval? {
            Interval::Seconds(seconds) if seconds < min_interval.as_secs() => return None,
            _ if self.age_micros < 0 => age,
            Interval::Seconds(seconds) => seconds * MICROS_PER_SECOND - age % (seconds * MICROS_PER_SECOND),
            Interval::Months(months) if (self.age_months.unsigned_abs() + 1).is_multiple_of(months) => {
                self.micros_to_next_month.unsigned_abs()
            }
            Interval::Months(_) => return None,
        };
        Some(Duration::from_micros(micros))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_execution_follows_from_the_start_and_the_interval() {
        for (value, field, age_seconds, age_months, expected) in [
            ("1", "DAY", 3 * 86_400 - 5, 0, Some(5)),
            ("1", "DAY", -7, 0, Some(7)),
            ("'1:30'", "HOUR_MINUTE", 5400 + 400, 0, Some(5000)),
            ("'1 0:0:1'", "DAY_SECOND", 86_400, 0, Some(1)),
            ("1", "QUARTER", 1, 5, Some(9)),
            ("'1-1'", "YEAR_MONTH", 1, 11, None),
            ("5", "SECOND", 1, 0, None),
            ("", "", -1, 0, None),
        ] {
            let schedule = Schedule {
                interval: Interval::parse(value, field),
                age_micros: age_seconds * 1_000_000,
                age_months,
                micros_to_next_month: 9_000_000,
                ..Schedule::default()
            };
            assert_eq!(
                schedule.due_in(Duration::from_secs(60)),
                expected.map(Duration::from_secs),
                "{value} {field}"
            );
        }
    }
}
