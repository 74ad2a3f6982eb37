//! Packs dates and times into integers that sort chronologically.
use chrono::{Datelike as _, NaiveDate, TimeDelta, Timelike as _};
use dm_binlog::Value;

use super::function::TemporalPart;

/// Packs `[year, month, day]` and `[hour, minute, second]` into an integer that sorts chronologically. The
/// result is not a duration, and can represent MySQL's zero dates.
pub(super) fn pack([year, month, day]: [i64; 3], [hour, minute, second]: [i64; 3], micros: i64) -> i64 {
    let days = (year * 16 + month) * 32 + day;
    let seconds = (days * 24 + hour) * 3600 + minute * 60 + second;
    seconds * 1_000_000 + micros
}

/// Extracts one part of a packed date or time. As on the servers, the result has no sign.
pub(super) fn extract_part(packed: i64, part: TemporalPart) -> i64 {
    let seconds = packed.abs() / 1_000_000;
    let days = seconds / 86400;
    match part {
        TemporalPart::Year => days / 512,
        TemporalPart::Month => days / 32 % 16,
        TemporalPart::Day => days % 32,
        TemporalPart::Hour => seconds / 3600 % 24,
        TemporalPart::HourOfTime => seconds / 3600,
        TemporalPart::Minute => seconds / 60 % 60,
        TemporalPart::Second => seconds % 60,
    }
}

/// Truncates a packed DATETIME to its date. Returns `None` if the month or day is zero.
pub(super) fn truncate_to_date(packed: i64) -> Option<i64> {
    const MICROS_PER_DAY: i64 = 86_400_000_000;
    if extract_part(packed, TemporalPart::Month) == 0 || extract_part(packed, TemporalPart::Day) == 0 {
        return None;
    }
    Some(packed / MICROS_PER_DAY * MICROS_PER_DAY)
}

/// Packs a DATE or DATETIME value. Returns `None` for other types.
pub(super) fn pack_datetime(value: &Value<'_>) -> Option<i64> {
    match *value {
        Value::Date { y, m, d } => Some(pack([y.into(), m.into(), d.into()], [0; 3], 0)),
        Value::DateTime { y, mo, d, h, mi, s, micros, .. } => {
            Some(pack([y.into(), mo.into(), d.into()], [h.into(), mi.into(), s.into()], micros.into()))
        }
        _ => None,
    }
}

/// Packs a TIME value. Returns `None` for other types.
pub(super) fn pack_time(value: &Value<'_>) -> Option<i64> {
    let Value::Time { negative, h, m, s, micros, .. } = *value else { return None };
    let size = pack([0; 3], [h.into(), m.into(), s.into()], micros.into());
    Some(if negative { -size } else { size })
}

/// Parses and packs the zero date or a valid `YYYY-MM-DD [hh:mm:ss[.f]]`. `fraction` limits the fractional digits, and `None`
/// allows only a date.
pub(super) fn parse_datetime_literal(text: &str, fraction: Option<u32>) -> Option<i64> {
    if ["0000-00-00", "0000-00-00 00:00:00"].contains(&text) {
        return Some(0);
    }

    let (date, rest) = match text.split_once(' ') {
        Some((date, rest)) => (date, Some(rest)),
        None => (text, None),
    };
    let [year, month, day] = parse_fixed_width_fields(date, '-', [4, 2, 2])?;
    let date = NaiveDate::from_ymd_opt(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?);
    if year == 0 || date.is_none() {
        return None;
    }

    let (clock, micros) = match (rest, fraction) {
        (None, _) => ([0; 3], 0),
        (Some(rest), Some(digits)) => parse_time_fields(rest, digits, 2)?,
        (Some(_), None) => return None,
    };
    let [hour, ..] = clock;
    (hour < 24).then(|| pack([year, month, day], clock, micros))
}

/// Converts `YYYY-MM-DD hh:mm:ss[.f]+hh:mm` to the same instant in UTC, without an offset. Returns `None` for other text.
pub(super) fn offset_literal_to_utc(text: &str) -> Option<String> {
    /// The offsets in minutes that MySQL accepts.
    const OFFSETS: std::ops::RangeInclusive<i64> = -(14 * 60 - 1)..=14 * 60;

    let (date, rest) = text.split_once(' ')?;
    let (time, offset) = rest.split_at(rest.find(['+', '-'])?);
    let [hours, minutes] = parse_fixed_width_fields(offset.get(1..)?, ':', [2, 2])?;
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    let offset_minutes = sign * (hours * 60 + minutes);
    if minutes >= 60 || !OFFSETS.contains(&offset_minutes) {
        return None;
    }

    let (whole, fraction) = time.split_at(time.find('.').unwrap_or(time.len()));
    let [year, month, day] = parse_fixed_width_fields(date, '-', [4, 2, 2])?;
    let [hour, minute, second] = parse_fixed_width_fields(whole, ':', [2, 2, 2])?;
    let local = NaiveDate::from_ymd_opt(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?)?
        .and_hms_opt(hour.try_into().ok()?, minute.try_into().ok()?, second.try_into().ok()?)?;
    let utc = local.checked_sub_signed(TimeDelta::try_minutes(offset_minutes)?)?;
    Some(format!(
        "{:04}-{:02}-{:02} {:02}:{:02}:{:02}{fraction}",
        utc.year(),
        utc.month(),
        utc.day(),
        utc.hour(),
        utc.minute(),
        utc.second()
    ))
}

/// Parses and packs `[-][h]hh:mm:ss[.f]` with at most `fraction` fractional digits.
pub(super) fn parse_time_literal(text: &str, fraction: u32) -> Option<i64> {
    let (negative, text) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text),
    };
    let hour_digits = text.find(':').filter(|n| (2..=3).contains(n))?;
    let (clock, micros) = parse_time_fields(text, fraction, hour_digits)?;

    let [hours, ..] = clock;
    let size = pack([0; 3], clock, micros);
    (hours <= 838).then_some(if negative { -size } else { size })
}

/// Parses `hh:mm:ss[.f]` into `[hour, minute, second]` and microseconds.
fn parse_time_fields(text: &str, max_fraction_digits: u32, hour_digits: usize) -> Option<([i64; 3], i64)> {
    let (whole, fraction) = match text.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let clock = parse_fixed_width_fields(whole, ':', [hour_digits, 2, 2])?;
    let micros = match fraction {
        None => 0,
        Some(f)
            if !f.is_empty()
                && f.len() <= max_fraction_digits as usize
                && f.bytes().all(|b| b.is_ascii_digit()) =>
        {
            format!("{f:0<6}").parse().ok()?
        }
        Some(_) => return None,
    };

    let [_, minute, second] = clock;
    (minute < 60 && second < 60).then_some((clock, micros))
}

/// Parses numbers with exactly the given numbers of digits.
fn parse_fixed_width_fields<const N: usize>(
    text: &str,
    separator: char,
    widths: [usize; N],
) -> Option<[i64; N]> {
    let mut parts = text.split(separator);
    let mut all = [0; N];
    for (to, width) in all.iter_mut().zip(widths) {
        let part = parts.next().filter(|p| p.len() == width && p.bytes().all(|b| b.is_ascii_digit()))?;
        *to = part.parse().ok()?;
    }
    parts.next().is_none().then_some(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_with_an_offset_is_converted_to_utc() {
        for (text, expected) in [
            ("2024-05-05 10:00:00+02:00", Some("2024-05-05 08:00:00")),
            ("2023-12-31 23:00:00.25-05:30", Some("2024-01-01 04:30:00.25")),
            ("2024-03-01 00:00:00+14:00", Some("2024-02-29 10:00:00")),
            ("2024-05-05 10:00:00", None),
            ("2024-05-05 10:00:00+14:01", None),
            ("2024-05-05 10:00:00+01:60", None),
            ("2024-05-05 10:00:00+2:00", None),
            ("2024-02-30 10:00:00+02:00", None),
        ] {
            assert_eq!(offset_literal_to_utc(text).as_deref(), expected, "{text}");
        }
    }

    #[test]
    fn only_canonical_date_and_time_literals_are_accepted() {
        let day = Value::Date { y: 2024, m: 2, d: 29 };
        assert_eq!(parse_datetime_literal("2024-02-29", None), pack_datetime(&day));
        assert_eq!(parse_datetime_literal("2024-02-29 00:00:00", Some(0)), pack_datetime(&day));
        for bad in [
            "2023-02-29",
            "2024-2-29",
            "24-02-29",
            "0000-00-01",
            "2024-02-29 1:00:00",
            "2024-02-29T10:00:00",
            "",
        ] {
            assert_eq!(parse_datetime_literal(bad, Some(6)), None, "{bad}");
        }
        assert_eq!(parse_datetime_literal("2024-02-29 00:00:00.5", Some(0)), None);
        assert!(parse_time_literal("-838:59:59", 0) < parse_time_literal("-00:00:01", 0));
        for bad in ["1:00:00", "839:00:00", "10:60:00", "10:00", "1000:00:00"] {
            assert_eq!(parse_time_literal(bad, 6), None, "{bad}");
        }
    }
}
