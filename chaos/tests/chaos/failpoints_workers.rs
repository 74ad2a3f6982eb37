//! A worker killed at each failpoint, under write load.

use anyhow::{Context as _, Result, ensure};
use dm_chaos::deployment::{SOURCE, TASK};
use dm_failpoints::Failpoint::{self, *};
use dm_tests::{TaskFile, wait_until};

use crate::failpoints::{Killed, nothing};
use crate::fixture::{ChaosFixture, LONG, Setup, bounded};

/// Name of a second task, which is loaded while the first one goes on.
const COPY: &str = "copy";
const WORKERS: &[&str] = &["w1", "w2"];

/// Four statements of 4 MiB: as one transaction, several parts.
const LARGE: &str = "INSERT INTO work.large (v) WITH RECURSIVE n AS (SELECT 1 AS i UNION ALL SELECT i + 1 FROM n WHERE \
                     i < 512) SELECT REPEAT(SHA2(i, 512), 64) FROM n";

struct Workers {
    fixture: ChaosFixture,
    killed: Killed,
    /// The last source went to the other worker.
    other: bool,
}

impl Workers {
    /// Kills whoever comes there first, and starts it again: by turns at once, when it goes on itself, and when the other one
    /// has its source.
    async fn kill(
        &mut self,
        at: Failpoint,
        cause: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        self.kill_before(at, None, cause).await
    }

    /// The same at one after the other, for one cause.
    async fn kill_along(
        &mut self,
        steps: &[Failpoint],
        cause: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        let [first, rest @ ..] = steps else { return Ok(()) };
        self.kill_before(*first, rest.first().copied(), cause).await?;
        for (n, at) in rest.iter().enumerate() {
            self.kill_before(*at, rest.get(n + 1).copied(), nothing).await?;
        }
        Ok(())
    }

    async fn kill_before(
        &mut self,
        at: Failpoint,
        next: Option<Failpoint>,
        cause: impl AsyncFnOnce(&ChaosFixture) -> Result<()>,
    ) -> Result<()> {
        let dead = self.fixture.killed_at(WORKERS, at, next, cause).await?;
        self.killed.at(at);
        self.other = !self.other;
        if self.other {
            self.fixture.bound_elsewhere(&dead).await?;
        }
        self.fixture.deployment.cluster.restart(&dead)
    }

    /// Both workers are there, and the target has what is committed now.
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

    /// Whoever has the source keeps a relay log of it from now on.
    async fn relay(&mut self) -> Result<()> {
        self.fixture.deployment.cluster.dmctl(&["start-relay", "-s", SOURCE]).await?.success()?;
        for at in [BeforeRelay, HalfRelay, AfterRelay] {
            self.kill(at, nothing).await?;
            self.whole().await?;
        }
        Ok(())
    }

    /// An ALTER can't be repeated: whether it has run is found out.
    async fn ddl(&mut self) -> Result<()> {
        // After the second one nobody knows whether it has run; it has not, and is met again.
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

    /// A change in statement format stops the task; a person skips it, and makes it at the target.
    async fn skips(&mut self) -> Result<()> {
        self.fixture.deployment.source.run(&["CREATE TABLE work.skipped (id INT PRIMARY KEY)"]).await?;
        self.fixture.flow(0).await?;
        for (n, at) in [(1, BeforeSkip), (2, AfterSkip)] {
            let insert = format!("INSERT INTO work.skipped VALUES ({n})");
            self.fixture.deployment.source.run(&["SET SESSION binlog_format = STATEMENT", &insert]).await?;
            let cluster = &self.fixture.deployment.cluster;
            wait_until(LONG, "the task to stand still", async || {
                let status = cluster.subtask(TASK, SOURCE).await?.context("nobody runs it")?;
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

    /// One task is killed at every step of its load, which goes on each time.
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
