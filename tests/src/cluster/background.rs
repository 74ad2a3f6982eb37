//! Observes the background verification of a cluster's workers.

use std::time::Duration;

use anyhow::Result;

use super::Cluster;
use crate::{BackgroundLog, wait_until};

const PASS_TIMEOUT: Duration = Duration::from_secs(180);

impl Cluster {
    /// Returns what the background verification of all workers has logged so far.
    pub fn background_log(&self) -> Result<BackgroundLog> {
        let mut log = BackgroundLog::default();
        for name in self.names(false) {
            log.read(&self.member(&name)?.log_text()?);
        }
        Ok(log)
    }

    /// Waits for the end of a pass that begins after this call. Only one subtask may be verifying.
    pub async fn wait_for_next_pass(&self) -> Result<()> {
        // The first pass that ends may have begun already.
        let wanted = self.background_log()?.passes + 2;
        wait_until(PASS_TIMEOUT, "a complete pass", async || Ok(self.background_log()?.passes >= wanted))
            .await
    }
}
