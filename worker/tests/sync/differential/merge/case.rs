//! Runs the script of one merge. The shards `d1.t_1`, `d1.t_2` and so on are routed to `d2.t`. The first source's other
//! tables in `d1` are copied as they are.
//!
//! | line | effect |
//! |---|---|
//! | `shards 0 0 1` | the source of each shard |
//! | `task-file LINE`, `syncer LINE`, `session LINE` | adds a line to that part of the task file |
//! | `filter KEYS`, `expression-filter KEY` | adds a filter for the shards, or for the first shard |
//! | `incremental`, `replication-account` | the task has no load; its source accounts have no SELECT |
//! | `start` | starts the task, and compares |
//! | `on N SQL`, `on all SQL` | runs statements, separated by `;;`. `{t}` is the shard's name, and `{n}` its number |
//! | `on-target SQL` | changes the target behind the task's back |
//! | `settle` | waits until each source has caught up, or has named why it cannot |
//! | `compare` | waits likewise, follows the advice for each conflict, and compares. A column that a finding names may differ until the advised repair |
//! | `resolve` | follows the advice for each conflict, and leaves its repair to the next `compare` |
//! | `kill` | kills and restarts the worker |
//! | `dmctl ARGUMENTS => TEXT` | runs a command whose output must contain the text. `{file}` is the task file |
//! | `status TEXT` | waits until the status contains the text |
//! | `follow VERB` | runs the first `dmctl VERB` command in the status |
//! | `follow-sql` | runs the statement that the first error advises on the target |
//! | `target-has QUERY` | waits until the query has a row on the target |
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use dm_proto::worker::ProcessError;
use dm_tests::wait_until;
use mysql_async::{Conn, prelude::Queryable};

use super::{
    advice::{Advice, find_command, quoted_statement, run_command},
    cluster::{FINAL_WAIT, MergeCluster, Subtask, TASK, TIMEOUT},
    oracle::{column_differences, definition_differences, have_same_definition, row_differences},
};
use crate::differential::{
    outcome::Outcome,
    script::add_line,
    snapshot::{Snapshot, Table},
};

const CREATE_DATABASES: &str = "CREATE DATABASE d1 CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci; \
    CREATE DATABASE d2 CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci";
/// A case that needs more advice than this goes in circles.
const MAX_ADVICE_STEPS: usize = 40;

#[derive(Default)]
struct Settings {
    task_lines: String,
    syncer_lines: String,
    session_lines: String,
    filter: Option<String>,
    expression_filter: Option<String>,
    is_incremental: bool,
    lacks_select: bool,
}

/// One merge. Steps after its outcome is known do nothing.
pub(super) struct MergeCase<'a> {
    pub cluster: &'a mut MergeCluster,
    /// The steps so far, with what happened as comments.
    pub script: Vec<String>,
    /// The source of each shard.
    pub shards: Vec<usize>,
    pub outcome: Option<Outcome>,
    sessions: Vec<Conn>,
    settings: Settings,
    /// Whether advice was followed. The target may then have wider types, other defaults and fewer keys than the shards.
    is_advised: bool,
    /// The advised repair, until it has run.
    pending_repair: Option<String>,
}

impl<'a> MergeCase<'a> {
    pub(super) async fn new(cluster: &'a mut MergeCluster) -> Result<Self> {
        let mut sessions = Vec::new();
        for server in cluster.fixture.sources() {
            let mut session = server.conn().await?;
            // In strict mode, the rows of each shard would decide whether it accepts a statement.
            session.query_drop("SET NAMES utf8mb4, sql_mode = ''").await?;
            sessions.push(session);
        }
        for server in cluster.sources.iter_mut().chain([&mut cluster.target]) {
            server.run(CREATE_DATABASES).await?;
        }
        Ok(Self {
            cluster,
            script: Vec::new(),
            shards: Vec::new(),
            outcome: None,
            sessions,
            settings: Settings::default(),
            is_advised: false,
            pending_repair: None,
        })
    }

    pub(super) fn is_incremental(&self) -> bool {
        self.settings.is_incremental
    }

    pub(super) fn is_in_safe_mode(&self) -> bool {
        self.settings.syncer_lines.contains("safe-mode: true")
    }

    pub(super) async fn run_steps(&mut self, script: &str) -> Result<()> {
        for line in script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("--")) {
            if self.outcome.is_none() {
                self.script.push(line.to_owned());
                Box::pin(self.run_step(line)).await?;
            }
        }
        Ok(())
    }

    async fn run_step(&mut self, line: &str) -> Result<()> {
        let (word, argument) = line.split_once(' ').unwrap_or((line, ""));
        let settings = &mut self.settings;
        match word {
            "shards" => self.shards = argument.split(' ').map(str::parse).collect::<Result<_, _>>()?,
            "task-file" => add_line(&mut settings.task_lines, "", argument),
            "syncer" => add_line(&mut settings.syncer_lines, "    ", argument),
            "session" => add_line(&mut settings.session_lines, "    ", argument),
            "filter" => settings.filter = Some(argument.to_owned()),
            "expression-filter" => settings.expression_filter = Some(argument.to_owned()),
            "incremental" => settings.is_incremental = true,
            "replication-account" => settings.lacks_select = true,
            "start" => self.start().await?,
            "on" => self.execute(argument).await?,
            "on-target" => self.cluster.target.run(argument).await?,
            "settle" => drop(self.cluster.settle(Duration::ZERO).await?),
            "resolve" => self.resolve_conflicts().await?,
            "compare" => self.compare().await?,
            "kill" => {
                self.cluster.fixture.cluster.kill9("w1")?;
                self.cluster.fixture.cluster.restart("w1")?;
            }
            "dmctl" => {
                let (command, expected) = argument.split_once(" => ").context("no expected output")?;
                let file = self.cluster.fixture.cluster.dir().join("task.yaml");
                let output = self.cluster.dmctl(&command.replace("{file}", &file.to_string_lossy())).await?;
                ensure!(output.contains(expected), "{output}");
            }
            "status" => {
                let has_text = async || {
                    let status = self.status().await?;
                    ensure!(status.contains(argument), "{status}");
                    Ok(true)
                };
                wait_until(TIMEOUT, line, has_text).await?;
            }
            "follow" => run_command(self.cluster, &self.status().await?, argument).await?,
            "follow-sql" => {
                let subtasks = self.cluster.subtasks().await?;
                let error = subtasks.iter().find_map(Subtask::error).context("no error")?;
                let sql = error["Workaround"].as_str().and_then(quoted_statement);
                self.cluster.target.run(&sql.with_context(|| error.to_string())?).await?;
                self.is_advised = true;
            }
            "target-has" => {
                let target = &self.cluster.fixture.target;
                let has_row = async || Ok(!target.rows(argument).await?.is_empty());
                wait_until(TIMEOUT, line, has_row).await?;
            }
            _ => bail!("unknown step: {line}"),
        }
        Ok(())
    }

    /// Returns the status of all subtasks, each of which may name only one location.
    async fn status(&self) -> Result<String> {
        let texts =
            Vec::from_iter(self.cluster.subtasks().await?.iter().map(|subtask| subtask.0.to_string()));
        ensure!(texts.iter().all(|text| text.matches("startLocation").count() <= 1), "{texts:?}");
        Ok(texts.concat())
    }

    async fn execute(&mut self, argument: &str) -> Result<()> {
        let (which, statements) = argument.split_once(' ').context("no statement")?;
        let numbers =
            if which == "all" { Vec::from_iter(1..=self.shards.len()) } else { vec![which.parse()?] };
        for number in numbers {
            for sql in statements.split(";;") {
                let sql = sql.replace("{t}", "d1.t_{n}").replace("{n}", &number.to_string());
                if let Some(error) = self.try_on_source(self.shards[number - 1], &sql).await? {
                    self.script.push(format!("-- rejected: {}", error.replace('\n', " ")));
                }
            }
        }
        Ok(())
    }

    /// Runs a statement, and returns the server's error, if any.
    pub(super) async fn try_on_source(&mut self, source: usize, sql: &str) -> Result<Option<String>> {
        match tokio::time::timeout(TIMEOUT, self.sessions[source].query_drop(sql))
            .await
            .context("no response")?
        {
            Ok(()) => Ok(None),
            Err(mysql_async::Error::Server(error)) => Ok(Some(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    fn task_file(&self) -> String {
        let Settings { task_lines, syncer_lines, session_lines, .. } = &self.settings;
        let mut task = self.cluster.fixture.task_file(TASK, "", &["d1"]);
        let prefix = if self.settings.lacks_select { 'r' } else { 's' };
        task.sources =
            (0..2).filter(|source| self.shards.contains(source)).map(|n| format!("{prefix}{n}")).collect();
        if self.settings.is_incremental {
            task.mode = "incremental".to_owned();
        }
        let shards = "schema-pattern: d1, table-pattern: t_*";
        task.instance.extend(["route-rules: [case]", "syncer-config-name: case"].map(str::to_owned));
        task.extra.push(format!(
            "routes: {{case: {{{shards}, target-schema: d2, target-table: t}}}}\n\
             syncers:\n  case:\n    worker-count: 2\n{syncer_lines}{task_lines}"
        ));
        if let Some(keys) = &self.settings.filter {
            task.instance.push("filter-rules: [case]".to_owned());
            task.extra.push(format!("filters: {{case: {{{shards}, {keys}}}}}"));
        }
        if let Some(key) = &self.settings.expression_filter {
            task.instance.push("expression-filters: [case]".to_owned());
            task.extra.push(format!("expression-filter: {{case: {{schema: d1, table: t_1, {key}}}}}"));
        }
        task.yaml().replace("mysql-instances:", &format!("  session:\n{session_lines}mysql-instances:"))
    }

    async fn start(&mut self) -> Result<()> {
        let file = self.cluster.fixture.cluster.write("task.yaml", &self.task_file())?;
        let output = self.cluster.dmctl(&format!("start-task {}", file.display())).await?;
        if self.cluster.subtasks().await?.is_empty() {
            self.outcome =
                Some(Outcome::Refused(ProcessError { message: output, ..ProcessError::default() }));
            return Ok(());
        }
        self.compare().await
    }

    /// Returns the current state of a source's table.
    pub(super) async fn table(
        &mut self,
        source: usize,
        (database, name): (&str, &str),
    ) -> Result<Option<Table>> {
        Ok(self.cluster.sources[source]
            .snapshot("d1")
            .await?
            .tables
            .remove(&(database.to_owned(), name.to_owned())))
    }

    async fn compare(&mut self) -> Result<()> {
        self.resolve_conflicts().await?;
        if self.outcome.is_none()
            && let Some(command) = self.pending_repair.take()
        {
            self.repair(command).await?;
        }
        if self.outcome.is_some() {
            return Ok(());
        }

        let subtasks = self.cluster.subtasks().await?;
        let findings: String = subtasks.iter().map(Subtask::findings).collect();
        let (mut unnamed, named) = self.differences(&findings).await?;
        if unnamed.is_empty() && !named.is_empty() {
            self.script.push(format!("-- named: {}", named.join("; ").replace('\n', " ")));
            let output = self.cluster.dmctl(&format!("diff {TASK} --repair --yes")).await?;
            let findings: String = self.cluster.subtasks().await?.iter().map(Subtask::findings).collect();
            (unnamed, _) = self.differences("").await?;
            // A repair does not narrow a column, and it cannot make all rows equal while the definitions differ.
            let are_rows_equal = !unnamed.iter().any(|text| text.starts_with("rows:"));
            if !unnamed.is_empty() && (are_rows_equal || findings.contains("`d2`.`t`")) {
                let message = format!("named: {}; {output}", unnamed[0]);
                self.outcome = Some(Outcome::Stopped(ProcessError { message, ..ProcessError::default() }));
                return Ok(());
            }
        }
        if !unnamed.is_empty() {
            unnamed.push(format!("findings: {findings}"));
            self.outcome = Some(Outcome::Different(unnamed));
        }
        Ok(())
    }

    /// Follows the task's advice until it is synced. Sets the outcome if that does not succeed.
    async fn resolve_conflicts(&mut self) -> Result<()> {
        for _ in 0..MAX_ADVICE_STEPS {
            let subtasks = self.cluster.settle(FINAL_WAIT).await?;
            if subtasks.iter().all(Subtask::is_synced) {
                return Ok(());
            }

            let advice = Advice::find(&subtasks, self.pending_repair.is_some())?;
            // Only the shards can end a disagreement for which no type exists.
            let is_final =
                !matches!(advice, Some(Advice::Wait(_))) && !have_same_definition(&self.snapshots().await?.0);
            let advice = match advice {
                Some(advice) if !is_final => advice,
                _ => {
                    self.outcome = Some(Outcome::Stopped(describe_stop(&subtasks)?));
                    return Ok(());
                }
            };

            self.script.push(format!("-- advised: {}", advice.text()));
            self.is_advised = true;
            if self.pending_repair.is_none() {
                self.pending_repair = Some(find_command(advice.text(), "diff")?);
            }
            advice.follow(self.cluster).await?;
        }
        bail!("the advice has not ended the conflicts")
    }

    /// Runs the advised repair, which must leave no row different if the shards agree.
    async fn repair(&mut self, command: String) -> Result<()> {
        let output = self
            .cluster
            .fixture
            .cluster
            .dmctl(&shlex::split(&format!("{command} --yes")).context("no command")?)
            .await?;
        let report = output.json()?;
        let has_equal_rows =
            ["missing", "extra", "different", "notCompared"].iter().all(|count| report[count] == 0)
                && report["tables"].as_array().into_iter().flatten().all(|table| table["reason"] == "");
        if has_equal_rows {
            return Ok(());
        }

        let message = format!("after the advised repair: {report}");
        self.outcome = Some(if have_same_definition(&self.snapshots().await?.0) {
            Outcome::Different(vec![message])
        } else {
            Outcome::Stopped(ProcessError { message, ..ProcessError::default() })
        });
        Ok(())
    }

    /// Returns the shards, and the sources' other tables.
    async fn snapshots(&mut self) -> Result<(Vec<Table>, Snapshot)> {
        let mut shards = Vec::new();
        let mut plain = Snapshot::default();
        for source in &mut self.cluster.sources {
            for (name, table) in
                source.snapshot("d1").await?.tables.into_iter().filter(|(name, _)| name.0 == "d1")
            {
                if name.1.starts_with("t_") {
                    shards.push(table)
                } else {
                    plain.tables.extend([(name, table)])
                }
            }
        }
        Ok((shards, plain))
    }

    /// Returns the differences that `findings` do not name, and those that they name.
    async fn differences(&mut self, findings: &str) -> Result<(Vec<String>, Vec<String>)> {
        let (shards, plain) = self.snapshots().await?;
        let mut target = self.cluster.target.snapshot("d1").await?;
        target.databases.clear();
        let merged = target.tables.remove(&("d2".to_owned(), "t".to_owned()));
        let mut unnamed = self.cluster.oracle.differences(&plain, &target);
        let Some(merged) = merged else {
            unnamed.extend(shards.first().map(|_| "the merged table is missing".to_owned()));
            return Ok((unnamed, Vec::new()));
        };
        // A table that the user has prepared keeps its definition.
        let is_prepared = self.script.iter().any(|line| line.starts_with("on-target CREATE"));
        let differences_except = |findings| {
            let mut found = row_differences(&shards, &merged, findings);
            if self.is_advised {
                found.extend(column_differences(&shards, &merged, &self.script.concat()));
            } else if !is_prepared {
                found.extend(definition_differences(&self.cluster.oracle, &shards, &merged, findings));
            }
            found
        };
        unnamed.extend(differences_except(findings));
        Ok((unnamed, differences_except("")))
    }
}

/// Returns the first error, or else the first wait.
fn describe_stop(subtasks: &[Subtask]) -> Result<ProcessError> {
    if let Some(error) = subtasks.iter().find_map(Subtask::error) {
        let message = format!("{} {}", error["Message"], error["RawCause"]);
        let code = error["ErrCode"].as_i64().context("no code")?.try_into()?;
        return Ok(ProcessError { code, message, ..ProcessError::default() });
    }
    let wait = subtasks.iter().find_map(Subtask::wait).context("no wait")?;
    Ok(ProcessError { message: format!("waits: {wait}"), ..ProcessError::default() })
}
