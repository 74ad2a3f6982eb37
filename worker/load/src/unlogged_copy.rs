//! Keeps the rows of the first copy out of the target's binlog, if the task has `no-target-binlog`.
use std::time::Duration;

use dm_worker_core::{
    guards::unlogged_copy::{check_no_binlog_reader, check_unlogged_copy},
    target_server,
};
use dm_worker_db::{connection::QueryTimeout, failure::Failure, server::ServerInfo};
use tracing::info;

use crate::{attempt::Load, errors::target_error};

const CHECK_TIMEOUT: QueryTimeout = QueryTimeout::target(Duration::from_secs(30));
const CHECK_MESSAGE: &str = "cannot check the replicas of the target";
const REPLICA_POLL_INTERVAL: Duration = Duration::from_secs(2);

impl Load<'_> {
    /// Makes the batches of this load bypass the target's binlog, if the task asks for that and they are its first copy.
    /// Added and reloaded tables are logged, because the target may have gained replicas since.
    pub(crate) async fn begin_unlogged_copy(&self) -> Result<(), Failure> {
        let Self { context, attachment, ledger, .. } = *self;
        let is_first_copy = self.added.is_none() && !ledger.lock().header.is_live;
        if !context.subtask.loader.no_target_binlog || !is_first_copy {
            return Ok(());
        }

        let mut conn = target_server::connect(&context.subtask).await?;
        let target = CHECK_TIMEOUT.run(CHECK_MESSAGE, ServerInfo::of_target(&mut conn)).await?;
        if !target.has_binlog() {
            return Ok(());
        }
        CHECK_TIMEOUT.run(CHECK_MESSAGE, check_unlogged_copy(&mut conn, &target)).await?;

        // The record comes first, so that every replica that lacks rows has it.
        let server = context.profile.server.instance();
        attachment.record_unlogged_copy(&server).await.map_err(|e| target_error(context, &e))?;
        attachment.skip_binlog_of_chunks();
        info!("the copied rows are not written to the target's binlog");
        self.unlogged_copy_began.notify_one();
        Ok(())
    }

    /// Returns a failure when a replica connects to the target during an unlogged copy.
    pub(crate) async fn until_target_has_replica(&self) -> Failure {
        self.unlogged_copy_began.notified().await;
        let Err(failure) = self.poll_replicas().await;
        failure
    }

    async fn poll_replicas(&self) -> Result<!, Failure> {
        let mut conn = target_server::connect(&self.context.subtask).await?;
        loop {
            tokio::time::sleep(REPLICA_POLL_INTERVAL).await;
            CHECK_TIMEOUT.run(CHECK_MESSAGE, check_no_binlog_reader(&mut conn)).await?;
        }
    }
}
