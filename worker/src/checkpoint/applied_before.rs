//! What the checkpoint says of changes that the target may have from before the stream began. Field names are stored in targets.
use dm_proto::error::Code;
use serde::{Deserialize, Serialize};

use crate::{failure::Failure, source::ServerLocation};

/// Everything from the start to `end` may have been applied before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Its GTIDs are the transactions that may have been applied.
    #[serde(flatten)]
    pub end: ServerLocation,
    /// A table without a key stops the task.
    pub strict: bool,
}

/// A load that took several snapshots: the stream begins at the first one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loaded {
    /// Where the snapshots were taken; each has everything that the one before it has.
    pub points: Vec<ServerLocation>,
    pub tables: Vec<LoadedTable>,
    /// The tables were added to a task whose stream stands before the first snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added: Option<AddedRules>,
}

/// What the newer rules add to the former ones has everything that the first snapshot has.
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
    /// It has everything that this snapshot has.
    pub has: usize,
    /// And may have what this one has.
    pub may: usize,
    /// It was gone before it was copied whole: its rows up to there do not matter, and the stream comes to its end.
    pub gone: bool,
}

/// The stored form of either.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AppliedBefore {
    Window(Window),
    Loaded(Loaded),
}

impl AppliedBefore {
    pub fn to_text(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// A line for each: of the stream's start, and of each load of added tables.
    pub fn parse(text: &str) -> Result<Vec<Self>, Failure> {
        text.lines().map(serde_json::from_str).collect::<Result<_, _>>().map_err(|e| {
            let message = format!("{text:?}, which says what may have been applied already, can't be read");
            Failure::new(Code::CheckpointBroken, message).cause(e)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is stored in targets must be read for ever.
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
