//! Changes the stored plan of a load.
use std::ops::Range;

use super::Attachment;
use crate::{ChunkState, LoadChunk, TargetError, meta_rows::extra_row_sql, spec::UNLOGGED_COPY_ROW};

impl Attachment {
    /// Stores the chunks and the manifest of a load, replacing an earlier plan. Must be called before any row
    /// is read.
    pub async fn plan_load(&self, chunks: &[LoadChunk], manifest: &[u8]) -> Result<(), TargetError> {
        let _order = self.shared.order.lock().await;
        self.shared.drained().await?;
        self.shared
            .with_control_lane(async |shared, control| shared.write_plan(control, chunks, manifest).await)
            .await
    }

    /// Stores `chunks`, which must be unknown to the previous manifest. A last transaction then replaces the manifest,
    /// deletes the `removed` chunk IDs and marks the load as unfinished.
    pub async fn change_load(
        &self,
        chunks: &[ChunkState],
        removed: &[Range<u64>],
        manifest: &[u8],
    ) -> Result<(), TargetError> {
        self.shared
            .with_control_lane(async |shared, control| {
                shared.change_plan(control, chunks, removed, manifest).await
            })
            .await
    }

    /// Deletes the `removed` chunk IDs and stores `chunks`, in one transaction. None of them may have a batch in flight.
    pub async fn replace_chunks(
        &self,
        removed: &[Range<u64>],
        chunks: &[ChunkState],
    ) -> Result<(), TargetError> {
        self.shared
            .with_control_lane(async |shared, control| shared.replace_chunks(control, removed, chunks).await)
            .await
    }

    /// Stores, with the binlog enabled, which `server` has rows that its binlog lacks. Every later takeover returns it in
    /// [`crate::ResumeState::server_of_unlogged_copy`].
    pub async fn record_unlogged_copy(&self, server: &str) -> Result<(), TargetError> {
        let sql = extra_row_sql(&self.shared.spec, &self.shared.names, UNLOGGED_COPY_ROW, server.as_bytes());
        self.shared
            .with_control_lane(async |shared, control| {
                shared.send_control_request(control, &[], |request| request.record(&sql)).await
            })
            .await
    }

    /// Writes all further batches of load chunks with `sql_log_bin = 0`. Other batches, DDL and records are still logged.
    pub fn skip_binlog_of_chunks(&self) {
        self.shared.state().skips_binlog_of_chunks = true;
    }
}
