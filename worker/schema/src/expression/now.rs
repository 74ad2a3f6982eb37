//! `NOW()`, which is the moment of the change here: whoever asks again gets the same answer.
use std::sync::atomic::{AtomicI64, Ordering};

use super::temporal::packed;

const DAY: i64 = 86_400;

/// The moment, as its owner sets it for each change.
#[derive(Debug, Default)]
pub(super) struct Clock {
    /// Seconds since 1970.
    utc: AtomicI64,
    /// What local time is ahead of that, in seconds.
    ahead: AtomicI64,
}

/// A unit of `INTERVAL`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    /// So many seconds.
    Seconds(i64),
    /// So many months.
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

/// `NOW()` or `CURDATE()`, and what is added to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Now {
    /// Only its day.
    pub day: bool,
    pub shifts: Vec<(i64, Unit)>,
    /// The bytes of the function's call.
    pub start: usize,
    pub end: usize,
}

impl Clock {
    pub fn set(&self, utc: i64, ahead: i64) {
        self.utc.store(utc, Ordering::Relaxed);
        self.ahead.store(ahead, Ordering::Relaxed);
    }
}

impl Now {
    /// In the order of the calendar, as columns are; `utc`: as a TIMESTAMP is compared.
    pub fn value(&self, clock: &Clock, utc: bool) -> i64 {
        let ahead = if utc { 0 } else { clock.ahead.load(Ordering::Relaxed) };
        let mut seconds = clock.utc.load(Ordering::Relaxed) + ahead;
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

/// Seconds since 1970 in the order of the calendar.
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
    fn days_are_those_of_the_calendar() {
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
