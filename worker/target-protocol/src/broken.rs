//! Switches that disable one safeguard each, to show that the tests detect the resulting damage.

/// The switches of the test-only feature `broken`. All are off in the product.
#[derive(Debug, Clone, Copy, Default)]
#[cfg_attr(not(feature = "broken"), expect(unreachable_pub, reason = "only tests can set the switches"))]
pub struct Broken {
    /// The fence ignores epoch and attempt.
    pub no_epoch: bool,
    /// The fence ignores the sequence number.
    pub no_seq: bool,
    /// The fence ignores commits of other lanes that the target has lost.
    pub no_other_lanes: bool,
    /// Rows are committed without being recorded in `low` or `done`.
    pub done_forgotten: bool,
    /// A takeover kills no previous lane, as when the privilege is missing. Correctness does not depend on
    /// the kill.
    pub no_kill: bool,
    /// A takeover waits for the previous DDL connection without killing it.
    pub no_ddl_kill: bool,
    /// A takeover does not wait for the previous DDL connection to close.
    pub no_ddl_wait: bool,
    /// The connection of an index build does not check who owns the source.
    pub unfenced_build: bool,
    /// The queries of the read-ahead run in a transaction, which keeps their metadata locks.
    pub reads_in_transaction: bool,
    /// A concurrent DDL and the rows of its tables do not wait for each other.
    pub ddl_overtakes: bool,
    /// A batch is recorded as applied in a separate request, before its rows are written.
    pub position_first: bool,
    /// A DDL transaction is not added to the executed set.
    pub ddl_missing: bool,
    /// A DDL statement runs without an intent record.
    pub no_intent: bool,
    /// Rows are sent while the done record of a DDL statement is postponed.
    pub rows_before_done: bool,
    /// A takeover silently recreates a deleted lane row.
    pub roster_ignored: bool,
    /// A request continues as if its BEGIN had failed, so each statement commits separately.
    pub begin_swallowed: bool,
    /// A connection is reused after an error without ROLLBACK, so the next BEGIN commits the partial work.
    pub reused_after_error: bool,
}
