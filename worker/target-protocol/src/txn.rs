//! Identifiers of source transactions.

use std::fmt;

use dm_binlog::{BinlogPosition, Flavor, Gtid};

/// How the transactions of a source are identified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnIdMode {
    /// MySQL GTIDs (also tagged ones).
    MySqlGtid,
    /// MariaDB GTIDs; the source must run with `gtid_strict_mode`.
    MariaDbGtid,
    /// File and position of the commit event.
    Position,
}

/// The identifier of a source transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TxnId {
    /// The transaction's GTID.
    Gtid(Gtid),
    /// The transaction's position in the binlog.
    Position {
        /// Incremented by each start from an operator's position and each change of GTID mode.
        generation: u64,
        /// End of the commit event.
        end: BinlogPosition,
    },
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gtid(gtid) => write!(f, "{gtid}"),
            Self::Position { generation, end } => write!(f, "{generation}/{end}"),
        }
    }
}

impl TxnId {
    /// Parses the text that [`fmt::Display`] writes.
    pub fn parse(mode: TxnIdMode, text: &str) -> Option<Self> {
        match mode {
            TxnIdMode::MySqlGtid => Gtid::parse(Flavor::MySql, text).ok().map(Self::Gtid),
            TxnIdMode::MariaDbGtid => Gtid::parse(Flavor::MariaDb, text).ok().map(Self::Gtid),
            TxnIdMode::Position => {
                let (generation, end) = text.split_once('/')?;
                Some(Self::Position {
                    generation: generation.parse().ok()?,
                    end: BinlogPosition::parse(end)?,
                })
            }
        }
    }
}
