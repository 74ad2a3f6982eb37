//! Reads the rules of a time zone from a server. Names prove nothing: SYSTEM is another zone on each machine, and
//! time zone tables have versions. The queries need no privilege.
use dm_dial::Query as _;
use dm_schema::quote_string;
use mysql_async::{Conn, Error, Result};

use super::zone_rules::{ALL_TIME, ZoneRules};

/// The search for transitions narrows from four days to a minute. No zone changes twice within four days.
const SEARCH_STEPS: [i64; 3] = [4 * 86_400, 3600, 60];

/// Returns `None` if the server does not know the name. The connection keeps the time zone.
pub async fn read_zone(conn: &mut Conn, name: &str) -> Result<Option<ZoneRules>> {
    const UNKNOWN_TIME_ZONE: u16 = 1298;
    match conn.query_drop(format!("SET time_zone = {}", quote_string(name))).await {
        Err(Error::Server(e)) if e.code == UNKNOWN_TIME_ZONE => return Ok(None),
        set => set?,
    }
    let initial: Vec<i64> = conn.query(format!("SELECT {}", offset_at("0"))).await?;
    let Some(initial_offset) = initial.first().copied() else { return Ok(None) };
    // The start of each interval that holds a transition, and the offset at its end.
    let (mut intervals, mut length) = (vec![(0, initial_offset)], *ALL_TIME.end());
    for step in SEARCH_STEPS {
        if !intervals.is_empty() {
            let query = changing_intervals(&intervals, length / step, step);
            intervals = conn.query(query).await?;
            length = step;
        }
    }
    let transitions = intervals.into_iter().map(|(start, offset)| (start + length, offset)).collect();
    Ok(Some(ZoneRules { initial_offset, transitions }))
}

fn offset_at(instant: &str) -> String {
    format!("(TIMESTAMPDIFF(SECOND, '1970-01-01 00:00:00', FROM_UNIXTIME({instant})) - ({instant}))")
}

/// Builds the query that splits each interval into `count` parts of `step` seconds and returns those in which the
/// offset changes.
fn changing_intervals(intervals: &[(i64, i64)], count: i64, step: i64) -> String {
    let starts = numbers(intervals.iter().map(|(start, _)| *start));
    let hundreds = numbers((0..=count / 100).map(|n| n * 100));
    let units = numbers(0..count.min(100));
    let start = format!("s.n + (h.n + u.n) * {step}");
    let (before, after) = (offset_at(&start), offset_at(&format!("{start} + {step}")));
    format!(
        "SELECT {start}, {after} FROM ({starts}) s, ({hundreds}) h, ({units}) u \
         WHERE h.n + u.n < {count} AND {before} <> {after} ORDER BY 1"
    )
}

fn numbers(values: impl Iterator<Item = i64>) -> String {
    values.map(|n| format!("SELECT {n} AS n")).collect::<Vec<_>>().join(" UNION ALL ")
}
