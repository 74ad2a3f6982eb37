//! A set of MySQL GTIDs.

use std::collections::BTreeMap;
use std::fmt;

use super::parse::parse_u64;
use super::sid::{parse_uuid, write_uuid};
use super::{GtidParseError, Sid, Tag};

/// The largest sequence number that MySQL assigns (`GNO_END - 1`).
const MAX_GNO: u64 = i64::MAX as u64 - 1;

/// A set of MySQL GTIDs: per (source id, tag) a sorted list of disjoint, non-adjacent intervals.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct MySqlGtidSet {
    pub(super) sources: BTreeMap<(Sid, Tag), Vec<Interval>>,
}

/// An inclusive range of sequence numbers.
pub(super) type Interval = (u64, u64);

impl MySqlGtidSet {
    /// Parses the server's text format, e.g. `uuid:1-5:7:tag:1-3,\nuuid:9`. Whitespace around separators is
    /// ignored.
    pub fn parse(text: &str) -> Result<Self, GtidParseError> {
        let mut set = Self::default();
        for block in text.split(',').map(str::trim).filter(|b| !b.is_empty()) {
            let mut parts = block.split(':').map(str::trim);
            let sid = parse_uuid(parts.next().unwrap_or_default())?;

            let mut tag = Tag::NONE;
            let mut intervals = 0usize;
            for part in parts {
                if part.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
                    tag = Tag::new(part)?;
                    continue;
                }

                let (first, last) = match part.split_once('-') {
                    Some((a, b)) => (parse_u64(a.trim())?, parse_u64(b.trim())?),
                    None => {
                        let n = parse_u64(part)?;
                        (n, n)
                    }
                };
                if first == 0 || last > MAX_GNO {
                    return Err(GtidParseError::new(part, "the sequence number is out of range"));
                }
                if first <= last {
                    set.add_interval(sid, tag.clone(), first, last);
                }
                intervals += 1;
            }

            if intervals == 0 {
                return Err(GtidParseError::new(block, "the intervals are missing"));
            }
        }
        Ok(set)
    }

    /// Returns whether no id is in the set.
    pub fn is_empty(&self) -> bool {
        self.sources.is_empty()
    }

    /// Returns whether the id is in the set.
    pub fn contains(&self, sid: &Sid, tag: &Tag, gno: u64) -> bool {
        self.sources.get(&(*sid, tag.clone())).is_some_and(|list| covers(list, gno, gno))
    }

    /// Adds the GTIDs from `first` to `last` inclusive. Does nothing if `first` is 0 or greater than `last`.
    pub fn add_interval(&mut self, sid: Sid, tag: Tag, first: u64, last: u64) {
        if first > last || first == 0 {
            return;
        }

        let list = self.sources.entry((sid, tag)).or_default();
        // The common case: the next transaction of a source.
        if let Some((newest_first, newest_last)) = list.last_mut()
            && *newest_first <= first
            && newest_last.saturating_add(1) >= first
        {
            *newest_last = last.max(*newest_last);
            return;
        }

        // The intervals `from..to` overlap the new one or are adjacent to it.
        let from = list.partition_point(|(_, own_last)| own_last.saturating_add(1) < first);
        let to = list.partition_point(|(own_first, _)| *own_first <= last.saturating_add(1));
        if from >= to {
            list.insert(from, (first, last));
            return;
        }

        let (lowest, _) = list[from];
        let (_, highest) = list[to - 1];
        list.splice(from..to, [(lowest.min(first), highest.max(last))]);
    }

    /// Adds all ids of `other`.
    pub fn union(&mut self, other: &Self) {
        for ((sid, tag), list) in &other.sources {
            for (first, last) in list {
                self.add_interval(*sid, tag.clone(), *first, *last);
            }
        }
    }

    /// Removes all ids of `other`.
    pub fn subtract(&mut self, other: &Self) {
        self.sources.retain(|key, list| {
            let Some(removed) = other.sources.get(key) else { return true };
            *list = difference(list, removed);
            !list.is_empty()
        });
    }

    /// Returns whether every id of this set is in `other`.
    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.sources.iter().all(|(key, list)| {
            let Some(theirs) = other.sources.get(key) else { return false };
            list.iter().all(|&(first, last)| covers(theirs, first, last))
        })
    }

    /// Returns the number of GTIDs in the set, saturating at `u64::MAX`.
    pub fn count(&self) -> u64 {
        self.sources
            .values()
            .flatten()
            .fold(0u64, |count, (first, last)| count.saturating_add(last - first + 1))
    }

    /// Returns each server UUID and tag with its inclusive intervals.
    pub fn sources(&self) -> impl Iterator<Item = (&Sid, &Tag, &[(u64, u64)])> {
        self.sources.iter().map(|((sid, tag), list)| (sid, tag, list.as_slice()))
    }
}

/// Returns whether one of the sorted intervals includes all numbers from `first` to `last`.
fn covers(intervals: &[Interval], first: u64, last: u64) -> bool {
    let starting_earlier = intervals.partition_point(|(own_first, _)| *own_first <= first);
    intervals[..starting_earlier].last().is_some_and(|(_, own_last)| *own_last >= last)
}

/// Returns the parts of the sorted `intervals` that are not in the sorted `removed`.
fn difference(intervals: &[Interval], removed: &[Interval]) -> Vec<Interval> {
    let mut kept = Vec::with_capacity(intervals.len());
    for &(first, last) in intervals {
        let ending_earlier = removed.partition_point(|(_, removed_last)| *removed_last < first);
        let overlapping =
            removed[ending_earlier..].iter().take_while(|(removed_first, _)| *removed_first <= last);

        let mut from = first;
        for &(removed_first, removed_last) in overlapping {
            if removed_first > from {
                kept.push((from, removed_first - 1));
            }
            from = removed_last.saturating_add(1);
        }
        if from <= last {
            kept.push((from, last));
        }
    }
    kept
}

/// Formats the set like the server, but with `,` instead of `,\n` between UUIDs. The server accepts both.
impl fmt::Display for MySqlGtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous: Option<&Sid> = None;
        for ((sid, tag), list) in &self.sources {
            if previous != Some(sid) {
                if previous.is_some() {
                    f.write_str(",")?;
                }
                write_uuid(f, sid)?;
                previous = Some(sid);
            }
            if !tag.is_empty() {
                write!(f, ":{tag}")?;
            }
            for (first, last) in list {
                if first == last {
                    write!(f, ":{first}")?;
                } else {
                    write!(f, ":{first}-{last}")?;
                }
            }
        }
        Ok(())
    }
}
