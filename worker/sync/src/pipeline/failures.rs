//! What the pipeline does about a failure before it lets the attempt end.
use dm_proto::error::Code;
use dm_worker_core::stream::BinlogReader;
use dm_worker_db::failure::{Failure, RetryPolicy};
use tracing::warn;

use super::Pipeline;
use crate::target::with_detail;

impl Pipeline<'_> {
    /// Reopens a lost binlog stream while a concurrent DDL statement runs. A new attempt would abort and
    /// restart that statement, which may have run for hours. Returns the stream's error `lost` if no DDL is
    /// running, if the DDL finishes first, or if the stream cannot be resumed.
    pub(super) async fn reconnect_during_ddl(
        &mut self,
        reader: &mut BinlogReader,
        lost: Failure,
    ) -> Result<(), Failure> {
        if !self.state.has_concurrent_ddl() || lost.retry_policy != RetryPolicy::Unreachable {
            return Err(lost);
        }

        warn!(failure = %lost, "lost the binlog connection; reconnecting while the DDL on the target continues");
        self.state.flush().await?;
        self.context.status.sync.set_drained(false);

        let continued = tokio::select! {
            continued = self.last_event.resume_stream(self.context, &self.assembler.position().file) => continued,
            ended = self.target.wait_for_ddl() => ended.map(|()| None)?,
            () = self.context.drain.cancelled() => None,
        };

        let lost_reader = std::mem::replace(reader, continued.ok_or(lost)?);
        lost_reader.stop().await;
        // The new stream starts at a file position, so the source does not omit the applied transactions.
        self.allow_events_before_start();
        Ok(())
    }

    /// Submits the transactions that were read before a failure, and lets a running DDL statement finish if the task
    /// will retry. Returns the failure to report.
    pub(super) async fn wind_down_after(&mut self, mut failure: Failure) -> Failure {
        if failure.error.is(Code::SourceLacksTransactions) {
            let position = format!(
                "executed set {}, binlog read up to {}",
                self.target.low_watermark(),
                self.assembler.position().text()
            );
            failure = with_detail(failure, &position);
        }

        if let Err(error) = self.state.flush().await {
            tracing::debug!(%failure, %error, "cannot send the transactions read before the error to the target; the next attempt reads \
             them again");
        }

        let will_retry = matches!(failure.retry_policy, RetryPolicy::Retry | RetryPolicy::Unreachable);
        if will_retry && self.target.is_ddl_running() {
            warn!(%failure, "waiting for the running DDL on the target before retrying");
            // The result can be ignored, because the unit receives errors of the target from the attachment.
            self.context.drain.run_until_cancelled(self.target.wait_for_ddl()).await;
        }
        failure
    }
}
