//! Runs the script of one case: a migration between two running servers.
//!
//! A script has one step per line. A line that starts with none of these words is SQL for the source, with `;;`
//! between statements.
//!
//! | line | effect |
//! |---|---|
//! | `source-global NAME=VALUE`, `target-global ...` | sets a global variable until the case ends |
//! | `source-grant PRIVILEGES ON OBJECT`, `target-grant ...` | the task uses an account with only these grants |
//! | `source-file LINE`, `task-file LINE`, `syncer LINE` | adds a line to that configuration |
//! | `route` | the task writes `d1` to `r1` |
//! | `heal` | the task has `auto-repair`, and its accounts get the privileges that the pre-check says it needs |
//! | `verify` | the task verifies itself in the background all the time, and must report nothing if it ends equal |
//! | `start` | runs the pre-check and the load, and compares |
//! | `start-slowly`, `round` | starts a load that copies two rows per round; waits for more rows |
//! | `copying TABLE` | waits until that load has written the first rows of a table of `d1` |
//! | `pause` | pauses the task, so that the following statements become a backlog |
//! | `compare` | resumes the task if necessary, waits until it has caught up, and compares |
//! | `on-target SQL` | changes the target behind the task's back |
//! | `hold SQL`, `release` | runs DDL on the source, and holds the worker just before it sends that statement |
//! | `kill` | kills the worker, and runs the task on a new one |
//! | `filter EVENT` | the task ignores these events of `d2.kept` |
//! | `keeps QUERY` | the query has a row on the target at every later comparison, and `d2.kept` may differ |
//! | `reload TABLE` | copies a table of `d1` again, as `dmctl reload` does |
//! | `transform RULE` | adds a rule that `transform/rules.rs` describes. The task may then stop only as predicted |
//! | `may-stop` | a task with rules may also stop for any other reason |
//! | `renames SQL` | runs a statement that renames something. If a rule names that, the task must stop before it |
//! | `-- rejected` | in the script of a test, expects that the source rejects a statement |
mod interruptions;
mod settings;

use std::time::Duration;

use anyhow::{Context, Result};
use dm_proto::worker::{CheckRequest, LoadLimit, MetaStage, ProcessError, Stage};
use dm_tests::{Progress, poll, wait_until, within};
use mysql_async::{Conn, prelude::Queryable};

pub(super) use self::settings::add_line;
use super::{
    background::find_false_alarms,
    healing,
    oracle::Oracle,
    outcome::{Outcome, stop_outcome},
    servers::Servers,
    snapshot::{Observer, Snapshot},
    transform::{Expectation, SCRATCH_DATABASE},
};
use crate::harness::{fixture::TASK, leader::request_pre_check};

const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const DDL_FAILPOINT: &str = "before_ddl";
const CASE_USER: &str = "dm_case";

impl Servers {
    /// Runs a complete script, which ends with an implicit `compare`.
    pub(super) async fn replay(&mut self, script: &str) -> Result<Outcome> {
        let mut case = Case::new(self);
        case.run_steps(script).await?;
        // A case whose statement the source has rejected would end equal without testing anything.
        let rejections = case.script.iter().filter(|line| line.starts_with("-- rejected:")).count();
        anyhow::ensure!(
            rejections == script.matches("-- rejected").count(),
            "unexpected number of rejected statements:\n{}",
            case.script.join("\n")
        );
        case.finish().await
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Source,
    Target,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    NotStarted,
    Loading,
    Running,
    Paused,
}

/// One migration. Steps after its outcome is known do nothing.
pub(super) struct Case<'a> {
    servers: &'a mut Servers,
    /// The steps so far, with the source's errors as comments.
    pub script: Vec<String>,
    /// How many SQL steps the source has accepted completely.
    pub accepted: usize,
    outcome: Option<Outcome>,
    phase: Phase,
    /// Opened at the first statement, so that it inherits the case's global variables.
    session: Option<Conn>,
    changed_globals: Vec<(Side, String)>,
    own_accounts: Vec<Side>,
    source_lines: String,
    task_lines: String,
    syncer_lines: String,
    routed: bool,
    ignored_event: Option<String>,
    /// The queries for what another client owns on the target, or a filter has kept there.
    kept: Vec<String>,
    heals: bool,
    /// The length of the worker's log at the `verify` step.
    verifies_from: Option<u64>,
    advised_grants: Vec<(Side, String)>,
    expectation: Expectation,
    /// A load has begun or resumed since the last comparison, so tables may be incomplete.
    is_copying: bool,
    source: Snapshot,
    /// The target's expected contents for each state of the source since the last comparison. The last one is the present.
    states: Vec<Snapshot>,
    marker: u64,
}

impl<'a> Case<'a> {
    pub(super) fn new(servers: &'a mut Servers) -> Self {
        servers.epoch += 1;
        Self {
            servers,
            script: Vec::new(),
            accepted: 0,
            outcome: None,
            phase: Phase::NotStarted,
            session: None,
            changed_globals: Vec::new(),
            own_accounts: Vec::new(),
            source_lines: String::new(),
            task_lines: String::new(),
            syncer_lines: String::new(),
            routed: false,
            ignored_event: None,
            kept: Vec::new(),
            heals: false,
            verifies_from: None,
            advised_grants: Vec::new(),
            expectation: Expectation::default(),
            is_copying: false,
            source: Snapshot::default(),
            states: vec![Snapshot::default()],
            marker: 0,
        }
    }

    /// Returns the current state of the source.
    pub(super) fn source(&self) -> &Snapshot {
        &self.source
    }

    fn expected(&self) -> &Snapshot {
        &self.states[self.states.len() - 1]
    }

    pub(super) async fn run_steps(&mut self, script: &str) -> Result<()> {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--")) {
            self.run_step(line).await?;
        }
        Ok(())
    }

    pub(super) async fn run_step(&mut self, line: &str) -> Result<()> {
        if self.outcome.is_some() {
            return Ok(());
        }
        self.script.push(line.to_owned());
        let (word, argument) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "source-global" => self.set_global(Side::Source, argument).await?,
            "target-global" => self.set_global(Side::Target, argument).await?,
            "source-grant" => self.grant(Side::Source, argument).await?,
            "target-grant" => self.grant(Side::Target, argument).await?,
            "source-file" => add_line(&mut self.source_lines, "", argument),
            "task-file" => add_line(&mut self.task_lines, "", argument),
            "syncer" => add_line(&mut self.syncer_lines, "    ", argument),
            "route" => self.routed = true,
            "filter" => self.ignored_event = Some(argument.to_owned()),
            "keeps" => self.kept.push(argument.to_owned()),
            "heal" => self.heals = true,
            "verify" => self.verifies_from = Some(std::fs::metadata(self.servers.fixture.log_path())?.len()),
            "start" | "start-slowly" => Box::pin(self.start(word != "start")).await?,
            "copying" => self.wait_for_first_rows(argument).await?,
            "round" => self.wait_for_round().await?,
            "pause" => {
                self.servers.fixture.pause(&self.servers.leader).await?;
                self.phase = Phase::Paused;
            }
            "compare" if self.phase == Phase::Loading => Box::pin(self.finish_load()).await?,
            "compare" => Box::pin(self.compare()).await?,
            "on-target" => self.servers.target.run(argument).await?,
            "hold" => {
                self.servers.fixture.hold_task(DDL_FAILPOINT)?;
                Box::pin(self.execute(argument)).await?;
                self.servers.fixture.wait_until_held(DDL_FAILPOINT).await?;
            }
            "release" => self.servers.fixture.release(DDL_FAILPOINT)?,
            "kill" => Box::pin(self.replace_worker()).await?,
            "reload" => Box::pin(self.reload(argument)).await?,
            "transform" => self.expectation.add_rule(argument, self.servers)?,
            "may-stop" => self.expectation.accept_any_stop(),
            "renames" => Box::pin(self.rename(argument)).await?,
            _ => Box::pin(self.execute(line)).await?,
        }
        Ok(())
    }

    async fn rename(&mut self, statement: &str) -> Result<()> {
        let before = self.source.clone();
        let earlier_states = self.states.len();
        self.execute(statement).await?;

        if self.expectation.note_renaming(statement, &before, &self.source) {
            self.states.truncate(earlier_states);
        }
        Ok(())
    }

    /// Compares a last time, and restores the servers for the next case.
    pub(super) async fn finish(&mut self) -> Result<Outcome> {
        if self.script.last().is_none_or(|line| line != "compare") {
            self.run_step("compare").await?;
        }
        if let (None, Some(offset)) = (&self.outcome, self.verifies_from) {
            let alarms = find_false_alarms(self.servers, offset).await?;
            self.outcome = (!alarms.is_empty()).then_some(Outcome::Different(alarms));
        }
        let outcome = self.outcome.take().unwrap_or(Outcome::Equal);
        let outcome = self.expectation.judge(self.servers, outcome, self.heals).await?;

        self.servers.leader.assign(Vec::new()).await?;
        let mut reports = self.servers.leader.reports.clone();
        let ended = reports.wait_for(|report| {
            report.sources.iter().flat_map(|s| &s.subtasks).all(|t| t.stage() == Stage::Stopped)
        });
        within(STEP_TIMEOUT, "the end of the task", ended).await?;
        if let Some(session) = self.session.take() {
            session.disconnect().await?;
        }
        for (side, grant) in std::mem::take(&mut self.advised_grants) {
            self.observer(side).run(&grant.replace("GRANT ", "REVOKE ").replace(" TO ", " FROM ")).await?;
        }
        for (side, name) in self.changed_globals.clone() {
            self.observer(side).run(&format!("SET GLOBAL {name} = @previous_{name}")).await?;
        }
        for side in [Side::Source, Side::Target] {
            let databases = ["d1", "d2", "r1", "marker", "dm_meta", SCRATCH_DATABASE];
            let drops = databases.map(|name| format!("DROP DATABASE IF EXISTS {name}"));
            self.observer(side)
                .run(&format!("{}; DROP USER IF EXISTS {CASE_USER}", drops.join("; ")))
                .await?;
            self.observer(side).clear_cache();
        }
        Ok(outcome)
    }

    fn observer(&mut self, side: Side) -> &mut Observer {
        match side {
            Side::Source => &mut self.servers.source,
            Side::Target => &mut self.servers.target,
        }
    }

    /// Runs a line of SQL on the source. A rejected statement stays in the script, since it may have had an
    /// effect.
    async fn execute(&mut self, line: &str) -> Result<()> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => {
                let mut session = self.servers.fixture.source.conn().await?;
                session.query_drop("SET NAMES utf8mb4").await?;
                session
            }
        };
        let mut accepted = true;
        let mut after_ddl = false;
        for sql in line.split(";;").map(str::trim).filter(|sql| !sql.is_empty()).chain(["COMMIT"]) {
            // The task may stop between two statements of one line.
            if after_ddl && sql != "COMMIT" {
                self.record_state().await?;
            }
            after_ddl = ["CREATE", "ALTER", "DROP"].iter().any(|word| sql.starts_with(word));
            match tokio::time::timeout(STEP_TIMEOUT, session.query_drop(sql)).await.context("no response")? {
                Ok(()) => {}
                Err(mysql_async::Error::Server(error)) => {
                    accepted = false;
                    self.script.push(format!("-- rejected: {}", error.to_string().replace('\n', " ")));
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.session = Some(session);
        self.accepted += usize::from(accepted);
        self.record_state().await
    }

    async fn record_state(&mut self) -> Result<()> {
        self.source = self.servers.source.snapshot("d1").await?;
        let (expected, comments) =
            self.expectation.derive_state(&mut self.servers.source, &self.source).await?;
        self.states.push(expected);
        self.script.extend(comments);
        Ok(())
    }

    async fn start(&mut self, slowly: bool) -> Result<()> {
        let marker = "CREATE DATABASE marker; CREATE TABLE marker.m (n BIGINT PRIMARY KEY)";
        self.servers.source.run(marker).await?;
        let switches = if slowly { "tiny_rounds" } else { "" };
        if std::mem::replace(&mut self.servers.fixture.broken, switches) != switches {
            self.servers.restart_worker().await?;
        }
        let rule_lines = self.expectation.task_lines();
        if !rule_lines.is_empty() {
            for line in &rule_lines {
                add_line(&mut self.task_lines, "", line);
            }
            self.record_state().await?;
            self.expectation.forget_earlier_states();
        }
        self.configure();
        let mut sources = self.servers.fixture.bound_sources(self.servers.epoch, MetaStage::MetaNone);
        sources[0].config.push_str(&self.source_lines);
        let request = CheckRequest {
            source_id: sources[0].source_id.clone(),
            source_config: sources[0].config.clone(),
            task_config: self.servers.fixture.task_config(),
            ..CheckRequest::default()
        };
        for item in request_pre_check(&self.servers.fixture.address, request).await?.items {
            if item.state == "failure" {
                let message = format!("{}: {}", item.name, item.message);
                self.outcome =
                    Some(Outcome::Refused(ProcessError { message, ..item.error.unwrap_or_default() }));
                return Ok(());
            } else if item.state == "warning" {
                self.script.push(format!("-- warning {}: {}", item.name, item.message.replace('\n', " ")));
                let follows_advice = self.heals && item.name.ends_with("_privilege");
                for grant in if follows_advice { item.grants } else { Vec::new() } {
                    let side = if grant.on_target { Side::Target } else { Side::Source };
                    self.observer(side).run(&grant.statement).await?;
                    self.advised_grants.push((side, grant.statement));
                }
            }
        }
        sources[0].subtasks[0].load_limit =
            slowly.then_some(LoadLimit { rows_per_second: 5, bytes_per_second: 0 });
        self.servers.leader.assign(sources).await?;
        self.phase = Phase::Running;
        self.states.drain(..self.states.len() - 1);
        if slowly {
            self.phase = Phase::Loading;
            return Ok(());
        }
        self.finish_load().await
    }

    /// Waits until a slow load has copied more rows, or has ended.
    async fn wait_for_round(&mut self) -> Result<()> {
        let servers = &*self.servers;
        let rows = || servers.report().and_then(|report| report.load).map_or(0, |load| load.rows_done);
        let before = rows();
        wait_until(STEP_TIMEOUT, "a round", async || Ok(rows() != before || servers.has_load_ended())).await
    }

    /// Asks the target itself, because a small table can be complete before the next report.
    async fn wait_for_first_rows(&mut self, table: &str) -> Result<()> {
        let query = format!("SELECT 'yes' FROM {}.{table} LIMIT 1", if self.routed { "r1" } else { "d1" });
        let servers = &mut *self.servers;
        poll(STEP_TIMEOUT, &query, async || {
            // The query fails until the load has created the table.
            let has_rows = servers.target.column(&query).await.is_ok_and(|rows| !rows.is_empty());
            Ok(if has_rows || servers.has_load_ended() { Progress::Done(()) } else { Progress::Pending })
        })
        .await
    }

    async fn finish_load(&mut self) -> Result<()> {
        let has_changed = std::mem::replace(&mut self.phase, Phase::Running) == Phase::Loading;
        if has_changed {
            self.servers.leader.update_subtask(|s| s.load_limit = None).await?;
        }
        let servers = &*self.servers;
        let loaded = async {
            let mut reports = servers.leader.reports.clone();
            while servers.report().is_none_or(|report| report.unit != "Sync") {
                if let Some(error) = servers.stop_error() {
                    return Ok(Some(error));
                }
                reports
                    .changed()
                    .await
                    .with_context(|| format!("session ended: {:?}", servers.leader.end_reason()))?;
            }
            anyhow::Ok(None)
        };
        let Some(error) = within(STEP_TIMEOUT, "the load", loaded).await? else {
            return self.compare().await;
        };
        let target = self.target_snapshot().await?;
        // A stream that has stopped during the load leaves parts of an earlier state.
        let mut damage = if has_changed { Vec::new() } else { Oracle::load_damage(self.expected(), &target) };
        damage.retain(|found| !self.is_shared(found) && !self.expectation.lacks_result(found));
        self.outcome = Some(stop_outcome(error, damage));
        self.check_kept().await
    }

    async fn compare(&mut self) -> Result<()> {
        anyhow::ensure!(self.phase != Phase::NotStarted, "the script has no `start`");
        // A statement on a database waits for all earlier changes, so the marker row arrives last.
        self.marker += 1;
        let marker = format!(
            "SET sql_log_bin = 1; ALTER DATABASE marker COLLATE utf8mb4_bin; INSERT INTO marker.m VALUES ({}); \
             SET sql_log_bin = 0",
            self.marker
        );
        self.servers.source.run(&marker).await?;
        if self.phase == Phase::Paused {
            self.servers.fixture.resume(&self.servers.leader).await?;
            self.phase = Phase::Running;
        }
        let mut arrived = format!("SELECT 'yes' FROM marker.m WHERE n = {}", self.marker);
        let was_copying = std::mem::take(&mut self.is_copying);
        if was_copying {
            // The marker is also replicated while other tables are being loaded.
            let unfinished =
                format!("SELECT 1 FROM dm_meta.{TASK}_load WHERE chunk = -1 AND state <> 'finished'");
            arrived.push_str(&format!(" AND NOT EXISTS ({unfinished})"));
            let servers = &*self.servers;
            wait_until(STEP_TIMEOUT, "the load", async || Ok(servers.has_load_ended())).await?;
        }
        let servers = &mut *self.servers;
        let caught_up = poll(STEP_TIMEOUT, "the marker row on the target", async || {
            if !servers.target.column(&arrived).await?.is_empty() {
                return Ok(Progress::Done(None));
            }
            Ok(servers.stop_error().map_or(Progress::Pending, |error| Progress::Done(Some(error))))
        })
        .await;
        let mut error = caught_up.with_context(|| format!("last report: {:?}", self.servers.report()))?;
        let mut unverified = Vec::new();
        if self.heals {
            let report = healing::wait_for_result(&self.servers.leader).await;
            self.script.extend(healing::read_remedies(&self.servers.fixture, &mut self.servers.log_offset)?);
            let report = report?;
            unverified = healing::unverified_tables(&report);
            error = healing::needs_operator(report);
        }
        let target = self.target_snapshot().await?;
        if let Some(error) = error {
            // A table that the status names does not differ silently.
            let mut damage = self.servers.oracle.damage(&self.states, &target);
            damage.retain(|found| !unverified.iter().any(|table| found.starts_with(&format!("{table}: "))));
            damage.retain(|found| !self.is_shared(found) && !self.expectation.lacks_result(found));
            // A load that has stopped leaves tables with parts of several states.
            self.outcome = Some(stop_outcome(error, if was_copying { Vec::new() } else { damage }));
        } else {
            self.expectation.forget_earlier_states();
            let mut differences = self.expectation.missed_stops();
            differences.extend(self.servers.oracle.differences(self.expected(), &target));
            differences.retain(|found| !self.is_shared(found));
            self.outcome = (!differences.is_empty()).then_some(Outcome::Different(differences));
        }
        self.states.drain(..self.states.len() - 1);
        self.check_kept().await
    }

    /// Returns whether a difference is in the table that deliberately differs.
    fn is_shared(&self, difference: &str) -> bool {
        !self.kept.is_empty() && difference.starts_with("d2.kept: ")
    }

    async fn check_kept(&mut self) -> Result<()> {
        for query in &self.kept {
            if self.servers.target.column(query).await?.is_empty() {
                self.outcome = Some(Outcome::Different(vec![format!("the target has lost: {query}")]));
            }
        }
        Ok(())
    }

    async fn target_snapshot(&mut self) -> Result<Snapshot> {
        self.servers.target.snapshot(if self.routed { "r1" } else { "d1" }).await
    }
}
