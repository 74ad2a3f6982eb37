//! Why the comparison of a table stops early.
use dm_worker_db::failure::Failure;

/// An event that ends the current comparison of a table.
#[derive(Debug)]
pub enum Interruption {
    /// The whole diff must be resumed or given up, for example because a server is unreachable.
    Failed(Failure),
    /// A server has rejected a query. The cause may be DDL, so the table is planned again a few times.
    Rejected(String),
    /// DDL has changed the table, is waiting for it, or is not yet applied. The table is planned again.
    Ddl,
    /// The table cannot be compared, for this reason.
    Incomparable(String),
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// The result of work on one table.
pub type TableResult<T> = Result<T, Interruption>;
