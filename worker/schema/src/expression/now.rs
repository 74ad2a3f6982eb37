//! Evaluates `NOW()` as the time of the row change, so that a replay has the same result.
use std::sync::atomic::{AtomicI64, Ordering};

use chrono::{DateTime, Datelike, Months, Timelike, Utc};

use super::temporal::pack;

const DAY: i64 = 86_400;
/// About 190,000 years: far beyond MySQL's dates, and within the range of `chrono` and of a packed DATETIME.
const MAX_TIMESTAMP: i64 = 6_000_000_000_000;

/// The time of the current row change, which the caller sets.
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The Unix timestamp.
    utc: AtomicI64,
    /// The offset of local time from UTC, in seconds.
    utc_offset: AtomicI64,
}

/// A unit of `INTERVAL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IntervalUnit {
    /// A unit of this many seconds.
    Seconds(i64),
    /// A unit of this many months.
    Months(i64),
}

impl IntervalUnit {
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Some(match name.to_ascii_uppercase().as_str() {
            "SECOND" => Self::Seconds(1),
            "MINUTE" => Self::Seconds(60),
            "HOUR" => Self::Seconds(3600),
            "DAY" => Self::Seconds(DAY),
            "WEEK" => Self::Seconds(7 * DAY),
            "MONTH" => Self::Months(1),
            "QUARTER" => Self::Months(3),
            "YEAR" => Self::Months(12),
            _ => return None,
        })
    }
}

/// A call of `NOW()` or `CURDATE()`, with the intervals that are added to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Now {
    /// Whether the time of day is dropped, as by `CURDATE()`.
    pub date_only: bool,
    pub intervals: Vec<(i64, IntervalUnit)>,
    /// The byte offset of the call in the expression.
    pub start: usize,
    pub end: usize,
}

impl Clock {
    pub(super) fn set(&self, utc: i64, utc_offset: i64) {
        self.utc.store(utc, Ordering::Relaxed);
        self.utc_offset.store(utc_offset, Ordering::Relaxed);
    }
}

impl Now {
    /// Returns the clock's time plus the intervals as a packed DATETIME, in UTC if `utc` is set and in local
    /// time otherwise.
    pub(super) fn evaluate(&self, clock: &Clock, utc: bool) -> i64 {
        let utc_offset = if utc { 0 } else { clock.utc_offset.load(Ordering::Relaxed) };
        let mut seconds = clock.utc.load(Ordering::Relaxed) + utc_offset;
        if self.date_only {
            seconds -= seconds.rem_euclid(DAY);
        }
        for &(amount, unit) in &self.intervals {
            seconds = match unit {
                IntervalUnit::Seconds(size) => seconds.saturating_add(amount.saturating_mul(size)),
                IntervalUnit::Months(size) => add_months(seconds, amount.saturating_mul(size)),
            };
        }
        pack_timestamp(seconds, 0)
    }
}

/// Converts a Unix timestamp to a packed DATETIME.
pub(super) fn pack_timestamp(seconds: i64, micros: i64) -> i64 {
    let time = clamped_datetime(seconds);
    let date = [time.year().into(), time.month().into(), time.day().into()];
    pack(date, [time.hour(), time.minute(), time.second()].map(i64::from), micros)
}

/// Adds months to a Unix timestamp, within MySQL's years 0 to 9999. A day that the resulting month lacks
/// becomes the last day of that month.
fn add_months(seconds: i64, months: i64) -> i64 {
    let time = clamped_datetime(seconds);
    let from = i64::from(time.year()) * 12 + i64::from(time.month0());
    let to = from.saturating_add(months).clamp(0, 9999 * 12 + 11);
    let distance = Months::new(u32::try_from(to.abs_diff(from)).unwrap_or(u32::MAX));
    let shifted =
        if to < from { time.checked_sub_months(distance) } else { time.checked_add_months(distance) };
    // Both months are clamped to chrono's range, so the shift cannot fail.
    shifted.unwrap_or(time).timestamp()
}

/// Converts a Unix timestamp to a date and time, saturating at `MAX_TIMESTAMP` in both directions.
fn clamped_datetime(seconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp(seconds.clamp(-MAX_TIMESTAMP, MAX_TIMESTAMP), 0).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn midnight([year, month, day]: [i64; 3]) -> i64 {
        format!("{year:04}-{month:02}-{day:02}T00:00:00Z").parse::<DateTime<Utc>>().unwrap().timestamp()
    }

    #[test]
    fn huge_intervals_saturate() {
        assert_eq!(add_months(0, i64::MAX), midnight([9999, 12, 1]));
        assert_eq!(add_months(0, i64::MIN), midnight([0, 1, 1]));
        assert!(pack_timestamp(i64::MAX, 0) > pack([9999, 12, 31], [23, 59, 59], 999_999));
        assert!(pack_timestamp(i64::MIN, 0) < pack([0; 3], [0; 3], 0));
    }

    #[test]
    fn timestamps_and_month_intervals_follow_the_calendar() {
        for (days, date) in [
            (0, [1970, 1, 1]),
            (-1, [1969, 12, 31]),
            (11_016, [2000, 2, 29]),
            (11_017, [2000, 3, 1]),
            (19_782, [2024, 2, 29]),
            (47_540, [2100, 2, 28]),
            (47_541, [2100, 3, 1]),
        ] {
            assert_eq!((pack_timestamp(days * DAY, 0), midnight(date)), (pack(date, [0; 3], 0), days * DAY));
        }
        let leap = 19_782 * DAY + 5;
        assert_eq!(add_months(leap, 12), midnight([2025, 2, 28]) + 5);
        assert_eq!(add_months(leap, -1), midnight([2024, 1, 29]) + 5);
        assert_eq!(add_months(midnight([2024, 12, 31]), 2), midnight([2025, 2, 28]));
    }
}
