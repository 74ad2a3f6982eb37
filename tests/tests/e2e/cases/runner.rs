//! Runs the cases of a file on one pair of servers, each with a new cluster and a new database `shop`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dm_tests::{
    BACKGROUND_REST, Cluster, ClusterOptions, Database, DmctlOutput, Migration, SourceFile, TaskFile,
    start_source_and_target, wait_until, wait_until_value, within,
};
use mysql_async::{Conn, prelude::Queryable as _};
use serde_json::Value as Json;

use super::{
    STEP_TIMEOUT,
    file::{Case, CaseFile, Step},
};
use crate::monitoring::commands::quoted_commands;

/// The name of the task, and of the database that it migrates.
const SHOP: &str = "shop";
const SOURCE_ID: &str = "s1";
const WORKER: &str = "w1";

/// Runs all cases, and returns a description of each one that has failed. `wait_timeout` limits the steps `status` and
/// `target-rows`.
pub(super) async fn run_cases(file: &CaseFile, wait_timeout: Duration) -> Result<Vec<String>> {
    let (mut source, mut target) = start_source_and_target(file.source.clone(), file.target.clone()).await?;
    let mut failures = Vec::new();

    for case in &file.cases {
        println!("## {}", case.title);
        let mut run = CaseRun::prepare(case, source, target, wait_timeout).await?;
        let outcome = Box::pin(run.run_steps(case)).await;
        if let Err(error) = run.migration.cluster.attach_logs(outcome) {
            failures.push(format!("## {}\n{error:?}", case.title));
        }
        (source, target) = run.clean_up().await?;
    }
    Ok(failures)
}

struct CaseRun {
    migration: Migration,
    /// The sessions last for the whole case, so a transaction or a lock can span steps.
    source_session: Conn,
    target_session: Conn,
    /// The output in which `follow` finds its command.
    last_output: Option<DmctlOutput>,
    wait_timeout: Duration,
}

impl CaseRun {
    async fn prepare(
        case: &Case,
        source: Database,
        target: Database,
        wait_timeout: Duration,
    ) -> Result<Self> {
        let mut options = ClusterOptions { masters: 1, workers: 1, holds: true, ..ClusterOptions::default() };
        if case.lines.iter().any(|line| matches!(line.step, Step::FastPasses)) {
            options.env.push((BACKGROUND_REST.to_owned(), "100".to_owned()));
        }
        let cluster = Cluster::start_with(options).await?;
        cluster.create_source(&SourceFile::new(SOURCE_ID, &source)).await?;
        let task = TaskFile::new(SHOP, SOURCE_ID, &target, &[SHOP]);

        let mut source_session = source.conn().await?;
        source_session.query_drop(format!("SET NAMES utf8mb4; CREATE DATABASE {SHOP}; USE {SHOP}")).await?;
        let mut target_session = target.conn().await?;
        target_session.query_drop("SET NAMES utf8mb4").await?;

        let migration = Migration { cluster, source, extra_sources: Vec::new(), target, task };
        Ok(Self { migration, source_session, target_session, last_output: None, wait_timeout })
    }

    /// Kills the cluster, drops all databases, and returns the source and the target for the next case.
    async fn clean_up(self) -> Result<(Database, Database)> {
        let Migration { cluster, source, target, .. } = self.migration;
        drop(cluster);
        self.source_session.disconnect().await?;
        self.target_session.disconnect().await?;

        for server in [&source, &target] {
            drop_databases(server).await?;
        }
        Ok((source, target))
    }

    async fn run_steps(&mut self, case: &Case) -> Result<()> {
        for line in &case.lines {
            self.run_step(&line.step)
                .await
                .with_context(|| format!("line {}: `{}`", line.number, line.text))?;
        }
        Ok(())
    }

    async fn run_step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::OnSource(sql) => {
                within(STEP_TIMEOUT, "on the source", self.source_session.query_drop(sql)).await?
            }
            Step::OnTarget(sql) => {
                within(STEP_TIMEOUT, "on the target", self.target_session.query_drop(sql)).await?
            }
            Step::TaskFile(setting) => self.migration.task.extra.push(setting.clone()),
            Step::Instance(setting) => self.migration.task.instance.push(setting.clone()),
            Step::TaskName(name) => self.migration.task.name.clone_from(name),
            Step::TaskMode(mode) => self.migration.task.mode.clone_from(mode),
            Step::TaskDatabases(names) => self.migration.task.schemas.clone_from(names),
            Step::ResetTaskFile => {
                self.migration.task.extra.clear();
                self.migration.task.instance.clear();
            }
            // The worker has been started with that setting.
            Step::FastPasses => {}
            Step::NextPass => self.migration.cluster.wait_for_next_pass().await?,
            Step::Fault(name) => drop(self.migration.cluster.hold_at(WORKER, name)?),
            Step::Start => self.migration.start_task().await?,
            Step::Kill => {
                self.migration.cluster.kill9(WORKER)?;
                self.migration.cluster.restart(WORKER)?;
                self.migration.cluster.wait_ready().await?;
            }
            Step::Dmctl { arguments, exit_code, expected_text } => {
                let output = self.run_dmctl(arguments, *exit_code).await?;
                if let Some(text) = expected_text {
                    ensure!(contains_text(&output, text), "the output lacks the text: {output:?}");
                }
                self.last_output = Some(output);
            }
            Step::Status(text) => self.last_output = Some(self.wait_for_status(text).await?),
            Step::Follow(verb) => self.follow_advice(verb).await?,
            Step::TargetRows { query, expected_rows } => {
                self.wait_for_target_rows(query, expected_rows).await?
            }
            Step::Compare => {
                // The comparison is not repeated, because a task that reports `synced` must have the right rows.
                self.migration.wait_synced().await?;
                self.migration.assert_same_data().await?;
            }
        }
        Ok(())
    }

    async fn run_dmctl(&self, arguments: &[String], exit_code: i32) -> Result<DmctlOutput> {
        let Migration { cluster, task, .. } = &self.migration;
        let task_file = cluster.write("task.yaml", &task.yaml())?.display().to_string();

        // Without this flag, DM's commands exit with 0 even if they are refused.
        let mut words = vec!["--exit-code".to_owned()];
        words.extend(arguments.iter().map(|word| word.replace("{file}", &task_file)));
        let output = cluster.dmctl(&words).await?;
        ensure!(output.code == exit_code, "expected exit code {exit_code}: {output:?}");
        Ok(output)
    }

    async fn wait_for_status(&self, text: &str) -> Result<DmctlOutput> {
        wait_until_value(self.wait_timeout, "the text in the status", async || {
            let status = self.migration.cluster.dmctl(&["query-status", &self.migration.task.name]).await?;
            ensure!(contains_text(&status, text), "{}", status.stdout);
            Ok(Some(status))
        })
        .await
    }

    async fn follow_advice(&self, verb: &str) -> Result<()> {
        let output = self.last_output.as_ref().context("no `status` or `dmctl` step precedes this step")?;
        let prefix = format!("dmctl {verb}");
        let mut commands = texts_of(output).into_iter().flat_map(|text| quoted_commands(&text));
        let command = commands.find(|command| command.starts_with(&prefix));
        let command =
            command.with_context(|| format!("the last output does not advise `{prefix}`: {output:?}"))?;

        let words = shlex::split(&command).with_context(|| format!("`{command}` has invalid quoting"))?;
        self.run_dmctl(&words[1..], 0).await.map(drop)
    }

    async fn wait_for_target_rows(&self, query: &str, expected_rows: &[String]) -> Result<()> {
        wait_until(self.wait_timeout, "the rows on the target", async || {
            let rows = self.migration.target.rows(query).await?;
            ensure!(rows == expected_rows, "the target has: {}", rows.join(" | "));
            Ok(true)
        })
        .await
    }
}

async fn drop_databases(server: &Database) -> Result<()> {
    let listing = "SELECT SCHEMA_NAME FROM information_schema.SCHEMATA \
                   WHERE SCHEMA_NAME NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema')";
    let names: Vec<String> = server.conn().await?.query(listing).await?;
    for name in names {
        let drop_database = format!("DROP DATABASE `{}`", name.replace('`', "``"));
        server.run(&["SET foreign_key_checks = 0", &drop_database]).await?;
    }
    Ok(())
}

fn contains_text(output: &DmctlOutput, expected: &str) -> bool {
    texts_of(output).iter().any(|text| text.contains(expected))
}

/// Returns both output streams, and each string of a JSON output without its escapes.
fn texts_of(output: &DmctlOutput) -> Vec<String> {
    let mut texts = Vec::new();
    let mut pending = Vec::from_iter(output.json());
    while let Some(value) = pending.pop() {
        match value {
            Json::String(text) => texts.push(text),
            Json::Array(items) => pending.extend(items.into_iter().rev()),
            Json::Object(fields) => pending.extend(fields.into_values().rev()),
            _ => {}
        }
    }
    texts.extend([output.stdout.clone(), output.stderr.clone()]);
    texts
}
