//! A source, a target and a worker process.
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use dm_proto::worker::{BoundSource, CheckRequest, CheckResponse, MetaStage, SourceReport, Stage, Subtask};
use dm_tests::{
    ChildProcess, Database, DatabaseOptions, Diff, Flavor, Program, SOURCE_USER, Scratch, ServerChoice,
    StandIn, Switch, TARGET_USER, compare_databases, free_port, start_source_and_target, wait_until,
};
use dm_worker_db::connection::none_if_missing;
use mysql_async::prelude::Queryable;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::harness::leader::{Leader, request_pre_check};

pub(crate) const CLUSTER: &str = "cluster-1";
pub(crate) const TASK: &str = "t1";
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// A source, a target and a worker without a cluster: the test itself acts as the leader.
pub(crate) struct WorkerFixture {
    pub source: Database,
    pub target: Database,
    /// The TiDB stand-in between the worker and the target, if `RAFT_DM_STAND_IN` is set.
    stand_in: Option<StandIn>,
    pub scratch: Scratch,
    worker: Option<ChildProcess>,
    second_worker: Option<ChildProcess>,
    pub address: String,
    rules: String,
    /// The `meta` lines of the task's instance, which set the start position.
    pub start: String,
    mode: &'static str,
    /// Overrides the port at which the worker connects to the source.
    pub source_port: Option<u16>,
    /// Overrides the port at which the worker connects to the target.
    pub target_port: Option<u16>,
    /// The worker's account on the source. All accounts have the same password.
    pub source_user: &'static str,
    /// The worker's account on the target.
    pub target_user: &'static str,
    /// Whether the connections to both servers are compressed.
    pub compress: bool,
    /// Extra lines of the source's configuration.
    pub source_lines: &'static str,
    /// Extra lines of the task's `target-database`.
    pub target_lines: &'static str,
    /// The value of `RAFT_DM_BROKEN` at the worker's next start.
    pub broken: &'static str,
    /// Whether the worker's next start enables failpoints. See [`WorkerFixture::hold`].
    pub enable_failpoints: bool,
    /// Makes the background verification of the next worker rest for only a moment.
    pub has_fast_passes: bool,
    /// Extra arguments for the worker's next start.
    pub arguments: &'static [&'static str],
    /// The binary for the worker's next start.
    pub program: PathBuf,
}

impl WorkerFixture {
    /// Starts both servers and the worker. The task is incremental, and is not assigned yet.
    pub(crate) async fn start(
        source: impl ServerChoice,
        target: impl ServerChoice,
        gtid: bool,
    ) -> Result<Self> {
        Self::start_with(source, DatabaseOptions { gtid, ..DatabaseOptions::default() }, target).await
    }

    /// Starts the fixture with options for the source.
    pub(crate) async fn start_with(
        source: impl ServerChoice,
        options: DatabaseOptions,
        target: impl ServerChoice,
    ) -> Result<Self> {
        Self::start_between((source, options), (target, DatabaseOptions::default())).await
    }

    /// Starts the fixture with options for both servers.
    pub(crate) async fn start_between(
        source: (impl ServerChoice, DatabaseOptions),
        target: (impl ServerChoice, DatabaseOptions),
    ) -> Result<Self> {
        let as_tidb = std::env::var_os("RAFT_DM_STAND_IN").is_some();
        let server = if as_tidb { Flavor::MySql.as_target() } else { target.0.as_target() };
        let (source, target) =
            start_source_and_target((source.0.as_source(), source.1), (server, target.1)).await?;
        let address = format!("127.0.0.1:{}", free_port());
        if as_tidb {
            target.run(&[&format!("GRANT PROCESS ON *.* TO {TARGET_USER}")]).await?;
        }
        let stand_in =
            if as_tidb { Some(StandIn::start(target.port(), &Switch::tidb_8()).await?) } else { None };
        let mut fixture = Self {
            stand_in,
            source,
            target,
            scratch: Scratch::new("worker")?,
            worker: None,
            second_worker: None,
            address,
            rules: String::new(),
            start: String::new(),
            mode: "incremental",
            source_port: None,
            target_port: None,
            source_user: SOURCE_USER,
            target_user: TARGET_USER,
            compress: false,
            source_lines: "",
            target_lines: "",
            broken: "",
            enable_failpoints: false,
            has_fast_passes: false,
            arguments: &[],
            program: dm_tests::program_path!("dm-worker"),
        };
        fixture.mark_start().await?;
        fixture.start_worker()?;
        Ok(fixture)
    }

    /// Starts two MariaDB servers with GTIDs, and calls [`Self::replicate_keyless_table`].
    pub(crate) async fn start_replicating() -> Result<(Self, Leader)> {
        let fixture = Self::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;
        let leader = fixture.replicate_keyless_table().await?;
        Ok((fixture, leader))
    }

    /// Starts the task and replicates `shop.n`, a table without a key that has two equal rows.
    pub(crate) async fn replicate_keyless_table(&self) -> Result<Leader> {
        let leader = self.start_sync(1, 1, MetaStage::MetaNone).await?;
        let rows =
            ["CREATE DATABASE shop", "CREATE TABLE shop.n (v INT)", "INSERT INTO shop.n VALUES (1), (1)"];
        self.source.run(&rows).await?;
        self.wait_caught_up().await?;
        Ok(leader)
    }

    /// Sets the task's rules: `instance` has lines of its `mysql-instances` entry, and `sections` has
    /// top-level sections.
    pub(crate) fn set_rules(&mut self, instance: &str, sections: &str) {
        self.rules = format!("{instance}\u{0}{sections}");
    }

    /// Sets the task's start position to the current end of the source's binlog.
    pub(crate) async fn mark_start(&mut self) -> Result<()> {
        let (file, pos) = self.binlog_end().await?;
        self.start = format!("    meta:\n      binlog-name: {file}\n      binlog-pos: {pos}\n");
        Ok(())
    }

    /// Sets the task's start position, which has the form `(file, pos)`.
    pub(crate) fn start_at(&mut self, position: &str) -> Result<()> {
        let inner = position.strip_prefix('(').and_then(|p| p.strip_suffix(')'));
        let (file, pos) = inner.and_then(|p| p.split_once(", ")).context("no position")?;
        self.start = format!("    meta:\n      binlog-name: {file}\n      binlog-pos: {pos}\n");
        Ok(())
    }

    /// Returns the file and position of the current end of the source's binlog.
    pub(crate) async fn binlog_end(&self) -> Result<(String, u64)> {
        let mut conn = self.source.conn().await?;
        let sql = self.source.server().show_binlog_status();
        let row: mysql_async::Row = conn.query_first(sql).await?.context("no binlog")?;
        conn.disconnect().await?;
        Ok((row.get(0).context("file")?, row.get(1).context("pos")?))
    }

    /// Returns the GTID set that the source has executed.
    pub(crate) async fn gtids(&self) -> Result<String> {
        let sql = match self.source.flavor() {
            Flavor::MySql => "SELECT @@gtid_executed",
            Flavor::MariaDb => "SELECT @@gtid_binlog_pos",
        };
        let mut conn = self.source.conn().await?;
        let set: String = conn.query_first(sql).await?.context("no GTIDs")?;
        conn.disconnect().await?;
        Ok(set.replace('\n', ""))
    }

    /// Stops the task and starts it as a new task, as `start-task` does. `configure` can change the subtask
    /// first.
    pub(crate) async fn recreate_task(
        &self,
        leader: &Leader,
        epoch: u64,
        configure: impl FnOnce(&mut Subtask),
    ) -> Result<()> {
        self.stop_task(leader).await?;
        let mut sources = self.bound_sources(epoch, MetaStage::MetaNone);
        configure(&mut sources[0].subtasks[0]);
        leader.assign(sources).await
    }

    /// Removes the task, and waits until the worker has stopped it.
    pub(crate) async fn stop_task(&self, leader: &Leader) -> Result<()> {
        leader.assign(Vec::new()).await?;
        let mut reports = leader.reports.clone();
        let ended = |s: &SourceReport| s.subtasks.iter().all(|t| t.stage() == Stage::Stopped);
        let gone = reports.wait_for(|r| r.sources.iter().all(ended));
        tokio::time::timeout(CATCH_UP_TIMEOUT, gone).await.context("the task did not stop")??;
        Ok(())
    }

    /// Sets `task-mode: all`, which loads the tables and then replicates.
    pub(crate) fn load_first(&mut self) {
        self.mode = "all";
        self.start.clear();
    }

    /// Sets `task-mode: full`, which only loads the tables.
    pub(crate) fn load_only(&mut self) {
        self.mode = "full";
        self.start.clear();
    }

    /// Sets `task-mode: dump`, with `dir` as the loader's directory.
    pub(crate) fn dump_into(&mut self, dir: &Path) {
        self.load_from("dump", dir);
    }

    /// Sets the task mode, with `dir` as the loader's directory of dump files.
    pub(crate) fn load_from(&mut self, mode: &'static str, dir: &Path) {
        self.mode = mode;
        self.start.clear();
        let section = format!("loaders:\n  files:\n    dir: {}\n", dir.display());
        self.set_rules("    loader-config-name: files\n", &section);
    }

    /// Appends to the rules of [`Self::set_rules`].
    pub(crate) fn add_rules(&mut self, instance: &str, sections: &str) {
        let (before, rest) = self.rules.split_once('\u{0}').unwrap_or(("", ""));
        self.rules = format!("{before}{instance}\u{0}{rest}{sections}");
    }

    /// Makes the task incremental from this binlog position, and clears its rules.
    pub(crate) fn replicate_from(&mut self, file: &str, pos: &str) -> Result<()> {
        self.mode = "incremental";
        self.set_rules("", "");
        self.start_at(&format!("({file}, {pos})"))
    }

    pub(crate) fn start_worker(&mut self) -> Result<()> {
        self.worker = Some(self.spawn_worker("w1", &self.address, &self.log_path())?);
        Ok(())
    }

    /// Starts a second worker process, `w2`, and returns its address.
    pub(crate) fn start_second(&mut self) -> Result<String> {
        let address = format!("127.0.0.1:{}", free_port());
        self.second_worker =
            Some(self.spawn_worker("w2", &address, &self.scratch.path().join("second.log"))?);
        Ok(address)
    }

    /// Kills the second worker process, if there is one.
    pub(crate) fn kill_second(&mut self) -> Result<()> {
        self.second_worker.take().map_or(Ok(()), |mut second| second.kill9())
    }

    fn spawn_worker(&self, name: &str, address: &str, log: &Path) -> Result<ChildProcess> {
        let mut program = Program::new(&self.program);
        if self.enable_failpoints {
            program = program.env("RAFT_DM_HOLD_DIR", self.scratch.path().join("holds"));
        }
        if self.has_fast_passes {
            program = program.env(dm_tests::BACKGROUND_REST, "50");
        }
        program
            .args(["--name", name, "--worker-addr", address, "--join", "127.0.0.1:1"])
            .args(self.arguments)
            .env("RAFT_DM_BROKEN", self.broken)
            .arg("--data-dir")
            .arg(self.scratch.path().join(format!("data-{name}")))
            .arg("--log-file")
            .arg(log)
            .output_to(self.scratch.path().join("output.log"))
            .start()
    }

    pub(crate) async fn metrics(&self) -> Result<String> {
        let mut stream = tokio::net::TcpStream::connect(&self.address).await?;
        stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: it\r\nConnection: close\r\n\r\n").await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        Ok(text)
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.scratch.path().join("worker.log")
    }

    pub(crate) fn worker(&mut self) -> &mut ChildProcess {
        self.worker.as_mut().expect("a worker is running")
    }

    /// Opens a session with the worker as the leader of `term`.
    pub(crate) async fn leader(&self, term: u64) -> Result<Leader> {
        Leader::open(&self.address, "w1", CLUSTER, term).await
    }

    pub(crate) fn source_config(&self) -> String {
        // `RAFT_DM_RELAY` runs all tests with a relay log.
        let relay = if std::env::var("RAFT_DM_RELAY").is_ok() && !self.source_lines.contains("enable-relay") {
            "enable-relay: true\n"
        } else {
            ""
        };
        format!(
            "source-id: s1\n{relay}from:\n  host: 127.0.0.1\n  port: {}\n  user: {}\n  password: {}\n{}{}",
            self.source_port.unwrap_or_else(|| self.source.port()),
            self.source_user,
            self.source.password(),
            self.compress_line(),
            self.source_lines,
        )
    }

    /// Earlier releases, which some tests run, do not know the key.
    fn compress_line(&self) -> &'static str {
        if self.compress { "  compress: true\n" } else { "" }
    }

    pub(crate) fn task_config(&self) -> String {
        let (instance, sections) = self.rules.split_once('\u{0}').unwrap_or(("", ""));
        format!(
            "name: {TASK}\ntask-mode: {}\ntarget-database:\n  host: 127.0.0.1\n  port: {}\n  user: {}\n  \
             password: {}\n{}{}mysql-instances:\n  - source-id: s1\n{}{instance}{sections}",
            self.mode,
            self.target_port
                .or(self.stand_in.as_ref().map(StandIn::port))
                .unwrap_or_else(|| self.target.port()),
            self.target_user,
            self.target.password(),
            self.compress_line(),
            self.target_lines,
            self.start,
        )
    }

    /// Returns the assignment that binds the source to the worker and runs the task.
    pub(crate) fn bound_sources(&self, epoch: u64, meta: MetaStage) -> Vec<BoundSource> {
        vec![BoundSource {
            source_id: "s1".to_owned(),
            epoch,
            config: self.source_config(),
            subtasks: vec![Subtask {
                task: TASK.to_owned(),
                config: self.task_config(),
                task_revision: 1,
                desired: Stage::Running.into(),
                meta: meta.into(),
                adopt_meta: false,
                resume_serial: 0,
                ..Subtask::default()
            }],
            ..BoundSource::default()
        }]
    }

    /// Opens a leader session, assigns the task, and waits until its sync unit runs.
    pub(crate) async fn start_sync(&self, term: u64, epoch: u64, meta: MetaStage) -> Result<Leader> {
        let leader = self.leader(term).await?;
        leader.assign(self.bound_sources(epoch, meta)).await?;
        leader
            .wait_for_subtask("the sync unit runs", Duration::from_secs(60), |s| {
                assert!(s.errors.is_empty(), "{:?}", s.errors);
                s.unit == "Sync" && s.stage() == Stage::Running
            })
            .await?;
        Ok(leader)
    }

    /// Compares the tables and rows of `schemas` on the source and on the target.
    pub(crate) async fn compare(&self, schemas: &[&str]) -> Result<Diff> {
        compare_databases(&self.source, &self.target, schemas).await
    }

    /// Pauses the task and waits until the worker reports it as paused.
    pub(crate) async fn pause(&self, leader: &Leader) -> Result<()> {
        leader.update_subtask(|s| s.set_desired(Stage::Paused)).await?;
        leader.wait_for_stage(Stage::Paused).await.map(drop)
    }

    pub(crate) async fn resume(&self, leader: &Leader) -> Result<()> {
        leader
            .update_subtask(|s| {
                s.set_desired(Stage::Running);
                s.resume_serial += 1;
            })
            .await
    }

    /// Waits until the target has all current changes of the source, by writing a marker row. An ALTER
    /// DATABASE precedes the marker because it waits for the rows of all other tables, which could otherwise
    /// arrive later.
    pub(crate) async fn wait_caught_up(&self) -> Result<()> {
        self.source
            .run(&[
                "CREATE DATABASE IF NOT EXISTS marker",
                "CREATE TABLE IF NOT EXISTS marker.m (id BIGINT PRIMARY KEY AUTO_INCREMENT)",
                "ALTER DATABASE marker COLLATE utf8mb4_bin",
                "INSERT INTO marker.m VALUES ()",
            ])
            .await?;
        let mut conn = self.source.conn().await?;
        let newest: i64 = conn.query_first("SELECT MAX(id) FROM marker.m").await?.context("no marker")?;
        conn.disconnect().await?;
        wait_until(CATCH_UP_TIMEOUT, "the marker row on the target", || async {
            let mut conn = self.target.conn().await?;
            // The stream may not have created the table yet.
            let seen: Option<Option<i64>> =
                conn.query_first("SELECT MAX(id) FROM marker.m").await.unwrap_or(None);
            // The marker is also replicated while other tables are still being loaded.
            let loading = "SELECT 1 FROM dm_meta.t1_load WHERE chunk = -1 AND state <> 'finished'";
            let is_loading = none_if_missing(conn.query_first::<u8, _>(loading).await)?.flatten().is_some();
            conn.disconnect().await?;
            Ok(seen.flatten() >= Some(newest) && !is_loading)
        })
        .await
        .with_context(|| std::fs::read_to_string(self.log_path()).unwrap_or_default())
    }
}

/// Asserts that a query on the source and a query on the target return the same rows, in any order, and at least one.
pub(crate) async fn assert_same_rows(
    fixture: &WorkerFixture,
    source_query: &str,
    target_query: &str,
) -> Result<()> {
    let source_rows = fixture.source.rows(source_query).await?;
    let target_rows = fixture.target.rows(target_query).await?;

    assert_eq!(source_rows.len(), target_rows.len(), "{source_query}: number of rows");
    ensure!(!source_rows.is_empty(), "{source_query}: neither server returns a row; see `assert_no_rows`");
    for (source_row, target_row) in source_rows.iter().zip(&target_rows) {
        assert_eq!(source_row, target_row, "{source_query}");
    }
    Ok(())
}

/// Asserts that a query on the source and a query on the target both return no row.
pub(crate) async fn assert_no_rows(
    fixture: &WorkerFixture,
    source_query: &str,
    target_query: &str,
) -> Result<()> {
    for (side, server, query) in
        [("source", &fixture.source, source_query), ("target", &fixture.target, target_query)]
    {
        let rows = server.rows(query).await?;
        ensure!(rows.is_empty(), "{query}: the {side} returns {rows:?}");
    }
    Ok(())
}

/// Runs the pre-check of the fixture's task.
pub(crate) async fn run_pre_check(fixture: &WorkerFixture) -> Result<CheckResponse> {
    let request = CheckRequest {
        source_id: "s1".to_owned(),
        source_config: fixture.source_config(),
        task_config: fixture.task_config(),
        ..CheckRequest::default()
    };
    request_pre_check(&fixture.address, request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_empty_results_are_the_same_only_if_the_test_expects_none() -> Result<()> {
    const NO_ROW: &str = "SELECT 1 FROM DUAL WHERE FALSE";
    const ONE_ROW: &str = "SELECT 1";
    let fixture = WorkerFixture::start(Flavor::MariaDb, Flavor::MariaDb, true).await?;

    assert!(assert_same_rows(&fixture, NO_ROW, NO_ROW).await.is_err());
    assert!(assert_no_rows(&fixture, NO_ROW, ONE_ROW).await.is_err());
    assert_same_rows(&fixture, ONE_ROW, ONE_ROW).await?;
    assert_no_rows(&fixture, NO_ROW, NO_ROW).await
}
