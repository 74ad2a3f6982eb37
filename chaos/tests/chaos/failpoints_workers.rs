//! Kills a worker at each failpoint, under write load.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::{SOURCE, TASK};
use dm_failpoints::Failpoint::{self, *};
use dm_tests::{TaskFile, wait_until};

use crate::failpoints::{Killed, nothing};
use crate::fixture::{ChaosFixture, LONG, Setup, bounded};

/// The name of a second task, which loads while the first one replicates.
const COPY: &str = "copy";
const WORKERS: &[&str] = &["w1", "w2"];

/// Inserts 4 MiB. A transaction of several such statements is applied in parts.
const LARGE: &str = "INSERT INTO work.large (v) WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE \
                     i < 512) SELECT REPEAT(SHA2(i, 512), 64) FROM n";

struct Workers {
    fixture: ChaosFixture,
    killed: Killed,
    /// Whether the source moved to the other worker after the last kill.
    other: bool,
}

impl Workers {
    /// Kills the first worker to reach failpoint `at`. Calls alternate between restarting it immediately and
    /// restarting it after its source has moved.
    async fn kill(
        &mut self,
        at: Failpoint,
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        self.kill_before(at, None, trigger).await
    }

    /// Runs `trigger` once, and kills a worker at each failpoint of `steps` in turn.
    async fn kill_along(
        &mut self,
        steps: &[Failpoint],
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        let [first, rest @ ..] = steps else { return Ok(()) };
        self.kill_before(*first, rest.first().copied(), trigger).await?;
        for (n, at) in rest.iter().enumerate() {
            self.kill_before(*at, rest.get(n + 1).copied(), nothing).await?;
        }
        Ok(())
    }

    async fn kill_before(
        &mut self,
        at: Failpoint,
        next: Option<Failpoint>,
        trigger: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        let dead = self.fixture.killed_at(WORKERS, at, next, trigger).await?;
        self.killed.at(at);
        self.other = !self.other;
        if self.other {
            self.fixture.bound_elsewhere(&dead).await?;
        }
        self.fixture.deployment.cluster.restart(&dead)
    }

    /// Waits until both workers are ready and the target has caught up.
    async fn whole(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.wait_ready().await?;
        self.fixture.flow(50).await
    }

    async fn all(&mut self) -> Result<()> {
        self.lanes().await?;
        self.take_overs().await?;
        self.relay().await?;
        self.ddl().await?;
        self.parts().await?;
        self.skips().await?;
        self.load().await?;
        self.removed().await?;
        self.killed.are_all(&["worker", "target"])
    }

    async fn lanes(&mut self) -> Result<()> {
        for at in [BeforeSend, AfterSend, BeforeCheckpoint, AfterCheckpoint] {
            self.kill(at, nothing).await?;
            self.whole().await?;
        }
        for (at, verb) in [(BeforeAuthority, "skip"), (AfterAuthority, "revert")] {
            self.kill(at, async |fixture| fixture.far_operator(verb, 4).await.map(drop)).await?;
            self.whole().await?;
        }
        Ok(())
    }

    async fn take_overs(&mut self) -> Result<()> {
        for at in [BeforeKill, BeforeTakeOver, AfterTakeOver] {
            let cut = async |fixture: &ChaosFixture| {
                fixture.proxy.reset_connections();
                Ok(())
            };
            self.kill(at, cut).await?;
            self.whole().await?;
        }
        Ok(())
    }

    /// Enables the relay log for the rest of the test, and kills a worker at each step of writing it.
    async fn relay(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.dmctl(&["start-relay", "-s", SOURCE]).await?.success()?;
        for at in [BeforeRelay, HalfRelay, AfterRelay] {
            self.kill(at, nothing).await?;
            self.whole().await?;
        }
        Ok(())
    }

    /// Kills a worker at each step of an ALTER TABLE. The statement is not idempotent, so the next owner must
    /// determine whether it ran.
    async fn ddl(&mut self) -> Result<()> {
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
            self.kill_along(steps, async |fixture| fixture.deployment.source.run(&[&alter, &insert]).await)
                .await?;
            self.whole().await?;
        }
        Ok(())
    }

    async fn parts(&mut self) -> Result<()> {
        let table = "CREATE TABLE work.large (id INT PRIMARY KEY AUTO_INCREMENT, v VARCHAR(9000) CHARACTER SET latin1)";
        let write = async |fixture: &ChaosFixture| {
            fixture
                .deployment
                .source
                .run(&[table, "BEGIN", LARGE, LARGE, LARGE, LARGE, LARGE, "COMMIT"])
                .await
        };
        self.kill_along(&[BeforePart, AfterPart], write).await?;
        self.whole().await
    }

    /// Stops the task with a statement-format event, and kills a worker while it skips the event. The change
    /// is then applied to the target manually.
    async fn skips(&mut self) -> Result<()> {
        self.fixture.deployment.source.run(&["CREATE TABLE work.skipped (id INT PRIMARY KEY)"]).await?;
        self.fixture.flow(0).await?;
        for (n, at) in [(1, BeforeSkip), (2, AfterSkip)] {
            let insert = format!("INSERT INTO work.skipped VALUES ({n})");
            self.fixture.deployment.source.run(&["SET SESSION binlog_format = STATEMENT", &insert]).await?;
            let cluster = &self.fixture.deployment.cluster;
            wait_until(LONG, "the task to pause with an error", async || {
                let status = cluster.subtask(TASK, SOURCE).await?.context("no worker runs the task")?;
                Ok(status["stage"] == "Paused" && status["result"]["errors"][0].is_object())
            })
            .await?;
            let skip = async |fixture: &ChaosFixture| {
                fixture.deployment.cluster.dmctl(&["binlog", "skip", TASK]).await.map(drop)
            };
            self.kill(at, skip).await?;
            self.whole().await?;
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

    async fn copied(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.wait_subtask(LONG, (COPY, SOURCE), ("Running", "Sync")).await?;
        let diff = self.fixture.deployment.wait_equal(&["more"]).await?;
        ensure!(diff.is_equal(), "{diff}");
        self.whole().await
    }

    /// Kills a worker at every step of one load, which must resume each time.
    async fn load(&mut self) -> Result<()> {
        let rows = "INSERT INTO more.t SELECT seq, SHA2(seq, 256) FROM more.seq_1_to_5000";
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
            BeforeChunk,
            AfterChunk,
            BeforeBegin,
            AfterBegin,
        ];
        self.kill_along(&steps, async |fixture| Self::start_copy(fixture, &[]).await).await?;
        self.copied().await
    }

    async fn removed(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.dmctl(&["stop-task", COPY]).await?.success()?;
        self.fixture.deployment.target.run(&["DROP DATABASE more"]).await?;
        let start = async |fixture: &ChaosFixture| Self::start_copy(fixture, &["--remove-meta"]).await;
        self.kill_along(&[BeforeRemove, AfterRemove], start).await?;
        self.copied().await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_is_killed_at_each_failpoint() -> Result<()> {
    let fixture = ChaosFixture::start(Setup { lease: "1500ms", ..Setup::default() }).await?;
    let mut workers = Workers { fixture, killed: Killed::default(), other: false };
    let outcome = bounded(workers.fixture.left(), workers.all()).await;
    workers.fixture.explained(outcome)?;
    workers.fixture.finish("a worker killed at each failpoint").await
}
