//! A position in a server's binlog, as the plan stores it.
use dm_binlog::BinlogPosition;
use dm_proto::pb;
use dm_worker_db::source::SourceEnd;
use serde::{Deserialize, Serialize};

/// A position in the binlog of one server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    pub server: String,
    pub file: String,
    pub pos: u64,
    pub gtid: String,
}

impl Position {
    pub(crate) fn in_binlog(&self) -> BinlogPosition {
        BinlogPosition::new(&self.file, self.pos)
    }

    /// Returns another position on the same server, whose GTID set is unknown.
    pub(crate) fn moved_to(&self, position: &BinlogPosition) -> Self {
        Self {
            server: self.server.clone(),
            file: position.file.clone(),
            pos: position.pos,
            gtid: String::new(),
        }
    }

    pub(crate) fn to_wire(&self) -> pb::CutoverPosition {
        let Self { server, file, pos, gtid } = self.clone();
        pb::CutoverPosition { file, pos, gtid, server }
    }
}

impl From<SourceEnd> for Position {
    fn from(end: SourceEnd) -> Self {
        Self {
            server: end.server,
            file: end.position.file,
            pos: end.position.pos,
            gtid: end.gtids.to_string(),
        }
    }
}
