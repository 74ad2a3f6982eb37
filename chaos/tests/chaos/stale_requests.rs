//! Freezes a worker between building a request and sending it, and lets it send the request after a takeover.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use dm_chaos::deployment::{SOURCE, TASK};
use dm_tests::{Database, Flavor, Pair, compare_databases, pairs, wait_until};

use crate::fixture::{ChaosFixture, SCHEMA, Setup, WAIT_TIMEOUT, with_test_timeout};
use crate::pause::{FENCED_LOG_LINE, REJECTED_LOG_LINE};

/// Switches that leave the previous owner's connections open, as when the privilege to kill them is missing.
/// Only the fence protects the target.
pub(crate) const FENCE_ALONE: &str = "no_kill,no_ddl_wait";
/// Switches that disable both the fence and the killing of connections.
pub(crate) const NO_PROTECTION: &str = "no_epoch,no_seq,no_kill,no_ddl_wait";

/// The previous owner of the target, after it was thawed.
pub(crate) struct Thawed {
    pub worker: String,
    /// The length of the worker's log before the thaw.
    pub log_from: usize,
    /// The attempt id in the worker's requests.
    pub attempt: u64,
    /// How long the worker was frozen.
    held: Duration,
}

impl Thawed {
    /// Returns whether the worker was frozen so long that the target may have closed its connections, which
    /// makes the test inconclusive. `wait_timeout` is ten seconds, with a ping every three.
    pub(crate) fn frozen_too_long(&self) -> bool {
        let late = self.held > Duration::from_secs(6);
        if late {
            println!("the worker was held for {:?}, which is too long", self.held);
        }
        late
    }
}

/// Runs `scenario` up to three times, until it returns true. False means that the machine was too slow for a
/// conclusive result.
pub(crate) async fn retry_if_too_slow(mut scenario: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    for _ in 0..3 {
        if scenario().await? {
            return Ok(());
        }
    }
    bail!("this machine is too slow: a takeover took more than six seconds, three times")
}

/// Returns a setup with the `broken` switches and a short lease, because a frozen worker's connections last
/// only ten seconds.
pub(crate) fn setup(broken: &'static str) -> Setup {
    Setup { broken, lease: "1500ms", ..Setup::default() }
}

impl ChaosFixture {
    /// Holds back a request that inserts three rows into `work.proof` until a new owner has applied them, and
    /// then releases it.
    async fn send_stale_request(&mut self) -> Result<Thawed> {
        // Stop the writers, so that the failpoint catches this request and no other.
        self.stop_writers().await?;
        self.wait_until_synced().await?;
        let (worker, owner) = (self.deployment.worker().await?, self.owner().await?);
        self.arm(&worker, "before_send")?;
        self.insert_marker_rows(3).await?;
        self.wait_held(&worker, "before_send").await?;
        let since = Instant::now();
        self.freeze_and_partition(&worker)?;
        ensure!(self.count_marker_rows().await? == 0, "the held request has been sent");
        self.deployment.target.run(&["SET GLOBAL log_output='TABLE'", "SET GLOBAL general_log=ON"]).await?;
        self.start_writers().await?;
        self.wait_reassigned(&worker).await?;
        self.wait_takeover(owner).await?;
        self.wait_marker_rows(3).await?;
        self.release_and_thaw(worker, owner.1, "before_send", since)
    }

    /// Waits until no lane has a request left. A writer's last row can reach the target before its earlier ones.
    async fn wait_until_synced(&self) -> Result<()> {
        wait_until(WAIT_TIMEOUT, "the task to be synced", async || {
            let status = self.deployment.cluster.subtask(TASK, SOURCE).await?;
            Ok(status.is_some_and(|status| status["sync"]["synced"] == true))
        })
        .await
    }

    /// Releases the worker from `failpoint` and thaws it. `since` is when it was frozen.
    pub(crate) fn release_and_thaw(
        &self,
        worker: String,
        attempt: u64,
        failpoint: &str,
        since: Instant,
    ) -> Result<Thawed> {
        let log_from = self.log_length(&worker)?;
        self.release(&worker, failpoint)?;
        self.deployment.cluster.thaw(&worker)?;
        Ok(Thawed { worker, log_from, attempt, held: since.elapsed() })
    }

    /// Counts the thawed worker's requests in the target's general log, except those of the control lane. The request of
    /// another lane may name that lane too, when it checks for lost commits.
    async fn count_stale_requests(&self, thawed: &Thawed) -> Result<u64> {
        let sql = format!(
            "SELECT COUNT(*) FROM mysql.general_log WHERE argument LIKE '%{TASK}_lane%`attempt` = {}%' \
             AND argument NOT LIKE '%`lane` = -1 AND `epoch`%' AND argument NOT LIKE '%general_log%'{}",
            thawed.attempt,
            // MySQL logs each statement of a request, while MariaDB logs the whole request.
            if self.deployment.target.flavor() == Flavor::MariaDb {
                " AND argument LIKE '%INSERT%`proof`%'"
            } else {
                ""
            }
        );
        Ok(self.query_target(&sql).await?.unwrap_or_default())
    }

    /// Stops the writers, and checks that the checker finds a difference in `work.proof`.
    pub(crate) async fn must_differ(&mut self, label: &str) -> Result<()> {
        self.stop_writers().await?;
        let comparing = compare_databases(&self.deployment.source, &self.deployment.target, &[SCHEMA]);
        let compared = with_test_timeout(self.time_left(), comparing).await;
        // A failed comparison is not a difference. Attach the server logs to explain it.
        let diff = compared.with_context(|| {
            let log = |db: &Database| std::fs::read_to_string(db.log()).unwrap_or_default();
            let tail =
                |text: String| text.lines().rev().take(30).map(|l| format!("{l}\n")).collect::<String>();
            format!(
                "source log, newest first:\n{}target log, newest first:\n{}",
                tail(log(&self.deployment.source)),
                tail(log(&self.deployment.target))
            )
        })?;
        let found = !diff.is_equal() && diff.to_string().contains("proof");
        println!("{label}: {diff}");
        self.attach_logs(if found { Ok(()) } else { Err(anyhow::anyhow!("not noticed: {diff}")) })
    }
}

/// Checks that the fence alone rejects a stale request. Returns false if the machine was too slow for a
/// conclusive result.
async fn check_stale_request_rejected(servers: Pair) -> Result<bool> {
    let mut fixture = ChaosFixture::start(Setup { servers, ..setup(FENCE_ALONE) }).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let thawed = fixture.send_stale_request().await?;
        if thawed.frozen_too_long() {
            return Ok(false);
        }
        fixture.wait_fenced(&thawed.worker, thawed.log_from, REJECTED_LOG_LINE).await?;
        ensure!(
            fixture.count_stale_requests(&thawed).await? > 0,
            "the stale request never reached the target"
        );
        fixture.write_and_catch_up(600).await?;
        let found = fixture.count_marker_rows().await?;
        ensure!(found == 3, "{found} rows of the stale request");
        Ok(true)
    })
    .await;
    if !fixture.attach_logs(outcome)? {
        return Ok(false);
    }
    fixture.finish("stale request, the fence alone").await?;
    Ok(true)
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_request_is_rejected_by_mariadb() -> Result<()> {
    retry_if_too_slow(async || check_stale_request_rejected(pairs::MARIADB_TO_MARIADB).await).await
}

/// With all safeguards enabled, the new owner has already killed the stale request's connection.
#[tokio::test(flavor = "multi_thread")]
async fn stale_request_fails_on_a_killed_connection() -> Result<()> {
    let mut fixture = ChaosFixture::start(setup("")).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let thawed = fixture.send_stale_request().await?;
        fixture.wait_fenced(&thawed.worker, thawed.log_from, FENCED_LOG_LINE).await?;
        fixture.write_and_catch_up(600).await?;
        let found = fixture.count_marker_rows().await?;
        ensure!(found == 3, "{found} rows of the stale request");
        Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("stale request, killed connection").await
}

/// Negative control.
#[tokio::test(flavor = "multi_thread")]
async fn without_the_fence_a_stale_request_is_detected() -> Result<()> {
    retry_if_too_slow(async || {
        let mut fixture = ChaosFixture::start(setup(NO_PROTECTION)).await?;
        let outcome = with_test_timeout(fixture.time_left(), async {
            if fixture.send_stale_request().await?.frozen_too_long() {
                return Ok(false);
            }
            fixture.wait_marker_rows(6).await?;
            Ok(true)
        })
        .await;
        if !fixture.attach_logs(outcome)? {
            return Ok(false);
        }
        fixture.must_differ("fence off, stale request").await?;
        Ok(true)
    })
    .await
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn stale_request_is_rejected_from_mysql_84_to_80() -> Result<()> {
        retry_if_too_slow(async || check_stale_request_rejected(pairs::MYSQL_84_TO_80).await).await
    }
}
