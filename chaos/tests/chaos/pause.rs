//! Helpers that block or freeze a worker at a chosen moment.

use anyhow::Result;
use dm_tests::wait_until;

use crate::fixture::{ChaosFixture, WAIT_TIMEOUT};

/// Fragments of the line that a worker logs when the target's fence rejects a request.
pub(crate) const REJECTED_LOG_LINE: &[&str] =
    &["request rejected by the target's fence (error 1242)", "of lane "];
/// Fragments of the line that a worker logs when the target has another owner.
pub(crate) const FENCED_LOG_LINE: &[&str] = &["another worker has taken over"];

impl ChaosFixture {
    /// Arms a failpoint, so that the member's first task to reach it blocks there.
    pub(crate) fn arm(&self, worker: &str, failpoint: &str) -> Result<()> {
        Ok(std::fs::write(self.hold_files(worker, failpoint).0, b"")?)
    }

    /// Works like [`Self::arm`], but the worker's other tasks are certain to continue.
    pub(crate) fn arm_for_one_task(&self, worker: &str, failpoint: &str) -> Result<()> {
        Ok(std::fs::write(self.hold_files(worker, failpoint).0, b"task")?)
    }

    /// Freezes a worker and partitions it from the masters. After a thaw, it acts as the source's owner until
    /// the target fences it.
    pub(crate) fn freeze_and_partition(&self, worker: &str) -> Result<()> {
        self.session(worker).black_hole();
        self.deployment.cluster.freeze(worker)
    }

    /// Waits until the member blocks at the failpoint.
    pub(crate) async fn wait_held(&self, worker: &str, failpoint: &str) -> Result<()> {
        let held = self.hold_files(worker, failpoint).1;
        wait_until(WAIT_TIMEOUT, &format!("{worker} to reach {failpoint}"), async || Ok(held.exists())).await
    }

    /// Releases the member that is blocked at the failpoint.
    pub(crate) fn release(&self, worker: &str, failpoint: &str) -> Result<()> {
        Ok(std::fs::remove_file(self.hold_files(worker, failpoint).1)?)
    }

    /// Waits until the target's rejection shows in the worker's metrics, and as `words` in its log after byte
    /// `from`. Then heals its partition from the masters.
    pub(crate) async fn wait_fenced(&self, worker: &str, from: usize, words: &[&str]) -> Result<()> {
        let line = self.wait_log_line(worker, from, words).await?;
        println!("the thawed worker: {line}");
        wait_until(WAIT_TIMEOUT, "the rejection in the metric", async || {
            Ok(self.deployment.cluster.member(worker)?.metric("dm_target_refused_packets_total", "").await?
                >= 1.0)
        })
        .await?;
        self.session(worker).heal();
        Ok(())
    }
}
