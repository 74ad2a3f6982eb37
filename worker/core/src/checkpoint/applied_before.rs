//! Records which binlog changes the target may already have had when the stream started. The field names are
//! part of the checkpoint format.
use dm_proto::error::Code;
use dm_worker_db::{failure::Failure, source::ServerLocation};
use serde::{Deserialize, Serialize};

/// A binlog range, from the start of the stream to `end`, whose changes may already be applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SafeModeWindow {
    /// The end of the window. Its GTID set holds the transactions that may be applied.
    #[serde(flatten)]
    pub end: ServerLocation,
    /// Whether a change of a table without a key stops the task.
    pub strict: bool,
}

/// Describes a load that used several snapshots. The stream starts at the first snapshot. A record without
/// tables only preserves the GTIDs at which the stream started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadOverlap {
    /// The binlog locations of the snapshots. Each snapshot includes all changes of the previous one.
    pub points: Vec<ServerLocation>,
    pub tables: Vec<LoadedTable>,
    /// Set if the load added tables to a task whose stream had not reached the first snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<AddedRules>,
}

/// The rules before and after tables were added. The added tables include all changes up to the first
/// snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedRules {
    pub former: String,
    pub newer: String,
}

/// A table that was not copied from the first snapshot alone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedTable {
    pub schema: String,
    pub table: String,
    /// The index of the last snapshot whose changes the table certainly includes.
    pub has: usize,
    /// The index of the last snapshot whose changes the table may include.
    pub may: usize,
    /// Whether the table disappeared before it was fully copied. Its rows are irrelevant until the stream
    /// reaches the statement that removed it.
    pub gone: bool,
}

/// A stored record of changes that may already be applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AppliedBefore {
    Window(SafeModeWindow),
    Loaded(LoadOverlap),
}

impl AppliedBefore {
    /// Creates the record of a stream that starts after `gtids`.
    pub fn started_after(gtids: &str) -> Self {
        let mut point = ServerLocation::default();
        gtids.clone_into(&mut point.at.gtids);
        Self::Loaded(LoadOverlap { points: vec![point], ..LoadOverlap::default() })
    }

    /// Returns the GTIDs after which the stream started, if this record has them.
    pub fn start_gtids(&self) -> Option<&str> {
        match self {
            Self::Loaded(LoadOverlap { points, added: None, .. }) => Some(&points.first()?.at.gtids),
            _ => None,
        }
    }

    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Parses one record per line: one for the start of the stream, and one for each load of added tables.
    pub fn parse(text: &str) -> Result<Vec<Self>, Failure> {
        text.lines().map(serde_json::from_str).collect::<Result<_, _>>().map_err(|e| {
            let message = format!("cannot parse the safe-mode ranges in the checkpoint: {text:?}");
            Failure::new(Code::CheckpointBroken, message).cause(e)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formats that are stored on targets must stay readable.
    #[test]
    fn stored_forms_are_read() {
        let golden = r#"{"server":"mysql:u","file":"b.000002","pos":4711,"gtids":"u:1-5","strict":true}"#;
        let AppliedBefore::Window(window) = AppliedBefore::parse(golden).unwrap().remove(0) else {
            panic!("{golden}")
        };
        assert_eq!((window.end.at.position.text().as_str(), window.strict), ("(b.000002, 4711)", true));
        assert_eq!(AppliedBefore::Window(window).to_text(), golden);
        assert_eq!(AppliedBefore::parse("").unwrap(), []);
        assert!(AppliedBefore::parse("x").is_err());
        let golden = r#"{"points":[{"server":"mysql:u","file":"b.1","pos":4,"gtids":"u:1"}],"tables":[{"schema":"a","table":"t","has":0,"may":1,"gone":false}]}"#;
        let AppliedBefore::Loaded(loaded) = AppliedBefore::parse(golden).unwrap().remove(0) else {
            panic!("{golden}")
        };
        assert_eq!((loaded.points[0].at.position.pos, loaded.tables[0].may), (4, 1));
        assert_eq!(AppliedBefore::Loaded(loaded).to_text(), golden);
        let added = r#"{"points":[],"tables":[],"added":{"former":"[a]","newer":"[b]"}}"#;
        let both = AppliedBefore::parse(&format!("{golden}\n{added}")).unwrap();
        assert_eq!(both.iter().map(AppliedBefore::to_text).collect::<Vec<_>>(), [golden, added]);
    }
}
