//! Whether the masters of a cluster agree about its state.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use serde_json::Value as Json;

use super::Cluster;
use crate::wait_until;

impl Cluster {
    /// Requests `path` from a member, and returns the status code and the body. If the cluster uses TLS, the client
    /// presents the certificate `holder`.
    pub async fn http_get(&self, member: &str, path: &str, holder: &str) -> Result<(u16, String)> {
        let address = self.member(member)?.addr();
        let Some(dir) = &self.options.certificates else {
            let (status, body) = crate::call_http(&address, "GET", path, &Json::Null).await?;
            return Ok((status, body.to_string()));
        };

        let mut curl = tokio::process::Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--max-time", "30", "--write-out", "\n%{http_code}"]);
        curl.args([
            "--cacert",
            "ca.pem",
            "--cert",
            &format!("{holder}.pem"),
            "--key",
            &format!("{holder}.key"),
        ]);
        let output = curl.arg(format!("https://{address}{path}")).current_dir(dir).output().await?;
        ensure!(output.status.success(), "curl has failed: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8(output.stdout)?;
        let (body, status) = text.rsplit_once('\n').context("curl has printed no status code")?;
        Ok((status.parse()?, body.to_owned()))
    }

    /// Returns whether the masters report state digests. Those of 0.3.0 and earlier do not.
    pub async fn reports_digests(&self) -> Result<bool> {
        Ok(self.member("m1")?.status().await?.get("state_digest").is_some())
    }

    /// Waits until all masters have the same state at the same index.
    pub async fn wait_equal_states(&self, timeout: Duration) -> Result<()> {
        let names = self.names(true);
        wait_until(timeout, "the masters to have equal states", async || {
            let responses =
                try_join_all(names.iter().map(|name| self.http_get(name, "/status", "node"))).await?;
            let statuses: Vec<Json> =
                responses.iter().map(|(_, body)| serde_json::from_str(body)).collect::<Result<_, _>>()?;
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
