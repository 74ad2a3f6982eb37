//! Queries about the target's tables as a whole.
use std::time::Duration;

use dm_proto::error::Code;
use dm_schema::TableName;
use dm_worker_core::context::SubtaskContext;
use dm_worker_db::{
    catalog::{self, Occupancy},
    connection::QueryTimeout,
    failure::Failure,
};

/// The timeout for a query about all tables of the load on the target.
pub(crate) const TARGET_SCAN_TIMEOUT: QueryTimeout =
    QueryTimeout::target(Duration::from_secs(600)).with_code(Code::LoadFailed);

/// Checks for each target table whether it exists and contains rows. The results are in the order of `tables`.
pub(crate) async fn target_occupancies(
    context: &SubtaskContext,
    tables: &[&TableName],
) -> Result<Vec<Occupancy>, Failure> {
    let message = "cannot check which tables are empty on the target";
    TARGET_SCAN_TIMEOUT
        .query(message, catalog::table_occupancies(&mut context.target_connection.clone(), tables))
        .await
}
