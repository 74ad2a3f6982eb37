//! The rules of a time zone in the range of TIMESTAMP.
use std::ops::RangeInclusive;

/// Seconds since 1970, in UTC or in local time.
pub type Period = RangeInclusive<i64>;

/// Every instant that a TIMESTAMP can hold.
pub const ALL_TIME: Period = 0..=i32::MAX as i64;

/// The offsets of a time zone from UTC, in seconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneRules {
    pub initial_offset: i64,
    /// Each instant at which the offset changes, in order, with the new offset.
    pub transitions: Vec<(i64, i64)>,
}

impl ZoneRules {
    pub fn fixed(offset: i64) -> Self {
        Self { initial_offset: offset, transitions: Vec::new() }
    }

    pub fn offset_at(&self, instant: i64) -> i64 {
        let passed = self.transitions.partition_point(|(at, _)| *at <= instant);
        self.transitions[..passed].last().map_or(self.initial_offset, |(_, offset)| *offset)
    }

    /// Whether both zones have the same offset at every instant of a period.
    pub fn agrees_with(&self, other: &Self, period: &Period) -> bool {
        let changes = self.transitions.iter().chain(&other.transitions).map(|(at, _)| *at);
        let mut instants = changes.filter(|at| period.contains(at)).chain([*period.start()]);
        instants.all(|at| self.offset_at(at) == other.offset_at(at))
    }

    /// Returns the instants that a period of local time can mean. Where a transition repeats or skips a local time, the
    /// result includes the transition.
    pub fn instants_of(&self, local: &Period) -> Period {
        const DAY: i64 = 86_400;
        let nearby = |local: i64| [self.offset_at(local - DAY), self.offset_at(local + DAY)];
        let ([a, b], [c, d]) = (nearby(*local.start()), nearby(*local.end()));
        local.start() - a.max(b)..=local.end() - c.min(d)
    }
}

/// Formats an offset as the servers accept it: `+02:00`.
pub fn offset_text(seconds: i64) -> String {
    let minutes = seconds.abs() / 60;
    format!("{}{:02}:{:02}", if seconds < 0 { '-' } else { '+' }, minutes / 60, minutes % 60)
}
