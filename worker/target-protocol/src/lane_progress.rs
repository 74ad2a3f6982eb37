//! The format of a lane row's `done` column.

use crate::error::TargetError;
use crate::executed::ExecutedSet;
use crate::txn::{TxnId, TxnIdMode};
use crate::{
    batch::PartMark,
    format::{LOADING_STAMP, TRANSFORM_STAMP},
};

/// Contents of a `done` column: `set[|part ORDINAL CHECKSUM TXN][|lanes STREAM:COUNT,...]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LaneProgress {
    /// The transactions that this lane has committed since the acknowledged checkpoint.
    pub(crate) set: ExecutedSet,
    /// The large transaction of which this lane has applied a part.
    pub(crate) part: Option<PartMark>,
    /// On the control lane only: the number of lane rows that each stream must have. A deleted row must be
    /// detected, because the transactions in its `done` column would be applied twice.
    pub(crate) roster: Vec<(u32, u32)>,
    /// On the control lane only: whether the text has [`LOADING_STAMP`].
    pub(crate) is_loading: bool,
    /// On the control lane only: whether the text has [`TRANSFORM_STAMP`]. That stamp comes first, because earlier
    /// versions read only the first one.
    pub(crate) has_transform: bool,
}

impl LaneProgress {
    pub(crate) fn empty(mode: TxnIdMode, generation: u64) -> Self {
        Self {
            set: ExecutedSet::empty(mode, generation),
            part: None,
            roster: Vec::new(),
            is_loading: false,
            has_transform: false,
        }
    }

    /// Formats the value of the `done` column.
    pub(crate) fn text(&self) -> String {
        let mut out = if self.set.is_empty() { String::new() } else { self.set.to_string() };
        if self.is_loading {
            out.insert_str(0, LOADING_STAMP);
        }
        if self.has_transform {
            out.insert_str(0, TRANSFORM_STAMP);
        }
        if let Some(part) = &self.part {
            out.push_str(&format!("|part {} {:016x} {}", part.ordinal, part.checksum, part.txn));
        }
        if !self.roster.is_empty() {
            let lanes: Vec<String> = self.roster.iter().map(|(s, n)| format!("{s}:{n}")).collect();
            out.push_str(&format!("|lanes {}", lanes.join(",")));
        }
        out
    }

    pub(crate) fn parse(mode: TxnIdMode, generation: u64, text: &str) -> Result<Self, TargetError> {
        let bad = |reason: &str| TargetError::Corrupt {
            what: "column `done` of the `_lane` table".to_owned(),
            message: reason.to_owned(),
        };

        let mut done = Self::empty(mode, generation);
        done.has_transform = text.starts_with(TRANSFORM_STAMP);
        let text = text.trim_start_matches(TRANSFORM_STAMP);
        done.is_loading = text.starts_with(LOADING_STAMP);
        let mut sections = text.trim_start_matches(LOADING_STAMP).split('|');
        match sections.next() {
            None | Some("") => {}
            Some(set) => done.set = ExecutedSet::parse(set)?,
        }

        for section in sections {
            let (kind, rest) = section.split_once(' ').ok_or_else(|| bad("an entry has no value"))?;
            match kind {
                "part" => {
                    let mark = parse_part_mark(mode, rest);
                    done.part = Some(mark.ok_or_else(|| bad("the `part` entry is invalid"))?);
                }
                "lanes" => {
                    for entry in rest.split(',') {
                        let entry = parse_roster_entry(entry);
                        done.roster.push(entry.ok_or_else(|| bad("the `lanes` entry is invalid"))?);
                    }
                }
                _ => return Err(bad("an entry has an unknown type")),
            }
        }
        Ok(done)
    }
}

/// Parses `ORDINAL CHECKSUM TXN`.
fn parse_part_mark(mode: TxnIdMode, text: &str) -> Option<PartMark> {
    let mut fields = text.splitn(3, ' ');
    Some(PartMark {
        ordinal: fields.next()?.parse().ok()?,
        checksum: u64::from_str_radix(fields.next()?, 16).ok()?,
        txn: TxnId::parse(mode, fields.next()?)?,
    })
}

/// Parses `STREAM:COUNT`.
fn parse_roster_entry(text: &str) -> Option<(u32, u32)> {
    let (stream, count) = text.split_once(':')?;
    Some((stream.parse().ok()?, count.parse().ok()?))
}

/// Parses a `low` or `executed` column; empty text is the empty set.
pub(crate) fn parse_set(mode: TxnIdMode, generation: u64, text: &str) -> Result<ExecutedSet, TargetError> {
    if text.is_empty() { Ok(ExecutedSet::empty(mode, generation)) } else { ExecutedSet::parse(text) }
}

#[cfg(test)]
mod tests {
    use super::LaneProgress;
    use crate::batch::PartMark;
    use crate::txn::{TxnId, TxnIdMode};

    #[test]
    fn marks_survive_the_round_trip() {
        for (mode, text) in [
            (TxnIdMode::MySqlGtid, "3e11fa47-71ca-11e1-9e33-c80aa9429562:7"),
            (TxnIdMode::MariaDbGtid, "4294967295-1-77"),
            (TxnIdMode::Position, "3/bin.000001:4711"),
        ] {
            let txn = TxnId::parse(mode, text).unwrap();
            let mut done = LaneProgress::empty(mode, 3);
            assert_eq!(done.text(), "");
            assert_eq!(LaneProgress::parse(mode, 3, "").unwrap(), done);
            done.set.insert(&txn).unwrap();
            done.part = Some(PartMark { txn, ordinal: 12, checksum: 0xfeed });
            done.roster = vec![(0, 4), (1, 2)];
            assert_eq!(LaneProgress::parse(mode, 3, &done.text()).unwrap(), done);
            done.is_loading = true;
            done.has_transform = true;
            assert!(done.text().starts_with("mariadb=;format 4 was written by a later version"));
            assert_eq!(LaneProgress::parse(mode, 3, &done.text()).unwrap(), done);
        }
        assert!(LaneProgress::parse(TxnIdMode::Position, 3, "|unknown x").is_err());
        assert!(LaneProgress::parse(TxnIdMode::Position, 3, "position=x").is_err());
    }
}
