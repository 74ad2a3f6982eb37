//! Detects the scans that a server has silently ended after their first row (MySQL Bug #33384537).
//!
//! When InnoDB passes the end of an index interval while it skips rows that the snapshot cannot see, it sets a flag in the
//! table's handle. The flag can survive, and then ends the *next* scan of that handle, which clears it. Clients share the
//! handles, so any statement may receive one that has the flag, however often it is repeated.
//!
//! A statement keeps its handle, though. If it scans the same rows twice, at least one of the two scans is complete.
//! [`further_row_sql`] uses this to confirm a result.
use dm_schema::TableModel;
use dm_worker_db::server::ServerInfo;

/// A scan is given up after this many truncated results. Under clients that set the flag as often as they can, about
/// half of the results are truncated.
pub const MAX_SCAN_ATTEMPTS: u32 = 40;

/// Which results of a table the server may have truncated. Each statement must read a single
/// [interval](super::KeyRange::intervals) of the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TruncationRisk {
    None,
    /// The statement is one scan, so a result of at least two rows is complete.
    ShortResults,
    /// The statement consists of several scans, such as one for each partition, and the others hide the truncated one.
    AllResults,
}

impl TruncationRisk {
    /// Returns the risk for a table that has this model and this `CREATE TABLE` statement.
    pub fn of_table(server: &ServerInfo, model: &TableModel, create: &str) -> Self {
        let is_innodb = model.engine.as_deref().is_none_or(|engine| engine.eq_ignore_ascii_case("InnoDB"));
        if server.truncates_scans() && is_innodb { Self::of_definition(create) } else { Self::None }
    }

    /// Returns the risk for a table on a server that is known to truncate scans.
    pub fn of_definition(create: &str) -> Self {
        // A table comment can contain these words too. That is harmless, because it only costs further queries.
        if create.contains("PARTITION BY") { Self::AllResults } else { Self::ShortResults }
    }

    /// Returns whether a result with this many rows may be incomplete.
    pub fn affects(self, rows: u64) -> bool {
        match self {
            Self::None => false,
            Self::ShortResults => rows < 2,
            Self::AllResults => true,
        }
    }
}

/// Returns a query that has a result only if a query has more rows than `received`. `from` is the rest of that query
/// after `FROM`, without a `LIMIT`. The bug cannot hide the further row.
pub fn further_row_sql(from: &str, received: u64) -> String {
    // The subquery depends on the outer row, so the server runs it twice on the same handle.
    format!(
        "SELECT /*+ MAX_EXECUTION_TIME(0) */ 1 FROM (SELECT 1 AS _dm_pass UNION ALL SELECT 2) AS _dm_passes \
         WHERE (SELECT _dm_passes._dm_pass FROM {from} LIMIT {received}, 1) IS NOT NULL LIMIT 1"
    )
}

/// Returns an equivalent condition that the optimiser cannot turn into several scans.
pub fn hide_from_optimiser(condition: &str) -> String {
    format!("IF({condition},1,0)")
}
