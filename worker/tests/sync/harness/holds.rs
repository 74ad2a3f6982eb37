//! Blocks the fixture's worker at failpoints.
use std::path::PathBuf;

use anyhow::Result;
use dm_tests::wait_until;

use crate::harness::fixture::{CATCH_UP_TIMEOUT, WorkerFixture};

impl WorkerFixture {
    pub(crate) fn hold_file(&self, name: &str) -> Result<PathBuf> {
        let dir = self.scratch.path().join("holds").join("w1");
        std::fs::create_dir_all(&dir)?;
        Ok(dir.join(name))
    }

    /// Blocks the next thread that reaches this failpoint.
    pub(crate) fn hold(&self, failpoint: &str) -> Result<()> {
        Ok(std::fs::write(self.hold_file(failpoint)?, "")?)
    }

    /// Blocks the next task that reaches this failpoint, while the worker's other tasks continue.
    pub(crate) fn hold_task(&self, failpoint: &str) -> Result<()> {
        Ok(std::fs::write(self.hold_file(failpoint)?, "task")?)
    }

    /// Blocks every thread that reaches this failpoint, so nothing after it runs before the worker is killed.
    pub(crate) fn hold_all(&self, failpoint: &str) -> Result<()> {
        Ok(std::fs::write(self.hold_file(failpoint)?, "everybody")?)
    }

    /// Waits until the worker is blocked at this failpoint.
    pub(crate) async fn wait_until_held(&self, failpoint: &str) -> Result<()> {
        let held = self.hold_file(&format!("{failpoint}.held"))?;
        wait_until(CATCH_UP_TIMEOUT, failpoint, || async { Ok(held.exists()) }).await
    }

    /// Unblocks the worker at this failpoint.
    pub(crate) fn release(&self, failpoint: &str) -> Result<()> {
        Ok(std::fs::remove_file(self.hold_file(&format!("{failpoint}.held"))?)?)
    }

    /// Waits until the worker is blocked at this failpoint, and lets it run until it reaches the failpoint again.
    pub(crate) async fn hold_again(&self, failpoint: &str) -> Result<()> {
        self.wait_until_held(failpoint).await?;
        self.hold(failpoint)?;
        self.release(failpoint)
    }

    /// Waits until the worker is blocked at this failpoint, then kills and restarts it.
    pub(crate) async fn kill_at(&mut self, failpoint: &str) -> Result<()> {
        self.wait_until_held(failpoint).await?;
        self.worker().kill9()?;
        self.release(failpoint)?;
        self.start_worker()
    }
}
