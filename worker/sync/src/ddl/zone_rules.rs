//! The rules of a time zone in the range of TIMESTAMP, and the queries that read them from a server.
//!
//! Zones are compared by their rules and not by their names: SYSTEM differs between machines, and time zone
//! tables have versions.
use std::ops::RangeInclusive;

use dm_dial::{Query as _, error_number::ER_UNKNOWN_TIME_ZONE};
use dm_schema::quote_string;
use mysql_async::{Conn, Error, Result};

/// Seconds since 1970, in UTC or in local time.
pub(super) type Period = RangeInclusive<i64>;

/// Every instant that a TIMESTAMP can hold.
pub(super) const ALL_TIME: Period = 0..=i32::MAX as i64;

/// The offsets of a time zone from UTC, in seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ZoneRules {
    pub initial_offset: i64,
    /// Each instant at which the offset changes, in order, with the new offset.
    pub transitions: Vec<(i64, i64)>,
}

impl ZoneRules {
    /// Creates a time zone with a constant offset from UTC, in seconds.
    pub(crate) fn fixed(offset: i64) -> Self {
        Self { initial_offset: offset, transitions: Vec::new() }
    }

    /// Returns the offset from UTC at a Unix time, in seconds.
    pub(crate) fn offset_at(&self, instant: i64) -> i64 {
        let passed = self.transitions.partition_point(|(at, _)| *at <= instant);
        self.transitions[..passed].last().map_or(self.initial_offset, |(_, offset)| *offset)
    }

    /// Returns whether both zones have the same offset at every instant of a period.
    pub(crate) fn agrees_with(&self, other: &Self, period: &Period) -> bool {
        let changes = self.transitions.iter().chain(&other.transitions).map(|(at, _)| *at);
        let mut instants = changes.filter(|at| period.contains(at)).chain([*period.start()]);
        instants.all(|at| self.offset_at(at) == other.offset_at(at))
    }

    /// Returns the instants that a period of local time can mean. Where a transition repeats or skips a local time, the
    /// result includes the transition.
    pub(crate) fn instants_of(&self, local: &Period) -> Period {
        const DAY: i64 = 86_400;
        let nearby = |local: i64| [self.offset_at(local - DAY), self.offset_at(local + DAY)];
        let [before_start, after_start] = nearby(*local.start());
        let [before_end, after_end] = nearby(*local.end());

        let earliest = local.start() - before_start.max(after_start);
        let latest = local.end() - before_end.min(after_end);
        earliest..=latest
    }
}

/// Formats an offset as the servers accept it: `+02:00`.
pub(super) fn format_offset(seconds: i64) -> String {
    let minutes = seconds.abs() / 60;
    format!("{}{:02}:{:02}", if seconds < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
}

/// The search for transitions narrows from four days to a minute. No zone changes twice within four days.
const SEARCH_STEPS: [i64; 3] = [4 * 86_400, 3600, 60];

/// Reads the rules of a time zone from a server, or returns `None` if the server does not know the name.
/// Needs no privilege, and leaves the connection in that time zone.
pub(super) async fn read_zone_rules(conn: &mut Conn, name: &str) -> Result<Option<ZoneRules>> {
    match conn.query_drop(format!("SET time_zone = {}", quote_string(name))).await {
        Err(Error::Server(e)) if e.code == ER_UNKNOWN_TIME_ZONE => return Ok(None),
        set => set?,
    }

    let initial: Vec<i64> = conn.query(format!("SELECT {}", offset_expression("0"))).await?;
    let Some(initial_offset) = initial.first().copied() else { return Ok(None) };

    // The start of each interval that holds a transition, and the offset at its end.
    let mut intervals = vec![(0, initial_offset)];
    let mut length = *ALL_TIME.end();
    for step in SEARCH_STEPS {
        if !intervals.is_empty() {
            let query = transition_search_query(&intervals, length / step, step);
            intervals = conn.query(query).await?;
            length = step;
        }
    }

    let transitions = intervals.into_iter().map(|(start, offset)| (start + length, offset)).collect();
    Ok(Some(ZoneRules { initial_offset, transitions }))
}

/// Builds the SQL expression for the session's offset from UTC at a Unix time, in seconds.
fn offset_expression(instant: &str) -> String {
    format!("(TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', FROM_UNIXTIME({instant})) - ({instant}))")
}

/// Builds the query that splits each interval into `count` parts of `step` seconds and returns those in which the
/// offset changes.
fn transition_search_query(intervals: &[(i64, i64)], count: i64, step: i64) -> String {
    let starts = numbers_query(intervals.iter().map(|(start, _)| *start));
    let hundreds = numbers_query((0..=count / 100).map(|n| n * 100));
    let units = numbers_query(0..count.min(100));
    let start = format!("s.n + (h.n + u.n) * {step}");
    let before = offset_expression(&start);
    let after = offset_expression(&format!("{start} + {step}"));
    format!(
        "SELECT {start}, {after} FROM ({starts}) s, ({hundreds}) h, ({units}) u \
         WHERE h.n + u.n < {count} AND {before} <> {after} ORDER BY 1"
    )
}

/// Builds a query that returns the values as the rows of a column `n`.
fn numbers_query(values: impl Iterator<Item = i64>) -> String {
    values.map(|n| format!("SELECT {n} AS n")).collect::<Vec<_>>().join(" UNION ALL ")
}
