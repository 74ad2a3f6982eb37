//! Positions in a server's binlog.
use std::{cmp::Ordering, fmt};

use serde::{Deserialize, Serialize};

/// The offset of the first event in a binlog file, which starts with a magic number of four bytes.
pub const FIRST_EVENT_POS: u64 = 4;

/// A binlog file name and an offset in the file. The field names are part of stored formats.
///
/// Positions of one server are ordered by the file's sequence number (`bin.999999` precedes `bin.1000000`),
/// and then by offset. An empty file name means "no position" and sorts first. Positions of different servers
/// are not comparable, so the caller must compare the servers first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BinlogPosition {
    pub file: String,
    pub pos: u64,
}

/// A binlog position and the GTID set of the transactions before it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogLocation {
    #[serde(flatten)]
    pub position: BinlogPosition,
    /// The GTID set in the server's text format. It is empty if GTIDs are off or unknown.
    #[serde(default)]
    pub gtids: String,
}

/// Splits a binlog file name such as `bin.000003` into its base name and sequence number. Returns `None` if
/// there is no numeric suffix.
pub fn split_file_name(file: &str) -> Option<(&str, u64)> {
    let (base, number) = file.rsplit_once('.')?;
    let digits = number.bytes().all(|b| b.is_ascii_digit());
    if digits { Some((base, number.parse().ok()?)) } else { None }
}

/// Returns the sequence number in a binlog file name, or 0 if it has none.
pub fn file_number(file: &str) -> u64 {
    split_file_name(file).map_or(0, |(_, number)| number)
}

impl BinlogPosition {
    pub fn new(file: impl Into<String>, pos: u64) -> Self {
        Self { file: file.into(), pos }
    }

    /// Returns the position of the first event in `file`.
    pub fn first_event(file: impl Into<String>) -> Self {
        Self::new(file, FIRST_EVENT_POS)
    }

    /// Returns whether the file name is empty, which means "no position".
    pub fn is_none(&self) -> bool {
        self.file.is_empty()
    }

    /// Formats the position for users as DM does: `(file, pos)`. Returns an empty string for "no position".
    pub fn text(&self) -> String {
        if self.is_none() { String::new() } else { format!("({}, {})", self.file, self.pos) }
    }

    /// Returns the sequence number of the binlog file, or 0 if it has none.
    pub fn file_number(&self) -> u64 {
        file_number(&self.file)
    }

    /// Returns whether both files have the same base name. A server that restarts with another `log-bin` numbers its files
    /// from 1 again, so the order of positions with different base names means nothing.
    pub fn is_comparable_with(&self, other: &Self) -> bool {
        let base_name = |file| split_file_name(file).map(|(base, _)| base);
        self.is_none() || other.is_none() || base_name(&self.file) == base_name(&other.file)
    }

    /// Returns whether this position is known to be at or after `other`.
    pub fn has_reached(&self, other: &Self) -> bool {
        self >= other && self.is_comparable_with(other)
    }

    /// Returns whether this position is known to be after `other`.
    pub fn is_after(&self, other: &Self) -> bool {
        self > other && self.is_comparable_with(other)
    }

    /// Parses `file:pos`, which [`fmt::Display`] writes, and `(file, pos)`, the form of [`Self::text`].
    pub fn parse(text: &str) -> Option<Self> {
        let inner = text.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
        let (file, pos) = match inner {
            Some(inner) => inner.rsplit_once(", ")?,
            None => text.rsplit_once(':')?,
        };
        Some(Self::new(file, pos.parse().ok()?))
    }
}

impl fmt::Display for BinlogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.pos)
    }
}

impl Ord for BinlogPosition {
    fn cmp(&self, other: &Self) -> Ordering {
        if self.file == other.file {
            return self.pos.cmp(&other.pos);
        }
        self.file_number().cmp(&other.file_number()).then_with(|| self.file.cmp(&other.file))
    }
}

impl PartialOrd for BinlogPosition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_ordered_by_number() {
        let ordered =
            [("", 9), ("bin.000002", 900), ("bin.000010", 4), ("bin.000010", 5), ("bin.1000000", 4)]
                .map(|(file, pos)| BinlogPosition::new(file, pos));
        assert!(ordered.is_sorted());
        assert!(BinlogPosition::new("bin.999999", 4) < BinlogPosition::new("bin.1000000", 4));
        assert_eq!(BinlogPosition::default().text(), "");
    }

    #[test]
    fn text_round_trips() {
        let position = BinlogPosition::new("my:bin.000003", 4711);
        assert_eq!(position.text(), "(my:bin.000003, 4711)");
        assert_eq!(BinlogPosition::parse(&position.text()).as_ref(), Some(&position));
        assert_eq!(BinlogPosition::parse(&position.to_string()), Some(position));
        assert_eq!(BinlogPosition::parse("bin.000003"), None);
        assert_eq!(BinlogPosition::parse("bin.000003:x"), None);
    }
}
