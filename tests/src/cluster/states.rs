//! Whether the masters of a cluster agree about its state.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::Value as Json;

use super::Cluster;
use crate::wait_until;

impl Cluster {
    /// Returns whether the masters report state digests. Those of 0.3.0 and earlier do not.
    pub async fn reports_digests(&self) -> Result<bool> {
        Ok(self.member("m1")?.status().await?.get("state_digest").is_some())
    }

    /// Waits until all masters have the same state at the same index.
    pub async fn wait_equal_states(&self, timeout: Duration) -> Result<()> {
        let names = self.names(true);
        wait_until(timeout, "the masters to have equal states", async || {
            let statuses =
                try_join_all(names.iter().map(async |name| self.member(name)?.status().await)).await?;
            let digests: Vec<&Json> = statuses.iter().map(|status| &status["state_digest"]).collect();
            ensure!(
                digests.iter().all(|digest| digest.is_object() && *digest == digests[0]),
                "the digests are {digests:?}"
            );
            Ok(true)
        })
        .await
    }

    /// Counts the alarms in the masters' logs, including those that have ended.
    pub fn count_alarms(&self) -> Result<usize> {
        let count = |name: &String| {
            Ok(self.member(name)?.log_text()?.matches("the cluster needs the operator").count())
        };
        self.names(true).iter().map(count).sum()
    }
}
