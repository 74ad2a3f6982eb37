//! Positions in a server's binlog.
use std::{cmp::Ordering, fmt};

use serde::{Deserialize, Serialize};

/// A file of a server's binlog and an offset in it. The field names are part of stored formats.
///
/// Positions of one server are ordered as they were written: by the number in the file's name (`bin.999999` comes before
/// `bin.1000000`), then by offset. The empty file name, which stands for no position, comes before all others. Positions of two
/// servers can't be compared: whoever may have both looks at the servers first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BinlogPosition {
    pub file: String,
    pub pos: u64,
}

/// A position and the transactions before it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinlogLocation {
    #[serde(flatten)]
    pub position: BinlogPosition,
    /// In the server's own text form; empty where it writes no GTIDs, or they are not known.
    #[serde(default)]
    pub gtids: String,
}

/// Base and number of a binlog file's name.
pub fn split_file_name(file: &str) -> Option<(&str, u64)> {
    let (base, number) = file.rsplit_once('.')?;
    let digits = number.bytes().all(|b| b.is_ascii_digit());
    if digits { Some((base, number.parse().ok()?)) } else { None }
}

/// Number of a binlog file; 0 for a name without one.
pub fn file_number(file: &str) -> u64 {
    split_file_name(file).map_or(0, |(_, number)| number)
}

impl BinlogPosition {
    pub fn new(file: impl Into<String>, pos: u64) -> Self {
        Self { file: file.into(), pos }
    }

    /// Whether it stands for no position.
    pub fn is_none(&self) -> bool {
        self.file.is_empty()
    }

    /// For people, in DM's form: `(file, pos)`. Empty where there is no position.
    pub fn text(&self) -> String {
        if self.is_none() { String::new() } else { format!("({}, {})", self.file, self.pos) }
    }

    /// Number of the binlog file, 0 when there is none.
    pub fn file_number(&self) -> u64 {
        file_number(&self.file)
    }

    /// Parses `file:pos`, which [`fmt::Display`] writes, and `(file, pos)`, the form of [`Self::text`].
    pub fn parse(text: &str) -> Option<Self> {
        let inner = text.strip_prefix('(').and_then(|text| text.strip_suffix(')'));
        let (file, pos) = inner.map_or_else(|| text.rsplit_once(':'), |inner| inner.rsplit_once(", "))?;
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
    fn text_is_read_back() {
        let position = BinlogPosition::new("my:bin.000003", 4711);
        assert_eq!(position.text(), "(my:bin.000003, 4711)");
        assert_eq!(BinlogPosition::parse(&position.text()).as_ref(), Some(&position));
        assert_eq!(BinlogPosition::parse(&position.to_string()), Some(position));
        assert_eq!(BinlogPosition::parse("bin.000003"), None);
        assert_eq!(BinlogPosition::parse("bin.000003:x"), None);
    }
}
