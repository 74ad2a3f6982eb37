//! Why the comparison of a table stops early.
use dm_proto::error::Code;
use dm_target::DiffWriter;
use dm_worker_core::target_server::classify_target_error;
use dm_worker_db::failure::Failure;

/// An event that ends the current comparison of a table.
#[derive(Debug)]
pub(crate) enum Interruption {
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
pub(crate) type TableResult<T> = Result<T, Interruption>;

/// Fails if a cutover has put the target in charge. Its extra and different rows are then the application's.
pub(crate) async fn ensure_not_sealed(writer: &mut DiffWriter, task: &str) -> Result<(), Failure> {
    if !writer.is_sealed().await.map_err(|error| classify_target_error(&error))? {
        return Ok(());
    }
    let message = format!(
        "cannot repair the target: task {task} has been switched according to its checkpoint, so the application may be \
         writing there"
    );
    Err(Failure::new(Code::DiffRejected, message)
        .workaround("Run `dmctl stop-task`. The differences are the application's writes since the switch."))
}
