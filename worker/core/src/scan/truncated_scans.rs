//! Describes the servers that can silently end an index scan after its first row (MySQL Bug #33384537).
//!
//! When InnoDB passes the end of an index interval while it skips rows that the snapshot cannot see, it sets a flag in the
//! table's handle. The flag can survive, and then ends the *next* scan of that handle, even in another statement. A reader
//! therefore sends a query for each of [`super::KeyRange::intervals`], and repeats a query that returns fewer than two rows.
use mysql_async::Conn;

/// A truncated scan clears the flag, so a short result is correct once it has arrived this many times in a row.
pub const SHORT_RESULT_READS: u32 = 2;

/// Returns whether the server has the bug.
pub fn may_truncate_scans(conn: &Conn) -> bool {
    may_truncate_other_queries(conn) || ((8, 0, 0)..(8, 0, 28)).contains(&conn.server_version())
}

/// Returns whether an ordinary range scan can truncate the next query of another client.
pub fn may_truncate_other_queries(conn: &Conn) -> bool {
    ((5, 7, 0)..(5, 7, 37)).contains(&conn.server_version())
}

/// Returns an equivalent condition that the optimiser cannot turn into several scans.
pub fn hide_from_optimiser(condition: &str) -> String {
    format!("IF({condition},1,0)")
}
