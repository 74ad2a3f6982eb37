//! Evaluates `NOW()` as the time of the row change, so that a replay has the same result.
use std::sync::atomic::{AtomicI64, Ordering};

use super::temporal::packed;

const DAY: i64 = 86_400;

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
pub(super) enum Unit {
    /// A unit of this many seconds.
    Seconds(i64),
    /// A unit of this many months.
    Months(i64),
}

impl Unit {
    pub fn of(name: &str) -> Option<Self> {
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
    pub day: bool,
    pub shifts: Vec<(i64, Unit)>,
    /// The byte offset of the call in the expression.
    pub start: usize,
    pub end: usize,
}

impl Clock {
    pub fn set(&self, utc: i64, utc_offset: i64) {
        self.utc.store(utc, Ordering::Relaxed);
        self.utc_offset.store(utc_offset, Ordering::Relaxed);
    }
}

impl Now {
    /// Returns the clock's time plus the intervals as a packed DATETIME, in UTC if `utc` is set and in local
    /// time otherwise.
    pub fn value(&self, clock: &Clock, utc: bool) -> i64 {
        let utc_offset = if utc { 0 } else { clock.utc_offset.load(Ordering::Relaxed) };
        let mut seconds = clock.utc.load(Ordering::Relaxed) + utc_offset;
        if self.day {
            seconds -= seconds.rem_euclid(DAY);
        }
        for &(amount, unit) in &self.shifts {
            seconds = match unit {
                Unit::Seconds(size) => seconds.saturating_add(amount.saturating_mul(size)),
                Unit::Months(size) => months_later(seconds, amount.saturating_mul(size)),
            };
        }
        moment_of(seconds, 0)
    }
}

/// Converts a Unix timestamp to a packed DATETIME.
pub(super) fn moment_of(seconds: i64, micros: i64) -> i64 {
    let (days, rest) = (seconds.div_euclid(DAY), seconds.rem_euclid(DAY));
    packed(date_of(days), [rest / 3600, rest / 60 % 60, rest % 60], micros)
}

/// The last day of a month stays one where the other month is shorter.
fn months_later(seconds: i64, months: i64) -> i64 {
    let [year, month, day] = date_of(seconds.div_euclid(DAY));
    // Beyond these there are no dates.
    let months = (year * 12 + month - 1).saturating_add(months).clamp(0, 9999 * 12 + 11);
    let (year, month) = (months / 12, months % 12 + 1);
    let next = if month == 12 { days_of([year + 1, 1, 1]) } else { days_of([year, month + 1, 1]) };
    let first = days_of([year, month, 1]);
    (first + (day - 1).min(next - first - 1)) * DAY + seconds.rem_euclid(DAY)
}

/// The day of the calendar so many days after 1970-01-01. Years begin in March here, so that a leap day is their last.
fn date_of(days: i64) -> [i64; 3] {
    let days = days + 719_468;
    let (era, day) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year = (day - day / 1460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let (number, shown) = (day - (153 * month + 2) / 5 + 1, if month < 10 { month + 3 } else { month - 9 });
    [year + era * 400 + i64::from(shown <= 2), shown, number]
}

fn days_of([year, month, day]: [i64; 3]) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let (era, in_era) = (year.div_euclid(400), year.rem_euclid(400));
    let month = if month > 2 { month - 3 } else { month + 9 };
    let of_year = (153 * month + 2) / 5 + day - 1;
    era * 146_097 + in_era * 365 + in_era / 4 - in_era / 100 + of_year - 719_468
}

#[cfg(test)]
mod tests {
    use super::*;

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
            assert_eq!((date_of(days), days_of(date)), (date, days));
        }
        let leap = 19_782 * DAY + 5;
        assert_eq!(months_later(leap, 12), days_of([2025, 2, 28]) * DAY + 5);
        assert_eq!(months_later(leap, -1), days_of([2024, 1, 29]) * DAY + 5);
        assert_eq!(months_later(days_of([2024, 12, 31]) * DAY, 2), days_of([2025, 2, 28]) * DAY);
    }
}
