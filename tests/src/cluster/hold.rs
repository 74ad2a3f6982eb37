//! Stops a worker at a hold point, through the files that its test switches watch.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Result, ensure};

use super::Cluster;
use crate::wait_until;

/// The directory of the files, in the cluster's scratch directory.
pub(super) const HOLD_DIR: &str = "holds";
const TIMEOUT: Duration = Duration::from_secs(120);

/// A hold point that is armed on one worker.
#[derive(Debug)]
pub struct Hold {
    /// The worker's name.
    pub worker: String,
    file: PathBuf,
}

impl Cluster {
    /// Makes `worker` stop when it reaches `point`. Requires [`super::ClusterOptions::holds`].
    pub fn hold_at(&self, worker: &str, point: &str) -> Result<Hold> {
        ensure!(self.options.holds, "the cluster was started without the `holds` option");
        let dir = self.dir().join(HOLD_DIR).join(worker);
        fs::create_dir_all(&dir)?;
        let file = dir.join(point);
        fs::write(&file, "")?;
        Ok(Hold { worker: worker.to_owned(), file })
    }
}

impl Hold {
    /// Stops only the task that reaches the point, so that the worker keeps reporting.
    pub fn only_task(self) -> Result<Self> {
        fs::write(&self.file, "task")?;
        Ok(self)
    }

    /// Waits until the worker has stopped.
    pub async fn wait(&self) -> Result<()> {
        let held = self.file.with_extension("held");
        wait_until(TIMEOUT, &held.display().to_string(), async || Ok(held.exists())).await
    }

    /// Lets the worker continue, and disarms the hold point.
    pub fn release(&self) -> Result<()> {
        fs::remove_file(self.file.with_extension("held"))?;
        // A held thread has renamed the arming file, whereas a held task keeps it.
        if self.file.exists() {
            fs::remove_file(&self.file)?;
        }
        Ok(())
    }
}
