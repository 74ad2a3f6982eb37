//! Kills a worker at each failpoint, under write load.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::{SOURCE, TASK};
use dm_failpoints::Failpoint::{self, *};
use dm_tests::{TaskFile, wait_until};

use crate::failpoints::{FailpointCoverage, no_trigger};
use crate::fixture::{ChaosFixture, Setup, WAIT_TIMEOUT, with_test_timeout};

/// The name of a second task, which loads while the first one replicates.
const COPY: &str = "copy";
const WORKERS: &[&str] = &["w1", "w2"];

/// Inserts 4 MiB. A transaction of several such statements is applied in parts.
const LARGE: &str = "INSERT INTO work.large (v) WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE \
                     i < 512) SELECT REPEAT(SHA2(i, 512), 64) FROM n";

struct Workers {
    fixture: ChaosFixture,
    killed: FailpointCoverage,
    /// Whether the source moved to the other worker after the last kill.
    source_moved: bool,
}

impl Workers {
    /// Kills the first worker to reach failpoint `at`. Calls alternate between restarting it immediately and
    /// restarting it after its source has moved.
    async fn kill(
        &mut self,
        at: Failpoint,
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        self.kill_and_arm_next(at, None, trigger).await
    }

    /// Runs `trigger` once, and kills a worker at each failpoint of `steps` in turn.
    async fn kill_at_each(
        &mut self,
        steps: &[Failpoint],
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        let [first, rest @ ..] = steps else { return Ok(()) };
        self.kill_and_arm_next(*first, rest.first().copied(), trigger).await?;
        for (n, at) in rest.iter().enumerate() {
            self.kill_and_arm_next(*at, rest.get(n + 1).copied(), no_trigger).await?;
        }
        Ok(())
    }

    async fn kill_and_arm_next(
        &mut self,
        at: Failpoint,
        next: Option<Failpoint>,
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        let dead = self.fixture.kill_at_failpoint(WORKERS, at, next, trigger).await?;
        self.killed.record(at);
        self.source_moved = !self.source_moved;
        if self.source_moved {
            self.fixture.wait_reassigned(&dead).await?;
        }
        self.fixture.deployment.cluster.restart(&dead)
    }

    /// Waits until both workers are ready and the target has caught up.
    async fn wait_recovered(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.wait_ready().await?;
        self.fixture.write_and_catch_up(50).await
    }

    async fn kill_at_all_failpoints(&mut self) -> Result<()> {
        self.kill_during_replication().await?;
        self.kill_during_takeover().await?;
        self.kill_during_relay().await?;
        self.kill_during_ddl().await?;
        self.kill_during_large_transaction().await?;
        self.kill_during_skip().await?;
        self.kill_during_load().await?;
        self.kill_during_remove_meta().await?;
        self.killed.check_complete(&["worker", "target"])
    }

    async fn kill_during_replication(&mut self) -> Result<()> {
        for at in [BeforeSend, AfterSend, BeforeCheckpoint, AfterCheckpoint] {
            self.kill(at, no_trigger).await?;
            self.wait_recovered().await?;
        }
        for (at, verb) in [(BeforeAuthority, "skip"), (AfterAuthority, "revert")] {
            self.kill(at, async |fixture| fixture.change_unreachable_operator(verb, 4).await.map(drop))
                .await?;
            self.wait_recovered().await?;
        }
        Ok(())
    }

    async fn kill_during_takeover(&mut self) -> Result<()> {
        for at in [BeforeKill, BeforeTakeOver, AfterTakeOver] {
            let cut = async |fixture: &ChaosFixture| {
                fixture.proxy.reset_connections();
                Ok(())
            };
            self.kill(at, cut).await?;
            self.wait_recovered().await?;
        }
        Ok(())
    }

    /// Enables the relay log for the rest of the test, and kills a worker at each step of writing it.
    async fn kill_during_relay(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.dmctl(&["start-relay", "-s", SOURCE]).await?.success()?;
        for at in [BeforeRelay, HalfRelay, AfterRelay] {
            self.kill(at, no_trigger).await?;
            self.wait_recovered().await?;
        }
        Ok(())
    }

    /// Kills a worker at each step of an ALTER TABLE. The statement is not idempotent, so the next owner must
    /// determine whether it ran.
    async fn kill_during_ddl(&mut self) -> Result<()> {
        // After `AfterIntent`, the DDL is in doubt. It has not run, so the next owner discards the intent and
        // reads it again.
        for (n, steps) in [
            (0, &[BeforeIntent][..]),
            (1, &[AfterIntent, BeforeForget, AfterForget]),
            (2, &[BeforeDdl]),
            (3, &[AfterStatement]),
            (4, &[AfterDone]),
        ] {
            let alter = format!("ALTER TABLE work.proof ADD COLUMN more{n} INT");
            let insert = format!("INSERT INTO work.proof (a, more{n}) VALUES ({n}, {n})");
            self.kill_at_each(steps, async |fixture| fixture.deployment.source.run(&[&alter, &insert]).await)
                .await?;
            self.wait_recovered().await?;
        }
        Ok(())
    }

    async fn kill_during_large_transaction(&mut self) -> Result<()> {
        let table = "CREATE TABLE IF NOT EXISTS work.large (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(9000) CHARACTER SET latin1)";
        let write = async |fixture: &ChaosFixture| {
            fixture
                .deployment
                .source
                .run(&[table, "BEGIN", LARGE, LARGE, LARGE, LARGE, LARGE, "COMMIT"])
                .await
        };
        self.kill_at_each(&[BeforePart, AfterPart], write).await?;
        self.wait_recovered().await?;
        // A part starts early only while the previous one is in flight.
        let owner = self.fixture.deployment.worker().await?;
        self.fixture.arm_for_one_task(&owner, AfterPart.short_name())?;
        self.kill(AfterEarlyStatements, write).await?;
        self.fixture.disarm(&owner, AfterPart.short_name())?;
        self.wait_recovered().await
    }

    /// Stops the task with a statement-format event, and kills a worker while it skips the event. The change
    /// is then applied to the target manually.
    async fn kill_during_skip(&mut self) -> Result<()> {
        self.fixture.deployment.source.run(&["CREATE TABLE work.skipped (id INT PRIMARY KEY)"]).await?;
        self.fixture.write_and_catch_up(0).await?;
        for (n, at) in [(1, BeforeSkip), (2, AfterSkip)] {
            let insert = format!("INSERT INTO work.skipped VALUES ({n})");
            self.fixture.deployment.source.run(&["SET SESSION binlog_format = STATEMENT", &insert]).await?;
            let cluster = &self.fixture.deployment.cluster;
            wait_until(WAIT_TIMEOUT, "the task to pause with an error", async || {
                let status = cluster.subtask(TASK, SOURCE).await?.context("no worker runs the task")?;
                Ok(status["stage"] == "Paused" && status["result"]["errors"][0].is_object())
            })
            .await?;
            let skip = async |fixture: &ChaosFixture| {
                fixture.deployment.cluster.dmctl(&["binlog", "skip", TASK]).await.map(drop)
            };
            self.kill(at, skip).await?;
            self.wait_recovered().await?;
            self.fixture.deployment.target.run(&[&insert]).await?;
        }
        Ok(())
    }

    async fn start_copy(fixture: &ChaosFixture, more: &[&str]) -> Result<()> {
        let file = TaskFile::new(COPY, SOURCE, &fixture.deployment.target, &["more"]);
        let file = fixture.deployment.cluster.write("copy.yaml", &file.yaml())?.display().to_string();
        let command = [&["start-task", &file], more].concat();
        fixture.deployment.cluster.dmctl(&command).await?.success().map(drop)
    }

    async fn check_copy_finished(&mut self) -> Result<()> {
        self.fixture
            .deployment
            .cluster
            .wait_subtask(WAIT_TIMEOUT, (COPY, SOURCE), ("Running", "Sync"))
            .await?;
        let diff = self.fixture.deployment.wait_equal(&["more"]).await?;
        ensure!(diff.is_equal(), "{diff}");
        self.wait_recovered().await
    }

    /// Kills a worker at every step of one load, which must resume each time.
    async fn kill_during_load(&mut self) -> Result<()> {
        // These rows are split into two chunks.
        let rows = "INSERT INTO more.t SELECT seq, SHA2(seq, 256) FROM more.seq_1_to_60000";
        let source = &self.fixture.deployment.source;
        source
            .run(&["CREATE DATABASE more", "CREATE TABLE more.t (id INT PRIMARY KEY, v VARCHAR(64))", rows])
            .await?;
        let steps = [
            BeforeMeta,
            AfterMeta,
            BeforeLaneRows,
            AfterLaneRows,
            BeforePlan,
            HalfPlan,
            AfterPlan,
            BeforeBegin,
            AfterBegin,
            AfterSplit,
            BeforeChunk,
            AfterChunk,
        ];
        self.kill_at_each(&steps, async |fixture| Self::start_copy(fixture, &[]).await).await?;
        self.check_copy_finished().await
    }

    async fn kill_during_remove_meta(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.dmctl(&["stop-task", COPY]).await?.success()?;
        self.fixture.deployment.target.run(&["DROP DATABASE more"]).await?;
        let start = async |fixture: &ChaosFixture| Self::start_copy(fixture, &["--remove-meta"]).await;
        self.kill_at_each(&[BeforeRemove, AfterRemove], start).await?;
        self.check_copy_finished().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_is_killed_at_each_failpoint() -> Result<()> {
    let fixture = ChaosFixture::start(Setup { lease: "1500ms", ..Setup::default() }).await?;
    let mut workers = Workers { fixture, killed: FailpointCoverage::default(), source_moved: false };
    let outcome = with_test_timeout(workers.fixture.time_left(), workers.kill_at_all_failpoints()).await;
    workers.fixture.attach_logs(outcome)?;
    workers.fixture.finish("a worker killed at each failpoint").await
}
